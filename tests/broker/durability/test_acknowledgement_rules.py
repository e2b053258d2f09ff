"""Which fsync an acknowledgement waits for."""

from __future__ import annotations

import errno

import pytest
from support.log.batches import batch
from support.scripted.peers import copied

from millstream.protocol.errors import ErrorCode

# The journal only refers to a record of this size, and its segment is synced.
LARGE = b"x" * 1_000_000


def single_replica(node, topic="orders", **options):
    return node.create(topic, replicas=[1], **options)


@pytest.mark.parametrize("acks", [1, -1])
@pytest.mark.parametrize(("flush", "path_part"), [("commit", "journal"), ("interval", "journal"), ("os", ".log")])
def test_fsync_acknowledges_and_shows_only_the_records_from_before_its_start(scripted_node, acks, flush, path_part):
    node = scripted_node({"flush": flush, "log.flush.interval.ms": "1000"} if flush != "commit" else {})
    orders = single_replica(node, configs={"flush.messages": 1} if flush != "commit" else {})
    node.hold_syncs(path_part)
    first, second = orders.produce(batch(b"a"), acks=acks), orders.produce(batch(b"b"), acks=acks)
    assert first.is_waiting and orders.consume() == []

    node.finish_one_sync(path_part)

    assert first.error is ErrorCode.NONE and second.is_waiting
    assert orders.consume() == [b"a"]
    node.release_syncs()
    assert second.error is ErrorCode.NONE


@pytest.mark.parametrize("earlier_count", [0, 1])
def test_retry_waits_for_the_fsync_of_the_original(scripted_node, earlier_count):
    orders = single_replica(scripted_node())
    sent = batch(b"a", producer_id=7, producer_epoch=0, base_sequence=0)
    orders.node.hold_syncs()
    for _ in range(earlier_count):
        orders.produce(batch(b"earlier"))
    orders.produce(sent)

    retry = orders.produce(sent, acks=1)
    for _ in range(earlier_count):
        orders.node.finish_one_sync()

    assert retry.is_waiting
    orders.node.release_syncs()
    assert retry.response.base_offset == earlier_count


def test_record_that_is_not_copied_into_the_journal_waits_for_the_fsync_of_its_segment(scripted_node):
    orders = single_replica(scripted_node())
    orders.node.hold_syncs("orders-0")

    produced = orders.produce(batch(LARGE), acks=1)

    assert produced.is_waiting and orders.consume() == []
    orders.node.release_syncs()
    assert produced.error is ErrorCode.NONE


def test_large_record_is_not_acknowledged_by_the_fsync_before_it(scripted_node):
    orders = single_replica(scripted_node())
    orders.node.hold_syncs()
    first, second = orders.produce(batch(b"a"), acks=1), orders.produce(batch(LARGE), acks=1)

    orders.node.finish_one_sync("orders-0")

    assert first.error is ErrorCode.NONE and second.is_waiting


@pytest.mark.parametrize("flush", ["commit", "interval", "os"])
def test_nothing_is_acknowledged_or_appended_after_a_failed_fsync(scripted_node, flush):
    node = scripted_node({"flush": flush, "log.flush.interval.ms": "1000"})
    orders = single_replica(node, configs={"flush.messages": 1})
    node.disk.fail("datasync", errno.EIO, path_part=".log" if flush == "os" else "journal")

    failed, later = orders.produce(batch(b"a")), orders.produce(batch(b"b"))

    assert failed.error is later.error is ErrorCode.KAFKA_STORAGE_ERROR
    assert not orders.fetch().response.records
    assert b"b" not in orders.stored()
    assert orders.delete_records(-1).error is ErrorCode.KAFKA_STORAGE_ERROR


def test_acknowledged_records_and_deletions_are_restored_from_the_journal(scripted_node):
    node = scripted_node()
    orders = single_replica(node)
    orders.produce(batch(b"a"))
    orders.produce(batch(b"b"))
    node.hold_syncs()
    deleted = orders.delete_records(1)
    assert deleted.is_waiting
    node.release_syncs()
    assert deleted.error is ErrorCode.NONE

    node.cut_power()
    node.disk.open(orders.segment_path()).truncate(0)
    node.start()

    assert orders.fetch(0).error is ErrorCode.OFFSET_OUT_OF_RANGE and orders.consume(1) == [b"b"]


