"""The client creates topics while a cluster waits for further brokers."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from support.thread_node import ThreadNode

from millstream.broker.client.topics import create_topic
from millstream.protocol import ErrorCode, KafkaError


@pytest.mark.exhaustive
def test_creation_outlasts_a_wait_for_brokers_that_is_longer_than_its_requests(tmp_path, monkeypatch):
    monkeypatch.setattr("millstream.broker.controller.broker_wait.WAIT_S", 3.0)
    monkeypatch.setattr("millstream.broker.handlers.create_topics.WAIT_SHARE", 0.0)
    *controllers, broker = nodes = [ThreadNode(tmp_path / each, {"node.id": each}) for each in "123"]
    voters = ",".join(f"{each.settings['node.id']}@{each.bootstrap}" for each in controllers)
    for node in nodes:
        node.settings |= {"controller.quorum.voters": voters, "controller.listener.names": "CONTROLLER"}
        node.settings |= {"process.roles": "broker"}
    for node in controllers:
        node.settings |= {"process.roles": "controller", "listeners": f"CONTROLLER://{node.bootstrap}"}

    with ExitStack() as running, ThreadPoolExecutor() as threads:
        list(threads.map(running.enter_context, controllers))
        client = running.enter_context(broker).client

        with pytest.raises(KafkaError) as refused:
            create_topic(client, "too-many", replication_factor=2)
        created = create_topic(client, "first")

    assert refused.value.code is ErrorCode.INVALID_REPLICATION_FACTOR
    assert created.replication_factor == 1
