"""A leader that is isolated from the other nodes: they continue, and its unreplicated records are truncated later."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from support.faults.cluster_scenario import create_topic, loaded
from support.faults.wire import PRODUCE_VERSION, Wire, produce_request
from support.log.batches import batch, records_of
from support.processes.cluster_process import ClusterProcess
from support.waiting import wait_until

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic

pytestmark = pytest.mark.exhaustive

POLL_S = 0.05


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ClusterProcess]:
    with ClusterProcess(tmp_path).with_links() as running:
        yield running


def leader_of(cluster: ClusterProcess, topic: str, *, asked: int) -> tuple[int, set[int]]:
    """Leader and in-sync replicas of partition 0, according to node `asked`.

    librdkafka may ask any node that it knows, also the isolated one.
    """
    request = MetadataRequest(topics=[MetadataRequestTopic(name=topic)], allow_auto_topic_creation=False)
    with Wire(cluster.nodes[asked].bootstrap) as wire:
        partitions = wire.call(request, 9).topics[0].partitions
    [partition] = [each for each in partitions if each.partition_index == 0]
    return partition.leader_id, set(partition.isr_nodes)


def produce(cluster: ClusterProcess, node_id: int, value: bytes, *, acks: int, timeout_ms: int = 5000) -> ErrorCode:
    request = produce_request("t", {0: batch(value, timestamp=int(time.time() * 1000))}, acks=acks)
    request.timeout_ms = timeout_ms
    with Wire(cluster.nodes[node_id].bootstrap) as wire:
        answer = wire.call(request, PRODUCE_VERSION)
        return ErrorCode(answer.responses[0].partition_responses[0].error_code)


def stored(cluster: ClusterProcess, node_id: int) -> list[bytes | None]:
    """All values that a consumer reads from this replica of partition 0."""
    found: list[bytes | None] = []
    with Wire(cluster.nodes[node_id].bootstrap) as wire:
        while records := records_of(wire.fetch("t", len(found)).records):
            found += [record.value for record in records]
    return found


def test_no_acknowledged_record_is_lost_when_a_leader_is_isolated(cluster: ClusterProcess) -> None:
    with loaded(cluster.bootstrap) as load:
        cluster.wait_until_applied()
        victim, _ = leader_of(cluster, load.topic, asked=1)
        others = [node_id for node_id in cluster.nodes if node_id != victim]
        load.progress()
        with cluster.links.cut(victim, *others):
            wait_until(
                lambda: leader_of(cluster, load.topic, asked=others[0])[0] != victim, "another leader than the lost one"
            )
            load.progress(while_a_node_is_unresponsive=True)
        load.progress()
        wait_until(
            lambda: leader_of(cluster, load.topic, asked=others[0])[1] == set(cluster.nodes), "all are in sync again"
        )


def test_records_of_an_isolated_leader_are_truncated_when_no_follower_has_them(cluster: ClusterProcess) -> None:
    """acks=1 only promises one copy. An isolated leader does not confirm acks=all."""
    create_topic(cluster.bootstrap, "t", 2, partitions=1)
    cluster.wait_until_applied()
    old, _ = leader_of(cluster, "t", asked=1)
    others = [node_id for node_id in cluster.nodes if node_id != old]
    assert produce(cluster, old, b"before", acks=-1) is ErrorCode.NONE
    with cluster.links.cut(old, *others):
        # It is stored in any case, but acknowledged only in the first second.
        assert produce(cluster, old, b"lost", acks=1, timeout_ms=500) in (ErrorCode.NONE, ErrorCode.REQUEST_TIMED_OUT)
        assert produce(cluster, old, b"never promised", acks=-1, timeout_ms=500) is not ErrorCode.NONE
        wait_until(lambda: leader_of(cluster, "t", asked=others[0])[0] in others, "another leader")
        new, _ = leader_of(cluster, "t", asked=others[0])
        wait_until(lambda: produce(cluster, new, b"after", acks=-1) is ErrorCode.NONE, "acks=all from the new leader")
    wait_until(lambda: leader_of(cluster, "t", asked=new)[1] == set(cluster.nodes), "the old leader follows, in sync")

    wait_until(lambda: stored(cluster, old) == [b"before", b"after"], "the old leader has the new history")
    assert "truncating from" in cluster.nodes[old].log_text()
