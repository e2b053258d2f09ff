"""When a leader acknowledges a record, and when consumers see it."""

from __future__ import annotations

import errno

import pytest
from support.log.batches import batch, keyed_batch
from support.scripted.peers import copied

from millstream.protocol.errors import ErrorCode


@pytest.fixture
def orders(scripted_node):
    return scripted_node().create("orders", isr=[1, 2])


def test_record_is_committed_only_when_every_in_sync_replica_has_it(scripted_node):
    orders = scripted_node().create("orders")
    first, second = orders.produce(batch(b"a")), orders.produce(batch(b"b"))
    orders.follower(2, 2)
    assert first.is_waiting and orders.consume() == []

    orders.follower(3, 1)

    assert first.error is ErrorCode.NONE and second.is_waiting
    assert orders.consume() == [b"a"]
    assert orders.latest_offset().response.offset == 1


def test_high_watermark_waits_for_the_fsync_of_the_leader(orders):
    follower = orders.follower(2)
    orders.node.hold_syncs()
    produced = orders.produce(batch(b"a"))

    follower.acknowledge(1)

    assert follower.received == [b"a"]
    assert produced.is_waiting and orders.consume() == []
    orders.node.release_syncs()
    assert produced.error is ErrorCode.NONE and orders.consume() == [b"a"]


@pytest.mark.parametrize("isr", [[1], [1, 2]])
def test_high_watermark_stays_while_too_few_replicas_are_in_sync(scripted_node, isr):
    orders = scripted_node().create("orders", isr=isr, min_isr=len(isr) + 1)

    assert orders.produce(batch(b"a"), acks=1).error is ErrorCode.NONE
    for node_id in isr[1:]:
        orders.follower(node_id, 1)

    assert orders.consume() == []
    orders.configure("min.insync.replicas", len(isr))
    assert orders.consume() == [b"a"]


def test_acks_all_is_refused_without_an_append_while_too_few_replicas_are_in_sync(orders):
    orders.produce(batch(b"a"), acks=1)
    orders.configure("min.insync.replicas", 3)

    assert orders.produce(batch(b"b")).error is ErrorCode.NOT_ENOUGH_REPLICAS
    assert orders.stored() == [b"a"]


@pytest.mark.parametrize(
    ("change", "error"),
    [
        ({"isr": [1]}, ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND),
        ({"leader": 2}, ErrorCode.NOT_LEADER_OR_FOLLOWER),
    ],
)
def test_record_is_not_acknowledged_when_the_leader_can_no_longer_commit_it(orders, change, error):
    produced = orders.produce(batch(b"a"))

    orders.change(**change)

    assert produced.error is error
    assert orders.produce(batch(b"b")).error is not ErrorCode.NONE
    assert orders.stored() == [b"a"]


def test_record_is_not_acknowledged_when_its_request_times_out(orders):
    short, long = orders.produce(batch(b"a"), timeout_ms=100), orders.produce(batch(b"b"))

    orders.node.run(0.6)

    assert short.error is ErrorCode.REQUEST_TIMED_OUT and long.is_waiting
    orders.follower(2, 2)
    assert long.error is ErrorCode.NONE


def test_acks_1_fails_when_the_leader_was_replaced_during_the_fsync(orders):
    orders.node.hold_syncs()
    produced = orders.produce(batch(b"a"), acks=1)

    orders.change(isr=[1, 2, 3])
    orders.change(leader=2)
    orders.change(leader=1)
    orders.node.release_syncs()

    assert produced.error is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_retry_is_acknowledged_only_when_the_original_is_committed(orders):
    sent = batch(b"a", producer_id=7, producer_epoch=0, base_sequence=0)
    orders.produce(sent)

    retry = orders.produce(sent)

    assert retry.is_waiting
    orders.follower(2, 1)
    assert (retry.error, retry.response.base_offset, orders.stored()) == (ErrorCode.NONE, 0, [b"a"])


def test_progress_of_followers_does_not_count_in_a_later_epoch(scripted_node):
    orders = scripted_node().create("orders")
    orders.produce(batch(b"a"))
    orders.follower(2, 1)

    orders.change(leader=1)
    orders.follower(3, 1)

    assert orders.consume() == []
    orders.follower(2, 1)
    assert orders.consume() == [b"a"]


def test_high_watermark_is_kept_through_changes_of_the_role(orders):
    orders.produce(batch(b"a"))
    orders.produce(batch(b"b"))
    orders.follower(2, 1)

    for leader in (2, 1):
        orders.change(leader=leader)
        assert orders.consume() == [b"a"]


def test_new_leader_names_no_latest_offset_until_it_has_committed_all_earlier_records(orders):
    orders.produce(batch(b"a"))

    orders.change(leader=1)

    assert orders.latest_offset().error is ErrorCode.OFFSET_NOT_AVAILABLE
    orders.follower(2, 1)
    assert orders.latest_offset().response.offset == 1


def test_new_leader_finds_a_timestamp_only_among_the_committed_records(orders):
    orders.produce(batch(b"a"))
    orders.follower(2, 1)
    orders.produce(batch(b"b"))

    orders.change(leader=1)

    assert orders.offset_at(0).response.offset == 0
    assert orders.offset_at(2**60).error is ErrorCode.OFFSET_NOT_AVAILABLE


