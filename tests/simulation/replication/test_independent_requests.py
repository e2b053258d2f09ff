"""Requests that share a connection wait for their replicas together.

A follower is paused, so nothing is committed. All requests must reach the log of the leader nevertheless."""

from __future__ import annotations

import asyncio
from itertools import count, islice

import pytest

from millstream.broker.coordination import partition_for
from millstream.broker.handler_support.end_offsets import end_offsets
from millstream.broker.metadata import CONSUMER_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE
from millstream.broker.share_partitions.dead_letter_queues import Destination
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import committed_offsets, share_group_state, transactions
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.records import Record, build_batch
from simulation.clients import Connection, admin_move_replicas
from simulation.replication.test_transaction_scenarios import WITHIN_S, create_topic, move_replicas, run, start_cluster

COUNT = 30
# Much longer than a round trip, and too short for the paused follower to leave the ISR.
PAUSE_S = 0.1
SETTINGS = {
    "transaction.state.log.num.partitions": "2",
    "offsets.topic.num.partitions": "1",
    "share.coordinator.state.topic.num.partitions": "1",
}


@pytest.fixture
def cluster():
    cluster, _ = start_cluster(SETTINGS)
    create_topic(cluster, "orders", [2])
    yield cluster
    cluster.world.close()


async def ask(address, requests, version):
    """Send all requests over one connection, before the first is answered."""
    connection = await Connection.open(address, "client", 0)
    sent = [connection.send(request, version=version) for request in requests]
    return [await each.answer(within_s=WITHIN_S) for each in sent]


def wait_together(cluster, topic, client, record_count=COUNT):
    """Node 1 leads `topic`, and node 3 follows it. Returns the result of `client`."""
    before = len(cluster.brokers[1].records(topic, 0))
    cluster.brokers[3].pause()
    task = cluster.world.machine("client").process.spawn(client)
    cluster.world.run_for(PAUSE_S)
    assert len(cluster.brokers[1].records(topic, 0)) - before == record_count
    assert not task.done()
    cluster.brokers[3].resume()
    cluster.world.run_until(task.done, within_s=WITHIN_S)
    return task.result()


def first_records(cluster, coordinator_partition, producers):
    """The first Produce requests of new transactional producers."""
    names = list(
        islice((f"id-{n}" for n in count() if partition_for(f"id-{n}", 2) == coordinator_partition), producers)
    )
    requests = [transactions.InitProducerIdRequest(transactional_id=n, transaction_timeout_ms=60_000) for n in names]
    for name, started in zip(names, run(cluster, ask(cluster.bootstrap[0], requests, 4)), strict=True):
        fields = {"producer_id": started.producer_id, "producer_epoch": started.producer_epoch, "base_sequence": 0}
        data = PartitionProduceData(records=build_batch([Record(0, 0, b"key", b"x")], transactional=True, **fields))
        topics = [TopicProduceData(name="orders", partition_data=[data])]
        yield ProduceRequest(transactional_id=name, acks=-1, timeout_ms=5000, topic_data=topics)


async def produce(cluster, requests):
    responses = await asyncio.gather(*[ask(cluster.bootstrap[1], [request], 12) for request in requests])
    return {response.responses[0].partition_responses[0].error_code for [response] in responses}


def test_transactions_begin_together_when_another_node_is_their_coordinator(cluster):
    move_replicas(cluster, TRANSACTION_STATE, [1, 3])
    requests = list(first_records(cluster, 0, COUNT))
    assert wait_together(cluster, TRANSACTION_STATE, produce(cluster, requests)) == {ErrorCode.NONE}


def test_transaction_begins_while_another_coordinator_of_that_node_waits_for_its_replicas(cluster):
    assert run(cluster, admin_move_replicas(cluster.bootstrap[0], (TRANSACTION_STATE, 1), [1])) is ErrorCode.NONE
    move_replicas(cluster, TRANSACTION_STATE, [1, 3])
    slow, prompt = list(first_records(cluster, 0, COUNT)), list(first_records(cluster, 1, 1))
    cluster.brokers[3].pause()
    waiting = cluster.world.machine("client").process.spawn(produce(cluster, slow))
    cluster.world.run_for(PAUSE_S)
    assert run(cluster, produce(cluster, prompt)) == {ErrorCode.NONE}
    assert not waiting.done()


def test_transactions_of_one_request_begin_together(cluster):
    move_replicas(cluster, TRANSACTION_STATE, [1, 3])
    names = [request.transactional_id for request in first_records(cluster, 0, COUNT)]
    request = transactions.AddPartitionsToTxnRequest()
    for name in names:
        topics = [transactions.AddPartitionsToTxnTopic(name="orders", partitions=[0])]
        producer_id = cluster.brokers[1].transactions[name].producer_id
        request.transactions.append(
            transactions.AddPartitionsToTxnTransaction(transactional_id=name, producer_id=producer_id, topics=topics)
        )
    [response] = wait_together(cluster, TRANSACTION_STATE, ask(cluster.bootstrap[0], [request], 5))
    assert [
        (each.transactional_id, each.topic_results[0].results_by_partition[0].partition_error_code)
        for each in response.results_by_transaction
    ] == [(name, ErrorCode.NONE) for name in names]


