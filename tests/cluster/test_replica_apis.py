"""Replication as clients see it: leader hints, fetches from followers, and min.insync.replicas."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic
from support.faults.cluster_scenario import PROGRESS_TIMEOUT_S
from support.faults.cluster_scenario import create_topic as create_on_one_node
from support.faults.wire import Wire, produce_request
from support.log.batches import batch, records_of
from support.processes.cluster_process import ClusterProcess
from support.processes.confluent import deliver, producer
from support.waiting import wait_until

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchResponse, FetchTopic
from millstream.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from millstream.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)
from millstream.protocol.messages.produce import PartitionProduceResponse, ProduceResponse
from millstream.protocol.messages.topics import DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic
from millstream.protocol.messages.transaction_states import DescribeProducersRequest, TopicRequest

RACK_AWARE = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
LATEST = -1


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterProcess]:
    running = ClusterProcess(tmp_path_factory.mktemp("cluster"), settings={"replica.selector.class": RACK_AWARE})
    for node_id, node in running.nodes.items():
        node.settings["broker.rack"] = f"rack-{node_id}"
    with running:
        yield running


def create_topic(cluster: ClusterProcess, topic: str, min_insync_replicas: int) -> None:
    create_on_one_node(cluster.bootstrap, topic, min_insync_replicas, partitions=1)
    cluster.wait_until_applied()


def leader_and_isr(cluster: ClusterProcess, topic: str) -> tuple[int, set[int]]:
    client = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    partition = client.list_topics(topic, timeout=PROGRESS_TIMEOUT_S).topics[topic].partitions[0]
    return partition.leader, set(partition.isrs)


def produce(wire: Wire, topic: str, value: bytes, *, acks: int = -1, version: int = 12) -> ProduceResponse:
    data = batch(value, timestamp=int(time.time() * 1000))
    response: ProduceResponse = wire.call(produce_request(topic, {0: data}, acks=acks, version=version), version)
    return response


def answer_of(response: ProduceResponse) -> PartitionProduceResponse:
    return response.responses[0].partition_responses[0]


def wire_to(cluster: ClusterProcess, node_id: int) -> Wire:
    return Wire(cluster.nodes[node_id].bootstrap)


def test_follower_returns_the_leader_and_its_address_to_a_producer(cluster: ClusterProcess) -> None:
    """KIP-951: the producer needs no metadata request to continue."""
    create_topic(cluster, "led", 1)
    leader, _ = leader_and_isr(cluster, "led")
    with wire_to(cluster, leader % 3 + 1) as wire:
        response = produce(wire, "led", b"x")

    answer = answer_of(response)
    assert answer.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert answer.current_leader.leader_id == leader
    assert [(e.node_id, e.port, e.rack) for e in response.node_endpoints] == [
        (leader, cluster.client_ports[leader], f"rack-{leader}")
    ]


def test_follower_serves_committed_records_to_consumers(cluster: ClusterProcess) -> None:
    """KIP-392: from Fetch version 11 on. Only the leader serves older clients and lists offsets."""
    create_topic(cluster, "read", 1)
    leader, _ = leader_and_isr(cluster, "read")
    follower = leader % 3 + 1
    with wire_to(cluster, leader) as wire:
        assert answer_of(produce(wire, "read", b"committed")).error_code == ErrorCode.NONE

    with wire_to(cluster, follower) as wire:
        wait_until(lambda: bool(wire.fetch("read", 0).records), "the follower has the high watermark")
        assert [record.value for record in records_of(wire.fetch("read", 0).records)] == [b"committed"]
        assert wire.fetch("read", 0, version=10).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
        asked = ListOffsetsTopic(name="read", partitions=[ListOffsetsPartition(partition_index=0, timestamp=LATEST)])
        listed = wire.call(ListOffsetsRequest(replica_id=-1, topics=[asked]), 7)
        assert listed.topics[0].partitions[0].error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_every_replica_describes_its_producers(cluster: ClusterProcess) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    admin.create_topics([NewTopic("producers", 1, replica_assignment=[[1, 2]])])["producers"].result(PROGRESS_TIMEOUT_S)
    cluster.wait_until_applied()
    writer = Producer({"bootstrap.servers": cluster.bootstrap, "enable.idempotence": True})
    for number in range(3):
        writer.produce("producers", key=str(number), value=b"x")
    assert writer.flush(PROGRESS_TIMEOUT_S) == 0

    def described(node_id: int, topic: str = "producers", index: int = 0):
        with wire_to(cluster, node_id) as wire:
            request = DescribeProducersRequest(topics=[TopicRequest(name=topic, partition_indexes=[index])])
            return wire.call(request, 0).topics[0].partitions[0]

    assert [state.last_sequence for state in described(1).active_producers] == [2]
    assert described(2) == described(1)
    assert described(3).error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER
    assert described(3, index=1).error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    assert described(3, topic="no name").error_code == ErrorCode.INVALID_TOPIC_EXCEPTION


def test_follower_compares_leader_epochs_and_tells_tools_its_offsets(cluster: ClusterProcess) -> None:
    create_topic(cluster, "compared", 3)
    leader, _ = leader_and_isr(cluster, "compared")
    with wire_to(cluster, leader) as wire:
        assert answer_of(produce(wire, "compared", b"everywhere")).error_code == ErrorCode.NONE

    with wire_to(cluster, leader % 3 + 1) as wire:

        def listed(replica_id: int, epoch: int) -> tuple[int, int]:
            partition = ListOffsetsPartition(timestamp=LATEST, current_leader_epoch=epoch)
            asked = ListOffsetsTopic(name="compared", partitions=[partition])
            [answer] = wire.call(ListOffsetsRequest(replica_id=replica_id, topics=[asked]), 7).topics[0].partitions
            return answer.error_code, answer.offset

        assert listed(-1, 9) == (ErrorCode.UNKNOWN_LEADER_EPOCH, -1)
        assert listed(-2, -1) == (ErrorCode.NONE, 1)
        asked = OffsetForLeaderTopic(topic="compared", partitions=[OffsetForLeaderPartition(current_leader_epoch=9)])
        [answer] = wire.call(OffsetForLeaderEpochRequest(topics=[asked]), 4).topics[0].partitions
        assert answer.error_code == ErrorCode.UNKNOWN_LEADER_EPOCH


def test_consumer_gets_the_replica_in_its_rack_as_preferred(cluster: ClusterProcess) -> None:
    create_topic(cluster, "near", 1)
    leader, _ = leader_and_isr(cluster, "near")
    near = leader % 3 + 1
    with wire_to(cluster, leader) as wire:
        produce(wire, "near", b"x")

        def preferred(rack: str) -> int:
            asked = FetchPartition(partition=0, fetch_offset=0, partition_max_bytes=1 << 20)
            request = FetchRequest(
                max_wait_ms=0, session_epoch=-1, rack_id=rack, topics=[FetchTopic(topic="near", partitions=[asked])]
            )
            response: FetchResponse = wire.call(request, 12)
            return response.responses[0].partitions[0].preferred_read_replica

        wait_until(lambda: preferred(f"rack-{near}") == near, "the follower in the rack is preferred")
        assert preferred(f"rack-{leader}") == -1
        assert preferred("nowhere") == -1


def test_deleted_records_are_removed_from_every_replica(cluster: ClusterProcess) -> None:
    create_topic(cluster, "trimmed", 1)
    leader, _ = leader_and_isr(cluster, "trimmed")
    with wire_to(cluster, leader) as wire:
        for _ in range(5):
            produce(wire, "trimmed", b"x")
        asked = DeleteRecordsTopic(name="trimmed", partitions=[DeleteRecordsPartition(partition_index=0, offset=3)])
        deleted = wire.call(DeleteRecordsRequest(topics=[asked], timeout_ms=20_000), 2)
        assert (deleted.topics[0].partitions[0].error_code, deleted.topics[0].partitions[0].low_watermark) == (0, 3)
    for node_id in cluster.nodes:
        with wire_to(cluster, node_id) as wire:
            assert wire.fetch("trimmed", 3).log_start_offset == 3
            assert wire.fetch("trimmed", 2).error_code == ErrorCode.OFFSET_OUT_OF_RANGE


def test_acks_all_is_refused_when_too_few_replicas_are_in_sync(cluster: ClusterProcess) -> None:
    """The error before the append is NOT_ENOUGH_REPLICAS. acks=1 still works."""
    create_topic(cluster, "safe", 3)
    leader, _ = leader_and_isr(cluster, "safe")
    lost = leader % 3 + 1
    cluster.nodes[lost].kill()
    try:
        wait_until(lambda: leader_and_isr(cluster, "safe")[1] == set(cluster.nodes) - {lost}, "it left the isr")
        with wire_to(cluster, leader) as wire:
            wait_until(
                lambda: answer_of(produce(wire, "safe", b"x")).error_code == ErrorCode.NOT_ENOUGH_REPLICAS, "refused"
            )
            assert answer_of(produce(wire, "safe", b"x", acks=1)).error_code == ErrorCode.NONE
    finally:
        cluster.nodes[lost].start()
    wait_until(lambda: leader_and_isr(cluster, "safe")[1] == set(cluster.nodes), "the replica is in sync again")
    leader, _ = leader_and_isr(cluster, "safe")
    with wire_to(cluster, leader) as wire:
        wait_until(lambda: answer_of(produce(wire, "safe", b"x")).error_code == ErrorCode.NONE, "acks=all succeeds")


def test_waiting_producer_gets_an_error_after_append_when_too_few_replicas_are_left(cluster: ClusterProcess) -> None:
    create_topic(cluster, "late", 3)
    leader, _ = leader_and_isr(cluster, "late")
    lost = cluster.nodes[leader % 3 + 1]
    with wire_to(cluster, leader) as wire, wire_to(cluster, leader) as other:
        with cluster.paused(leader % 3 + 1):
            waiting = produce_request("late", {0: batch(b"x", timestamp=int(time.time() * 1000))}, version=12)
            sent = wire.send(waiting, 12)
            # The first record with an offset above 0 shows that the waiting one was appended.
            wait_until(lambda: answer_of(produce(other, "late", b"y", acks=1)).base_offset > 0, "it was appended")
            lost.kill()
        answer = answer_of(wire.receive(type(waiting), 12, sent))
    lost.start()
    assert answer.error_code == ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND
    wait_until(lambda: leader_and_isr(cluster, "late")[1] == set(cluster.nodes), "the replica is in sync again")


def test_replica_on_a_new_disk_copies_all_records(cluster: ClusterProcess, tmp_path: Path) -> None:
    create_topic(cluster, "refilled", 2)
    reports = deliver(
        producer(cluster.bootstrap, acks="all"), "refilled", [{"value": b"%d" % number} for number in range(500)]
    )
    assert len(reports) == 500
    leader, _ = leader_and_isr(cluster, "refilled")
    node = cluster.nodes[leader % 3 + 1]
    node.kill()
    node.data_directory.rename(tmp_path / "the old disk")
    node.start()
    wait_until(lambda: leader_and_isr(cluster, "refilled")[1] == set(cluster.nodes), "the replica is in sync again")
    values: list[bytes | None] = []
    with Wire(node.bootstrap) as wire:
        wait_until(lambda: wire.fetch("refilled", 0).high_watermark == 500, "the replica has the high watermark")
        while len(values) < 500:
            values += [record.value for record in records_of(wire.fetch("refilled", len(values)).records)]
    assert values == [b"%d" % number for number in range(500)]