def test_new_leader_commits_fetched_records_only_after_their_fsync(orders):
    orders.change(leader=2)
    orders.node.hold_syncs()
    orders.leader.respond(copied(0, b"a", epoch=1))

    orders.change(leader=1)
    orders.follower(2, 1, last_fetched_epoch=1)

    assert orders.consume() == []
    orders.node.release_syncs()
    assert orders.consume() == [b"a"]


@pytest.mark.parametrize("leader", [1, 2])
def test_consumer_of_another_leader_epoch_gets_no_records(orders, leader):
    orders.change(leader=leader)

    errors = [orders.fetch(current_leader_epoch=epoch).error for epoch in range(3)]

    assert errors == [ErrorCode.FENCED_LEADER_EPOCH, ErrorCode.NONE, ErrorCode.UNKNOWN_LEADER_EPOCH]


def test_replica_without_a_leader_fences_only_consumers_of_an_older_epoch(orders):
    orders.change(leader=-1, isr=[], eligible_replicas=[])

    older, *others = [orders.fetch(current_leader_epoch=epoch).error for epoch in (0, 1, -1)]

    assert (older, others) == (ErrorCode.FENCED_LEADER_EPOCH, [ErrorCode.NOT_LEADER_OR_FOLLOWER] * 2)


def test_record_that_the_disk_refused_is_not_acknowledged_with_the_next_at_its_offset(orders):
    follower = orders.follower(2)
    orders.node.disk.fail("write", errno.ENOSPC, path_part=".log")
    refused, accepted = orders.produce(batch(b"a")), orders.produce(batch(b"b"))

    follower.acknowledge(1)

    assert (refused.error, accepted.error) == (ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NONE)
    assert follower.received == orders.consume() == [b"b"]


def test_only_committed_records_can_be_deleted_and_the_deletion_waits_for_all_live_replicas(orders):
    orders.produce(batch(b"a"))
    orders.produce(batch(b"b"))
    second, third = orders.follower(2, 1), orders.follower(3, 1)
    assert orders.delete_records(2).error is ErrorCode.OFFSET_OUT_OF_RANGE

    deleted = orders.delete_records(-1)
    second.acknowledge(1, log_start_offset=1)

    assert deleted.is_waiting and second.last.log_start_offset == 1
    assert orders.fetch(0).error is ErrorCode.OFFSET_OUT_OF_RANGE
    third.acknowledge(1, log_start_offset=1)
    assert (deleted.response.low_watermark, orders.stored()) == (1, [b"b"])


def test_record_of_a_deleted_topic_is_not_acknowledged_and_does_not_reach_its_namesake(orders):
    produced = orders.produce(batch(b"a"))

    orders.delete_topic()
    namesake = orders.node.create("orders", replicas=[1])
    namesake.produce(batch(b"b"))

    assert (produced.error, namesake.consume()) == (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, [b"b"])


def test_clients_cannot_change_a_mirrored_partition(orders):
    orders.produce(batch(b"a"))
    orders.follower(2, 1)

    orders.mirror()

    assert orders.produce(batch(b"b")).error is orders.delete_records(1).error is ErrorCode.POLICY_VIOLATION
    assert orders.stored() == [b"a"]


def test_acks_all_fails_when_a_sole_replica_becomes_too_few_during_the_fsync(scripted_node):
    orders = scripted_node().create("orders", isr=[1], min_isr=1)
    orders.node.hold_syncs()
    produced = orders.produce(batch(b"a"))

    orders.configure("min.insync.replicas", 2)
    orders.node.release_syncs()

    assert produced.error is ErrorCode.NOT_ENOUGH_REPLICAS_AFTER_APPEND and orders.consume() == []


def test_restarted_leader_shows_exactly_the_committed_records(scripted_node):
    node = scripted_node({"replica.high.watermark.checkpoint.interval.ms": "100"})
    orders = node.create("orders", isr=[1, 2])
    orders.produce(batch(b"a"))
    orders.produce(batch(b"b"))
    orders.follower(2, 1)
    orders.change(isr=[1], eligible_replicas=[])
    node.run(0.2)

    node.kill()
    node.start()
    orders.change(leader=1, isr=[1, 2])

    assert (orders.stored(), orders.consume()) == ([b"a", b"b"], [b"a"])


@pytest.mark.parametrize(("isr", "kept"), [([1, 2], [None]), ([1, 2, 3], [])])
def test_tombstone_stays_while_a_replica_may_still_have_its_record(scripted_node, isr, kept):
    configs = {"cleanup.policy": "compact", "delete.retention.ms": 0, "internal.segment.bytes": 100}
    settings = {"log.cleaner.backoff.ms": "200", "log.flush.offset.checkpoint.interval.ms": "200"}
    orders = scripted_node(settings).create("orders", isr=isr, configs=configs)

    for end_offset, pair in enumerate([(b"key", None), (b"a", b"a"), (b"b", b"b"), (b"c", b"c")], 1):
        orders.produce(keyed_batch([pair]))
        for node_id in isr[1:]:
            orders.follower(node_id, end_offset)
        orders.node.run(0.4)

    assert orders.stored() == [*kept, b"a", b"b", b"c"]