def test_markers_of_a_long_request_are_written_together(cluster):
    move_replicas(cluster, "orders", [1, 3])
    topics = [transactions.WritableTxnMarkerTopic(name="orders", partition_indexes=[0])]
    markers = [transactions.WritableTxnMarker(producer_id=number, topics=topics) for number in range(500)]
    client = ask(cluster.bootstrap[0], [transactions.WriteTxnMarkersRequest(markers=markers)], 1)
    [response] = wait_together(cluster, "orders", client, len(markers))
    assert [each.topics[0].partitions[0].error_code for each in response.markers] == [ErrorCode.NONE] * len(markers)


def place_coordinator(cluster, topic, key_type, key):
    run(cluster, ask(cluster.bootstrap[0], [FindCoordinatorRequest(key_type=key_type, coordinator_keys=[key])], 6))
    move_replicas(cluster, topic, [1, 3])


def test_share_states_are_written_together(cluster):
    place_coordinator(cluster, SHARE_GROUP_STATE, 2, f"group:{'A' * 22}:0")
    topic_id, state = cluster.brokers[1].image.topics_by_name["orders"].topic_id, share_group_state
    for kind, topic, partition in (
        (
            state.InitializeShareGroupStateRequest,
            state.InitializeStateData,
            state.InitializeShareGroupStateRequestPartitionData(),
        ),
        (
            state.WriteShareGroupStateRequest,
            state.WriteStateData,
            state.WriteShareGroupStateRequestPartitionData(start_offset=5),
        ),
    ):
        topics = [topic(topic_id=topic_id, partitions=[partition])]
        requests = [kind(group_id=f"group-{number}", topics=topics) for number in range(COUNT)]
        responses = wait_together(cluster, SHARE_GROUP_STATE, ask(cluster.bootstrap[0], requests, 0))
        assert {each.results[0].partitions[0].error_code for each in responses} == {ErrorCode.NONE}


def test_dead_letter_is_written_while_another_queue_of_that_node_waits_for_its_replicas(cluster):
    async def write(topic):
        queues, letter = sender.node._services.share_partitions()._queues, build_batch([Record(0, 0, b"key", b"x")])
        await queues.write("group", Destination(topic, 0, len(letter)), letter, count=1)

    create_topic(cluster, "slow", [2, 3])
    cluster.brokers[3].pause()
    sender = cluster.brokers[1]
    slow, prompt = [sender.process.spawn(write(topic)) for topic in ("slow", "orders")]
    cluster.world.run_for(PAUSE_S)
    assert prompt.result() is None
    assert not slow.done()


def test_leader_is_asked_for_its_end_offsets_while_another_one_is_slow(cluster):
    create_topic(cluster, "slow", [3])
    services, partitions = cluster.brokers[1].node._services, [("slow", 0), ("orders", 0)]
    cluster.brokers[3].pause()
    asking = cluster.brokers[1].process.spawn(end_offsets(partitions, services, services.connect, services.slices))
    cluster.world.run_for(PAUSE_S)
    cluster.brokers[2].pause()
    cluster.brokers[3].resume()
    cluster.world.run_for(PAUSE_S)
    assert asking.result() == dict.fromkeys(partitions, 0)


def commit(offset, *, repeats=1):
    partitions = [committed_offsets.OffsetCommitRequestPartition(committed_offset=offset)] * repeats
    topics = [committed_offsets.OffsetCommitRequestTopic(name="orders", partitions=partitions)]
    return committed_offsets.OffsetCommitRequest(group_id="group", generation_id_or_member_epoch=-1, topics=topics)


def test_offset_commits_are_written_together_and_in_order(cluster):
    place_coordinator(cluster, CONSUMER_OFFSETS, 0, "group")
    run(cluster, ask(cluster.bootstrap[0], [commit(0)], 7))
    # The last commit but one is so long that it is decoded in slices. A request of another API waits for all.
    commits = [commit(offset, repeats=5000 if offset == COUNT - 1 else 1) for offset in range(1, COUNT + 1)]
    requests = [*commits, committed_offsets.OffsetFetchRequest(group_id="group", topics=None), commit(99)]
    *answers, fetched, _ = wait_together(cluster, CONSUMER_OFFSETS, ask(cluster.bootstrap[0], requests, 7))
    assert {each.topics[0].partitions[0].error_code for each in answers} == {ErrorCode.NONE}
    assert fetched.topics[0].partitions[0].committed_offset == COUNT
