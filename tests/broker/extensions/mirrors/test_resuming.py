"""Copies that have failed, and may go on."""

from __future__ import annotations

from typing import Any

import pytest
from support.processes.data_node import data_node

from millstream.broker.extensions.mirrors.incoming.resuming import failed_partitions
from millstream.broker.extensions.mirrors.sync.context import MirrorRun
from millstream.broker.metadata import (
    NO_LEADER,
    Mirror,
    MirrorRecord,
    MirrorState,
    MirrorTopicRecord,
    PartitionChangeRecord,
    PartitionRecord,
    TopicRecord,
)
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.protocol.messages.metadata import MetadataResponsePartition, MetadataResponseTopic

pytestmark = pytest.mark.exhaustive

TOPIC_ID = bytes(range(16))


def test_partitions_without_a_leader_on_either_side_do_not_keep_others_from_going_on() -> None:
    partitions = [
        MetadataResponsePartition(partition_index=index, leader_id=NO_LEADER if index == 0 else 1) for index in range(3)
    ]
    with data_node() as node:
        node.metadata.propose(
            TopicRecord("orders", TOPIC_ID),
            *[PartitionRecord(TOPIC_ID, index, [1], [1], 1) for index in range(4)],
            MirrorRecord("main", "", {}),
            MirrorTopicRecord(TOPIC_ID, "main", TOPIC_ID, MirrorState.FAILED),
        )
        node.metadata.propose(PartitionChangeRecord(TOPIC_ID, 1, leader=NO_LEADER))
        topic = MetadataResponseTopic(name="orders", topic_id=TOPIC_ID, partitions=partitions)
        settings = parse_settings({"bootstrap.servers": "source"})
        absent: Any = None
        run = MirrorRun(Mirror("main", "", {}), settings, node.services, absent, {"orders": topic})

        assert failed_partitions(run) == [("orders", 2)]
