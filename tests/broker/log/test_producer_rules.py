"""Retries and transactions across changes of the leader, truncations and restarts."""

from __future__ import annotations

import errno

import pytest
from support.log.batches import batch, keyed_batch
from support.scripted.peers import copied

from millstream.protocol.errors import ErrorCode
from millstream.protocol.records import ControlType


def of_producer(sequence, producer_id=7, producer_epoch=0):
    return {"producer_id": producer_id, "producer_epoch": producer_epoch, "base_sequence": sequence}


def in_transaction(offset, value, producer_id):
    return copied(offset, value, transactional=True, **of_producer(0, producer_id))


@pytest.fixture
def orders(scripted_node):
    return scripted_node().create("orders", leader=2, isr=[1, 2], min_isr=1)


def test_new_leader_stores_a_retry_only_if_it_has_truncated_the_original(orders):
    orders.leader.respond(copied(0, b"a", **of_producer(0)) + copied(1, b"b", **of_producer(1)))
    orders.leader.respond(diverges_at=(0, 1))
    orders.change(leader=1, isr=[1])

    retries = [orders.produce(batch(value, **of_producer(number))) for number, value in enumerate([b"a", b"b"])]

    assert [each.response.base_offset for each in retries] == [0, 1]
    assert orders.consume() == [b"a", b"b"]


def test_retry_is_stored_when_the_disk_has_refused_the_original(orders):
    orders.change(leader=1, isr=[1])
    orders.produce(batch(b"a", **of_producer(0)))
    orders.node.disk.fail("write", errno.ENOSPC, path_part=".log")

    errors = [orders.produce(batch(b"b", **of_producer(1))).error for _ in range(3)]

    assert errors == [ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NONE, ErrorCode.NONE]
    assert orders.consume() == [b"a", b"b"]


def test_fenced_producer_cannot_write_with_the_next_sequence_of_its_successor(orders):
    orders.change(leader=1, isr=[1])
    orders.produce(batch(b"a", **of_producer(0, producer_epoch=1)))

    assert orders.produce(batch(b"b", **of_producer(1))).error is ErrorCode.INVALID_PRODUCER_EPOCH


def test_plain_batch_cannot_continue_an_open_transaction(orders):
    orders.leader.respond(in_transaction(0, b"a", 7))
    orders.change(leader=1, isr=[1])
    orders.produce(batch(b"first of the epoch"))

    assert orders.produce(batch(b"b", **of_producer(1))).error is ErrorCode.INVALID_TXN_STATE


def test_follower_shows_no_open_transaction_to_read_committed(orders):
    orders.leader.respond(copied(0, b"a") + in_transaction(1, b"b", 7) + copied(2, b"c"), high_watermark=3)

    assert orders.consume(read_committed=True) == [b"a"]
    assert orders.consume() == [b"a", b"b", b"c"]


@pytest.mark.parametrize("ended", [[7], [8], [7, 8], [8, 7]])
def test_transaction_is_shown_only_when_its_marker_and_those_of_all_older_ones_are_committed(orders, ended):
    orders.leader.respond(in_transaction(0, b"a", 7) + in_transaction(1, b"b", 8), high_watermark=2)
    orders.change(leader=1)

    markers = [orders.write_marker(producer_id, commits=True) for producer_id in ended]

    assert markers[0].is_waiting and orders.consume(read_committed=True) == []
    assert orders.latest_offset(read_committed=True).response.offset == 0
    orders.follower(2, 3, last_fetched_epoch=1)
    assert markers[0].error is ErrorCode.NONE
    assert orders.consume(read_committed=True) == ([b"a"] if ended[0] == 7 else [])


def test_sequences_and_transactions_are_known_after_a_power_failure(orders):
    orders.leader.respond(copied(0, b"a", **of_producer(0)) + in_transaction(1, b"b", 8) + in_transaction(2, b"c", 9))
    orders.change(leader=1, isr=[1])
    orders.write_marker(8, commits=False)

    orders.node.cut_power()
    orders.node.start()

    assert orders.produce(batch(b"a", **of_producer(0))).response.base_offset == 0
    fetched = orders.fetch(read_committed=True).response
    assert fetched.last_stable_offset == 2
    assert [(each.producer_id, each.first_offset) for each in fetched.aborted_transactions] == [(8, 1)]


def test_retry_within_a_transaction_is_stored_once_and_a_gap_is_refused(orders):
    orders.leader.respond(in_transaction(0, b"a", 7))
    orders.change(leader=1, isr=[1])

    retry, *gaps = (
        orders.produce(batch(b"a", transactional=True, **of_producer(sequence)), transactional_id="id").error
        for sequence in (0, 2, 2, 2)
    )

    assert retry is ErrorCode.NONE
    # The leader is new, so the gap may still pass at first.
    assert gaps == [ErrorCode.NOT_LEADER_OR_FOLLOWER] * 2 + [ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER]
    assert orders.stored() == [b"a"]


def test_marker_of_a_fenced_producer_does_not_commit_the_transaction_of_its_successor(orders):
    orders.leader.respond(copied(0, b"a", transactional=True, **of_producer(0, producer_epoch=1)))
    orders.change(leader=1, isr=[1])

    assert orders.write_marker(7, commits=True).error is ErrorCode.INVALID_PRODUCER_EPOCH
    assert orders.consume(read_committed=True) == []


@pytest.mark.parametrize("restarts", [False, True])
def test_batch_is_no_retry_of_one_that_a_mirror_has_copied_from_another_cluster(orders, restarts):
    orders.leader.respond(copied(0, b"a", **of_producer(0)))
    if restarts:
        orders.node.ask_to_stop()
        orders.node.world.run_until(lambda: not orders.node.is_running, within_s=30)
        orders.node.start()
    key = bytes(2) + ControlType.MIRROR_PID_RESET.to_bytes(2)
    reset = keyed_batch([(key, b"")], base_offset=1, partition_leader_epoch=0, control=True, producer_id=0)
    orders.leader.respond(reset)
    orders.change(leader=1, isr=[1])

    orders.produce(batch(b"b", **of_producer(0)))

    assert orders.consume() == [b"a", b"b"]


def test_abort_marker_without_a_transaction_does_not_hide_committed_records(orders):
    orders.leader.respond(in_transaction(0, b"a", 7))
    orders.change(leader=1, isr=[1])
    orders.write_marker(7, commits=True)

    assert orders.write_marker(7, commits=False).error is ErrorCode.NONE

    assert not orders.fetch(read_committed=True).response.aborted_transactions


@pytest.mark.parametrize("producer_id", [0, 7])
def test_second_batch_cannot_overtake_a_first_one_that_the_disk_has_refused(orders, producer_id):
    orders.change(leader=1, isr=[1])
    orders.node.disk.fail("write", errno.ENOSPC, path_part=".log")

    for sequence in (0, 1, 0, 1, 1):
        orders.produce(batch(b"%d" % sequence, **of_producer(sequence, producer_id)))

    assert orders.consume() == [b"0", b"1"]


def test_second_batch_cannot_overtake_a_first_one_that_came_before_the_election(orders):
    orders.produce(batch(b"0", **of_producer(0, producer_id=0)))
    orders.change(leader=1, isr=[1])

    for sequence in (1, 0, 1):
        orders.produce(batch(b"%d" % sequence, **of_producer(sequence, producer_id=0)))

    assert orders.consume() == [b"0", b"1"]