@pytest.mark.parametrize(
    ("settings", "configs", "path_part"),
    [
        ({"flush": "interval", "log.flush.interval.ms": "200"}, {}, "journal"),
        ({"flush": "interval", "log.flush.interval.ms": "9000"}, {"flush.ms": 200}, "journal"),
        ({"flush": "os"}, {"flush.ms": 200}, ".log"),
    ],
)
def test_record_is_synced_within_its_flush_interval(scripted_node, settings, configs, path_part):
    node = scripted_node(settings)
    orders = single_replica(node, configs=configs)
    node.run(0.2)  # the start of the node has begun an interval
    assert orders.produce(batch(b"a")).error is ErrorCode.NONE
    node.disk.trace.clear()

    node.run(0.2)

    assert [path for operation, path in node.disk.trace if operation == "datasync" and path_part in path]


@pytest.mark.parametrize("flush", ["interval", "os"])
def test_only_the_record_that_reaches_flush_messages_waits_for_an_fsync(scripted_node, flush):
    node = scripted_node({"flush": flush, "log.flush.interval.ms": "9000"})
    orders = single_replica(node, configs={"flush.messages": 3})

    for _ in range(2):
        node.hold_syncs("")
        assert orders.produce(batch(b"a", b"b")).error is ErrorCode.NONE
        assert orders.produce(batch(b"c")).is_waiting
        node.release_syncs()


def test_record_is_not_acknowledged_while_the_journal_has_no_space_for_it(scripted_node):
    orders = single_replica(scripted_node())
    fault = orders.node.disk.fail("write", errno.ENOSPC, path_part="journal", times=-1)

    produced = orders.produce(batch(b"a"), acks=1)
    orders.node.run(1)

    assert produced.error is ErrorCode.KAFKA_STORAGE_ERROR and orders.consume() == []
    fault.times = 0
    orders.node.run(2)
    assert orders.produce(batch(b"b")).error is ErrorCode.NONE


def test_follower_with_a_flush_interval_syncs_the_records_that_follow_a_truncation(scripted_node):
    orders = scripted_node({"flush": "interval", "log.flush.interval.ms": "9000"}).create("orders", leader=2)
    orders.leader.respond(copied(0, b"a") + copied(1, b"b"))
    orders.leader.respond(diverges_at=(0, 1), high_watermark=2)
    orders.leader.respond(copied(1, b"x"))
    assert orders.leader.acknowledged == 2

    orders.node.kill()
    orders.node.start()

    assert orders.stored() == [b"a", b"x"]


@pytest.mark.parametrize("synced", ["data", "data/orders-0"])
def test_first_record_is_acknowledged_only_when_its_directory_is_durable(scripted_node, synced):
    node = scripted_node()
    node.disk.trace.clear()

    assert single_replica(node).produce(batch(b"a")).error is ErrorCode.NONE

    trace = node.disk.trace
    assert ("sync_directory", synced) in trace[trace.index(("make_directory", "data/orders-0")) :]


def test_fsync_that_overtakes_an_earlier_one_acknowledges_nothing(scripted_node):
    node = scripted_node()
    orders = single_replica(node)
    node.slow_down_syncs(0.01)
    for _ in range(20):  # the node learns that overlapping syncs pay
        end_offset = orders.produce(batch(b"earlier")).response.base_offset + 1
    node.hold_syncs()
    first = orders.produce(batch(b"a"), acks=1)
    node.slow_down_syncs(0.01)
    node.disk.trace.clear()

    second = orders.produce(batch(b"b"), acks=1)

    assert [path for operation, path in node.disk.trace if operation == "datasync" and "journal" in path]
    assert first.is_waiting and second.is_waiting and orders.consume(end_offset) == []
    node.release_syncs()
    assert first.error is second.error is ErrorCode.NONE
