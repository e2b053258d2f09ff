"""Which batches of other replicas may replace damaged ones, and when records are given up."""

from __future__ import annotations

import itertools

import pytest
from support.log.batches import batch
from support.scripted.peers import copied

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.internal import CheckLogRequest, ReadReplicaRequest, ReadReplicaResponse

VALUES = [b"a", b"b", b"c"]
BATCHES = {offset: copied(offset, value) for offset, value in enumerate(VALUES)}
# The log of a replica whose compaction has removed the first two records.
COMPACTED = {2: BATCHES[2]}


def damaged(node, policy="delete", *, high_watermark=3):
    """The node follows broker 2, and the value of its second record has changed on the disk."""
    orders = node.create("orders", leader=2, replicas=[1, 2], configs={"cleanup.policy": policy})
    orders.leader.respond(b"".join(BATCHES.values()), high_watermark=high_watermark)
    node.disk.damage(orders.segment_path(), 2 * len(BATCHES[0]) - 2, b"x")
    return orders


def offer(orders, batches, *, versions=(0,), **fields):
    """The leader answers each read with one of `batches`, and with the next of `versions`."""
    versions = itertools.cycle(versions)

    def read(request):
        found = [each for offset, each in batches.items() if request.offset <= offset < request.end_offset]
        usual = {"high_watermark": 3, "log_end_offset": 3, "last_epoch": 0, "files_version": next(versions)}
        return ReadReplicaResponse(records=b"".join(found[:1]), **usual | fields)

    orders.leader.handlers[ReadReplicaRequest] = read


def check(orders, **fields):
    """Returns why damage is left."""
    checked = orders.node.send(CheckLogRequest(topic_id=orders.topic_id, partition=0, **fields), 0)
    orders.node.run(0.4)
    assert checked.error is ErrorCode.NONE
    return checked.response.problem


def read_replica(orders, offset, end_offset):
    request = ReadReplicaRequest(topic_id=orders.topic_id, partition=0, offset=offset, end_offset=end_offset)
    return orders.node.send(request, 0)


@pytest.mark.parametrize("gives_up", [False, True])
def test_repair_replaces_the_damaged_batch_and_keeps_the_others(scripted_node, gives_up):
    orders = damaged(scripted_node())
    offer(orders, {1: BATCHES[1]})

    assert not check(orders, gives_up=gives_up)
    assert orders.stored() == VALUES


def test_damaged_batch_is_withheld_until_a_replica_supplies_it(scripted_node):
    orders = damaged(scripted_node())

    assert "cannot be asked" in check(orders, gives_up=True)

    assert orders.consume() == [b"a"] and orders.fetch(1).error is ErrorCode.KAFKA_STORAGE_ERROR
    offer(orders, BATCHES)
    orders.node.run(1.5)
    assert orders.consume() == VALUES


@pytest.mark.parametrize(
    ("batches", "fields"),
    [
        ({1: copied(1, b"y", epoch=1)}, {"last_epoch": 1}),
        ({1: BATCHES[1][:-2] + b"y\0"}, {}),
        ({}, {"last_epoch": 1}),
        ({}, {"high_watermark": 1}),
        ({}, {"error_code": ErrorCode.CORRUPT_MESSAGE, "damage_end_offset": 2}),
    ],
    ids=["other epoch", "wrong checksum", "diverging gap", "uncommitted gap", "damaged"],
)
def test_record_that_no_replica_has_is_removed_only_when_an_operator_gives_it_up(scripted_node, batches, fields):
    orders = damaged(scripted_node())
    offer(orders, batches, **fields)

    assert check(orders)

    assert orders.fetch(1).error is ErrorCode.KAFKA_STORAGE_ERROR
    assert not check(orders, gives_up=True)
    assert orders.stored() == [b"a", b"c"]


def test_log_is_copied_as_a_whole_from_a_replica_that_is_compacted_differently(scripted_node):
    orders = damaged(scripted_node(), "compact")
    offer(orders, COMPACTED)

    assert not check(orders)
    assert orders.stored() == [b"c"]


