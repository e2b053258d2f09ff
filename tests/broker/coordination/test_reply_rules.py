"""Clients see only the committed state of a coordinator."""

from __future__ import annotations

import errno

import pytest
from support.log.batches import batch

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import committed_offsets, transactions


@pytest.fixture
def offsets(scripted_node):
    return scripted_node().create("__consumer_offsets", isr=[1, 2], configs={"cleanup.policy": "compact"})


@pytest.fixture
def orders(offsets):
    return offsets.node.create("orders")


def test_commit_releases_only_the_replies_whose_records_it_covers(offsets, orders):
    first = orders.commit_offset(10)
    end_offset = len(offsets.stored())
    second, read = orders.commit_offset(20), orders.fetch_offset()
    assert first.is_waiting

    follower = offsets.follower(2, end_offset)

    assert first.error is ErrorCode.NONE and second.is_waiting and read.is_waiting
    follower.acknowledge(end_offset + 1)
    assert second.error is ErrorCode.NONE and read.response.committed_offset == 20


def test_offset_is_neither_acknowledged_nor_shown_while_too_few_replicas_are_in_sync(offsets, orders):
    committed = orders.commit_offset(10)

    offsets.change(isr=[1])
    refused, read = orders.commit_offset(20), orders.fetch_offset()

    assert committed.error is ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert read.is_waiting
    offsets.follower(2, len(offsets.stored()))
    assert refused.error is ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert orders.fetch_offset().response.committed_offset == 10


def test_offset_that_the_next_leader_lacks_is_neither_acknowledged_nor_remembered(offsets, orders):
    orders.commit_offset(10)
    end_offset = len(offsets.stored())
    offsets.follower(2, end_offset)
    lost = orders.commit_offset(20)

    offsets.change(leader=2)
    offsets.leader.respond(diverges_at=(0, end_offset))

    assert lost.error is orders.fetch_offset().error is ErrorCode.NOT_COORDINATOR
    offsets.change(leader=1)
    assert orders.fetch_offset().response.committed_offset == 10


def test_idle_coordinator_stops_answering_when_another_node_leads(offsets, orders):
    offsets.change(leader=2)

    assert orders.fetch_offset().error is ErrorCode.NOT_COORDINATOR


def test_new_coordinator_answers_only_when_its_whole_log_is_committed(offsets, orders):
    orders.commit_offset(10)

    offsets.change(leader=-1)
    offsets.change(leader=1)

    assert orders.fetch_offset().error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    offsets.follower(2, len(offsets.stored()))
    assert orders.fetch_offset().response.committed_offset == 10


def test_offset_that_the_disk_refused_is_neither_acknowledged_nor_remembered(offsets, orders):
    orders.commit_offset(10)
    offsets.follower(2, len(offsets.stored()))
    offsets.node.disk.fail("write", errno.ENOSPC, path_part=".log")

    assert orders.commit_offset(20).error is ErrorCode.NOT_COORDINATOR

    offsets.node.run(0.6)
    assert orders.fetch_offset().response.committed_offset == 10


def test_coordinator_does_not_load_a_log_with_a_damaged_record(offsets, orders):
    offsets.change(replicas=[1], isr=[1])
    orders.commit_offset(10)
    orders.commit_offset(20)
    disk, path = offsets.node.disk, offsets.segment_path()
    disk.damage(path, disk.size(path) - 3, b"xy")

    offsets.change(leader=-1)
    offsets.change(leader=1)

    assert orders.fetch_offset().error is ErrorCode.NOT_COORDINATOR
    assert "cannot load the coordinator" in offsets.node.world.faults.pop()


def test_transaction_has_no_effect_on_a_partition_before_its_state_is_committed(scripted_node):
    node = scripted_node()
    states, orders = node.create("__transaction_state", isr=[1, 2]), node.create("orders", replicas=[1])
    follower = states.follower(2)
    begun = node.send(transactions.InitProducerIdRequest(transactional_id="id", transaction_timeout_ms=60_000), 2)
    follower.acknowledge(len(states.stored()))
    producer = {"producer_id": begun.response.producer_id, "producer_epoch": begun.response.producer_epoch}
    topics = [transactions.AddPartitionsToTxnTopic(name="orders", partitions=[0])]
    fields = {"transactional_id": "id", "topics": topics, **producer}
    node.send(transactions.AddPartitionsToTxnRequest(**{f"v3_and_below_{key}": fields[key] for key in fields}), 3)

    produced = orders.produce(batch(b"a", transactional=True, base_sequence=0, **producer), transactional_id="id")

    assert orders.stored() == []
    follower.acknowledge(len(states.stored()))
    assert produced.error is ErrorCode.NONE

    ended = node.send(transactions.EndTxnRequest(transactional_id="id", committed=True, **producer), 3)

    assert ended.is_waiting and orders.consume(read_committed=True) == []
    follower.acknowledge(len(states.stored()))
    assert ended.error is ErrorCode.NONE and orders.consume(read_committed=True) == [b"a"]

    states.change(leader=2)
    late = node.send(transactions.EndTxnRequest(transactional_id="id", committed=True, **producer), 3)
    assert late.error is ErrorCode.NOT_COORDINATOR


@pytest.mark.parametrize("count", [1, 200])
@pytest.mark.parametrize(("version", "error"), [(4, ErrorCode.TRANSACTION_ABORTABLE), (5, ErrorCode.NONE)])
def test_offsets_are_stored_only_when_their_transaction_includes_the_group(scripted_node, count, version, error):
    node = scripted_node()
    offsets, *_ = [node.create(name, replicas=[1]) for name in ("__consumer_offsets", "__transaction_state", "orders")]
    begun = node.send(transactions.InitProducerIdRequest(transactional_id="id", transaction_timeout_ms=60_000), 2)
    producer = {"producer_id": begun.response.producer_id, "producer_epoch": begun.response.producer_epoch}
    partitions = [committed_offsets.TxnOffsetCommitRequestPartition(partition_index=0)] * count
    topics = [committed_offsets.TxnOffsetCommitRequestTopic(name="orders", partitions=partitions)]
    request = committed_offsets.TxnOffsetCommitRequest(transactional_id="id", group_id="g", topics=topics, **producer)

    response = node.send(request, version).response

    assert [each.error_code for each in response.topics[0].partitions] == [error] * count
    assert len(offsets.stored()) == (0 if error else 1)


def test_client_cannot_write_into_the_log_of_a_coordinator(scripted_node):
    offsets = scripted_node().create("__consumer_offsets", replicas=[1])
    offsets.node.create("orders").commit_offset(10)
    stored = offsets.stored()

    assert offsets.produce(batch(b"a")).error is ErrorCode.INVALID_TOPIC_EXCEPTION
    assert offsets.stored() == stored


def test_each_uncommitted_offset_times_out_with_an_error(offsets, orders):
    first = orders.commit_offset(10)
    offsets.node.run(1)
    second = orders.commit_offset(20)

    offsets.node.run(4.7)

    assert first.error is ErrorCode.COORDINATOR_NOT_AVAILABLE and second.is_waiting
    offsets.node.run(1)
    assert second.error is ErrorCode.COORDINATOR_NOT_AVAILABLE


def test_offset_fetch_times_out_with_an_error_that_old_consumers_retry(offsets, orders):
    orders.commit_offset(10)
    fetched = orders.fetch_offset()

    offsets.node.run(6)

    assert fetched.error is ErrorCode.NOT_COORDINATOR
