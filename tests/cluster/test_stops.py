"""Shutdown: waiting requests get a response, and a node does not wait for a successor that does not exist."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path

import pytest
from support.faults.wire import NOT_LED_YET, Wire
from support.processes.broker_process import BrokerProcess
from support.processes.cluster_process import ClusterProcess

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.groups import HeartbeatRequest, JoinGroupRequest, JoinGroupRequestProtocol
from millstream.protocol.messages.topics import (
    CreatableReplicaAssignment,
    CreatableTopic,
    CreateTopicsRequest,
)
from millstream.protocol.records import Record, build_batch

ONE_RECORD = build_batch([Record(0, 0, None, b"value")])
JOIN_VERSION = 3
FETCH_VERSION = 12
ASK_ELSEWHERE = (ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_NOT_AVAILABLE)
NOT_YET = (ErrorCode.COORDINATOR_NOT_AVAILABLE, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.NOT_COORDINATOR)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[ClusterProcess]:
    with ClusterProcess(tmp_path) as running:
        yield running


def coordinator_of(group: str, bootstrap: str) -> int:
    """The node that coordinates the group."""
    with Wire(bootstrap) as wire:
        while True:
            answer = wire.call(FindCoordinatorRequest(key_type=0, coordinator_keys=[group]), 4).coordinators[0]
            if answer.error_code == ErrorCode.NONE:
                node_id: int = answer.node_id
                return node_id


def join(group: str) -> JoinGroupRequest:
    return JoinGroupRequest(
        group_id=group,
        session_timeout_ms=30_000,
        rebalance_timeout_ms=60_000,
        protocol_type="consumer",
        protocols=[JoinGroupRequestProtocol(name="range", metadata=b"")],
    )


def join_and_wait(first: Wire, second: Wire, group: str) -> int:
    """`first` becomes a member. `second` joins and waits for a rebalance. Returns its correlation id."""
    while (answer := first.call(join(group), JOIN_VERSION)).error_code in NOT_YET:
        continue
    assert answer.error_code == ErrorCode.NONE
    waiting = second.send(join(group), JOIN_VERSION)
    beat = HeartbeatRequest(group_id=group, generation_id=answer.generation_id, member_id=answer.member_id)
    # The member gets REBALANCE_IN_PROGRESS when the second one has joined.
    while first.call(beat, 3).error_code != ErrorCode.REBALANCE_IN_PROGRESS:
        continue
    return waiting


def stored_count(cluster: ClusterProcess, topic: str) -> int:
    """The number of records in partition 0, which is the offset of another one. Node 2 or 3 leads it."""
    with Wire(cluster.nodes[2].bootstrap) as second, Wire(cluster.nodes[3].bootstrap) as third:
        for wire in cycle((second, third)):
            answer = wire.produce(topic, ONE_RECORD)
            if answer.error_code not in NOT_LED_YET:
                assert answer.error_code == ErrorCode.NONE
                return answer.base_offset
    raise AssertionError


def test_waiting_group_member_gets_a_response_when_the_only_node_stops(tmp_path: Path) -> None:
    with BrokerProcess(tmp_path) as node:
        coordinator_of("g", node.bootstrap)
        with Wire(node.bootstrap) as first, Wire(node.bootstrap) as second:
            waiting = join_and_wait(first, second, "g")
            assert node.stop() == 0
            assert second.receive(JoinGroupRequest, JOIN_VERSION, waiting).error_code in ASK_ELSEWHERE


@pytest.mark.exhaustive
def test_waiting_group_member_gets_a_response_when_all_nodes_stop(cluster: ClusterProcess) -> None:
    node = cluster.nodes[coordinator_of("g", cluster.nodes[1].bootstrap)]
    with Wire(node.bootstrap) as first, Wire(node.bootstrap) as second:
        waiting = join_and_wait(first, second, "g")
        cluster.stop()
        assert second.receive(JoinGroupRequest, JOIN_VERSION, waiting).error_code in ASK_ELSEWHERE


@pytest.mark.exhaustive
def test_waiting_fetch_gets_a_response_when_its_node_stops(tmp_path: Path) -> None:
    with BrokerProcess(tmp_path) as node, Wire(node.bootstrap) as wire:
        wire.create_topic("t")
        topic = FetchTopic(topic="t", partitions=[FetchPartition(partition=0, partition_max_bytes=1000)])
        fetch = FetchRequest(max_wait_ms=60_000, min_bytes=1, max_bytes=1000, session_epoch=-1, topics=[topic])
        waiting = wire.send(fetch, FETCH_VERSION)
        with Wire(node.bootstrap) as later:
            later.fetch("t")  # its response shows that the broker has received the first fetch
        assert node.stop() == 0
        answer = wire.receive(FetchRequest, FETCH_VERSION, waiting).responses[0].partitions[0]
        assert (answer.error_code, answer.records) == (ErrorCode.NONE, b"")


def test_producer_is_sent_to_a_leader_with_all_its_records_when_the_leader_stops(cluster: ClusterProcess) -> None:
    leader = cluster.nodes[1]
    assignment = CreatableReplicaAssignment(partition_index=0, broker_ids=[1, 2, 3])
    topic = CreatableTopic(name="t", num_partitions=-1, replication_factor=-1, assignments=[assignment])
    acknowledged = 0
    with Wire(leader.bootstrap) as wire, ThreadPoolExecutor(1) as pool:
        assert wire.call(CreateTopicsRequest(topics=[topic]), 5).topics[0].error_code == ErrorCode.NONE
        while (answer := wire.produce("t", ONE_RECORD)).error_code in NOT_LED_YET:
            continue
        stopping = pool.submit(leader.stop)
        while answer.error_code != ErrorCode.NOT_LEADER_OR_FOLLOWER:
            assert (answer.error_code, answer.base_offset) == (ErrorCode.NONE, acknowledged)
            acknowledged += 1
            try:
                answer = wire.produce("t", ONE_RECORD, acks=1)
            except ConnectionError:
                break
        assert stopping.result() == 0
    # The last request may have reached the new leader without an acknowledgement.
    assert stored_count(cluster, "t") in (acknowledged, acknowledged + 1)


@pytest.mark.exhaustive
def test_last_node_stops_without_waiting_for_a_controller(cluster: ClusterProcess) -> None:
    for node_id in (2, 3):
        cluster.nodes[node_id].kill()
    last = cluster.nodes[1]
    assert last.stop() == 0
    assert "the controller did not move this broker's leadership" not in last.log_text()