@pytest.mark.parametrize(
    ("own_high_watermark", "fields"),
    [(2, {}), (3, {"high_watermark": 2}), (3, {"is_damaged": True}), (3, {"last_epoch": 1}), (3, {"versions": (0, 1)})],
)
def test_compacted_log_is_replaced_only_by_a_committed_intact_and_unchanged_one(
    scripted_node, own_high_watermark, fields
):
    orders = damaged(scripted_node(), "compact", high_watermark=own_high_watermark)
    offer(orders, {0: BATCHES[0]} | COMPACTED, **fields)

    assert check(orders)
    assert orders.fetch(1).error is ErrorCode.KAFKA_STORAGE_ERROR


def test_replica_does_not_offer_damaged_or_missing_records_as_a_gap(scripted_node):
    orders = damaged(scripted_node(), high_watermark=2)
    check(orders)

    damage, intact = read_replica(orders, 1, 3), read_replica(orders, 2, 3).response

    assert (damage.error, damage.response.damage_end_offset) == (ErrorCode.CORRUPT_MESSAGE, 2)
    assert (intact.records, intact.is_damaged, intact.high_watermark) == (BATCHES[2], True, 2)
    assert read_replica(orders, 3, 4).error is ErrorCode.OFFSET_OUT_OF_RANGE


def test_replica_offers_no_records_while_it_is_truncated(scripted_node):
    orders = damaged(scripted_node(), high_watermark=2)
    orders.node.hold_syncs()

    orders.leader.respond(diverges_at=(0, 2))

    assert read_replica(orders, 2, 3).error is ErrorCode.OFFSET_OUT_OF_RANGE


def test_background_check_finds_and_repairs_damage(scripted_node):
    orders = damaged(scripted_node({"log.check.interval.ms": "1000"}))
    offer(orders, BATCHES)

    orders.node.run(2)

    assert orders.stored() == VALUES


def test_intact_batch_between_two_damaged_ones_is_not_given_up(scripted_node):
    orders = scripted_node().create("orders", replicas=[1])
    for value in (b"a", b"b", b"c", b"d", b"e"):
        orders.produce(batch(value))
    for offset in (1, 3):
        orders.node.disk.damage(orders.segment_path(), (offset + 1) * len(BATCHES[0]) - 2, b"x")

    assert not check(orders, gives_up=True)
    assert orders.stored() == [b"a", b"c", b"e"]


def test_repair_brings_no_record_back_that_was_truncated_meanwhile(scripted_node):
    orders = damaged(scripted_node(), high_watermark=0)
    offer(orders, BATCHES)
    read = orders.leader.handlers[ReadReplicaRequest]

    def truncate_and_read(request):
        orders.leader.handlers[ReadReplicaRequest] = read
        orders.leader.prepare(diverges_at=(0, 1))(waits=False)
        return read(request)

    orders.leader.handlers[ReadReplicaRequest] = truncate_and_read

    check(orders)

    assert orders.node.disk.content(orders.segment_path()) == BATCHES[0]


def test_intact_batch_between_a_gap_and_a_damaged_one_is_not_given_up(scripted_node):
    orders = scripted_node().create("orders", leader=2, configs={"cleanup.policy": "compact"})
    orders.leader.respond(copied(0, b"a") + copied(2, b"c") + copied(3, b"d") + copied(4, b"e"), high_watermark=5)
    orders.change(leader=1, replicas=[1], isr=[1])
    orders.node.disk.damage(orders.segment_path(), 3 * len(BATCHES[0]) - 2, b"x")

    assert not check(orders, gives_up=True)
    assert orders.stored() == [b"a", b"c", b"e"]


def test_batch_that_does_not_fit_is_not_taken_for_a_gap_when_the_next_one_fits(scripted_node):
    orders = damaged(scripted_node())
    orders.node.disk.damage(orders.segment_path(), len(BATCHES[0]) - 2, b"x")
    offer(orders, BATCHES | {0: copied(0, b"y", epoch=1)})

    assert check(orders)
    assert orders.fetch(0).error is ErrorCode.KAFKA_STORAGE_ERROR
