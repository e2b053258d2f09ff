"""The warning about topics with a single replica, at the start of a node."""

from __future__ import annotations

import msgspec
import pytest
from support.processes.metadata_node import MetadataNode, registration

from millstream.broker.controller import NewTopic
from millstream.broker.node.diagnostics import warn_of_single_replicas


def test_single_replica_topics_are_logged_when_there_are_several_machines(
    caplog: pytest.LogCaptureFixture,
) -> None:
    with MetadataNode() as node:
        node.run(node.controller.create_topics([NewTopic("orders", 2, 1)]))
        warn_of_single_replicas(node.image)
        assert not caplog.messages

        node.propose(registration(2))
        node.run(node.controller.create_topics([NewTopic("safe", 1, 2)]))
        warn_of_single_replicas(node.image)
        assert "topics with a single replica: orders." in caplog.text


def test_single_replicas_are_normal_if_all_brokers_are_on_one_machine(caplog: pytest.LogCaptureFixture) -> None:
    with MetadataNode() as node:
        for node_id in (1, 1001):
            node.propose(msgspec.structs.replace(registration(node_id), machine="only"))
        node.run(node.controller.create_topics([NewTopic("orders", 2, 1)]))
        warn_of_single_replicas(node.image)
        assert not caplog.messages
