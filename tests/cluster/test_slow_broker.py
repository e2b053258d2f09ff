"""A broker that is only slow keeps its leadership, if it responds before its session expires."""

from __future__ import annotations

import time
from pathlib import Path

import pytest
from support.faults.wire import Wire
from support.processes.cluster_process import LONG_SESSION, ClusterProcess

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.topics import CreatableTopic, CreateTopicsRequest

pytestmark = pytest.mark.exhaustive

# Long enough for the election of another controller, and much shorter than a session.
STANDSTILL_S = 2.5


def state_of(cluster: ClusterProcess, node_id: int) -> tuple[int, list[tuple[int, int, set[int]]]]:
    """The controller, and (leader, leader epoch, in-sync replicas) of each partition, according to this node."""
    request = MetadataRequest(topics=[MetadataRequestTopic(name="t")], allow_auto_topic_creation=False)
    with Wire(cluster.nodes[node_id].bootstrap) as wire:
        answer = wire.call(request, 9)
    topic = answer.topics[0]
    assert topic.error_code == ErrorCode.NONE
    partitions = sorted(topic.partitions, key=lambda partition: partition.partition_index)
    return answer.controller_id, [(p.leader_id, p.leader_epoch, set(p.isr_nodes)) for p in partitions]


def test_leaders_stay_when_a_broker_is_paused_for_less_than_its_session(tmp_path: Path) -> None:
    """This includes the controller. The next controller starts with new sessions for all brokers."""
    with ClusterProcess(tmp_path, settings=LONG_SESSION) as cluster:
        with Wire(cluster.nodes[1].bootstrap) as wire:
            topic = CreatableTopic(name="t", num_partitions=6, replication_factor=3)
            created = wire.call(CreateTopicsRequest(topics=[topic], timeout_ms=30_000), 7)
            assert created.topics[0].error_code == ErrorCode.NONE
        cluster.wait_until_applied()
        controller, before = state_of(cluster, 1)
        follower = next(node_id for node_id in cluster.nodes if node_id != controller)
        for slow in (follower, controller):
            with cluster.paused(slow):
                time.sleep(STANDSTILL_S)  # the process must be paused for this long
            other = next(node_id for node_id in cluster.nodes if node_id != slow)
            assert state_of(cluster, slow)[1] == before
            assert state_of(cluster, other)[1] == before
        assert "fencing broker" not in cluster.log_text()
