"""What a leader sends to a follower, and which of its requests count as acknowledgements."""

from __future__ import annotations

import pytest
from simulation.workloads.tiered_topics import CONFIGS, TIERED_SETTINGS
from support.log.batches import batch

from millstream.protocol.errors import ErrorCode


@pytest.fixture
def orders(scripted_node):
    """The node leads in epoch 2. Its records, of the epochs 0 and 2, wait for broker 2."""
    orders = scripted_node().create("orders", isr=[1, 2])
    orders.produce(batch(b"a"))
    orders.change(leader=1)
    orders.change(leader=1)
    orders.produce(batch(b"b"))
    return orders


@pytest.mark.parametrize("max_bytes", [1, 1000])
def test_follower_receives_each_record_once_and_sending_commits_none(orders, max_bytes):
    follower = orders.follower(2, partition_max_bytes=max_bytes)
    orders.produce(batch(b"c"))
    follower.poll()
    assert orders.consume() == []

    follower.acknowledge(1)
    follower.acknowledge(2)

    assert follower.received == [b"a", b"b", b"c"]
    assert 2 in (follower.last.high_watermark, *follower.high_watermarks) and orders.consume() == [b"a", b"b"]


@pytest.mark.parametrize(
    ("offset", "last_epoch", "diverges_at"), [(2, 0, (0, 1)), (1, 1, (0, 1)), (3, 2, (2, 2)), (3, -1, (-1, 2))]
)
def test_diverging_follower_gets_no_records_and_acknowledges_none(orders, offset, last_epoch, diverges_at):
    follower = orders.follower(2, offset, last_fetched_epoch=last_epoch)
    diverging = follower.last.diverging_epoch
    orders.produce(batch(b"c"))
    orders.produce(batch(b"d"))

    follower.acknowledge(offset)

    assert (diverging.epoch, diverging.end_offset) == diverges_at
    assert follower.received == orders.consume() == []


def test_high_watermark_alone_is_packed(orders):
    follower = orders.follower(2)

    follower.acknowledge(1)
    follower.acknowledge(2)
    follower.poll()

    assert (follower.high_watermarks, follower.last.high_watermark) == ([1, 2], 0)


def test_diverging_follower_gets_no_packed_high_watermark(orders):
    diverging = orders.follower(3, 2, last_fetched_epoch=0, high_watermark=0)
    diverging.poll()

    orders.follower(2).acknowledge(2)

    assert diverging.high_watermarks == [] and orders.consume() == [b"a", b"b"]


def test_logs_are_compared_again_at_each_fetch_offset(orders):
    follower = orders.follower(2)

    follower.fetch(2, last_fetched_epoch=1)
    follower.acknowledge(2)

    assert follower.last.diverging_epoch.end_offset == 1 and orders.consume() == []


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"current_leader_epoch": 1}, ErrorCode.FENCED_LEADER_EPOCH),
        ({"current_leader_epoch": 3}, ErrorCode.UNKNOWN_LEADER_EPOCH),
        ({"last_fetched_epoch": 3}, ErrorCode.OFFSET_OUT_OF_RANGE),
    ],
)
def test_fetch_offset_of_another_epoch_gets_no_records_and_acknowledges_none(orders, fields, error):
    follower = orders.follower(2, 1, **fields)

    assert follower.error is error
    assert follower.received == orders.consume() == []


@pytest.mark.parametrize(("last_epoch", "error"), [(3, ErrorCode.NONE), (5, ErrorCode.OFFSET_OUT_OF_RANGE)])
def test_follower_of_a_mirror_truncates_an_epoch_that_the_leader_has_cut_off(orders, last_epoch, error):
    orders.change(leader=1)
    orders.change(leader=1)
    orders.mirror()
    orders.node.log("orders").leader_epochs.truncate_from_end(2)  # a mirror drops its own epoch, 4

    follower = orders.follower(2, 3, last_fetched_epoch=last_epoch)

    diverging = follower.last.diverging_epoch
    assert follower.error is error
    assert (diverging.epoch, diverging.end_offset) == ((-1, -1) if error else (2, 2))


def test_acknowledgement_of_an_earlier_leader_epoch_does_not_count(orders):
    follower = orders.follower(2)
    orders.change(leader=1)

    follower.acknowledge(2, polls=False)

    assert follower.error is ErrorCode.FENCED_LEADER_EPOCH and orders.consume() == []


def test_acknowledgement_of_records_that_were_not_sent_does_not_count(orders):
    follower = orders.follower(2, partition_max_bytes=1)

    follower.acknowledge(2, polls=False)

    assert follower.error is ErrorCode.INVALID_REQUEST and orders.consume() == []


@pytest.mark.parametrize("field", ["session_id", "session_epoch"])
def test_acknowledgement_does_not_count_outside_the_order_of_its_session(orders, field):
    follower = orders.follower(2)
    setattr(follower, field, getattr(follower, field) + 1)

    follower.acknowledge(2, polls=False)

    assert follower.error is not ErrorCode.NONE and orders.consume() == []


@pytest.mark.parametrize("has_new_epoch", [False, True])
def test_acknowledgement_does_not_count_in_the_session_of_an_earlier_run_of_its_broker(orders, has_new_epoch):
    follower = orders.follower(2)
    orders.node.register(2)
    if has_new_epoch:
        follower.broker_epoch = orders.node.broker_epochs[2]

    follower.acknowledge(2, polls=False)

    assert follower.error is not ErrorCode.NONE and orders.consume() == []


def test_follower_that_fetches_from_an_earlier_offset_no_longer_has_the_later_records(orders):
    orders.change(isr=[1, 2, 3])
    follower = orders.follower(2, 1)

    follower.fetch(0)
    orders.follower(3, 1)

    assert orders.consume() == []


def test_broker_without_a_replica_gets_no_records(orders):
    orders.change(replicas=[1, 2])

    stranger = orders.follower(3)

    assert (stranger.error, stranger.received) == (ErrorCode.UNKNOWN_LEADER_EPOCH, [])


def test_former_leader_sends_no_records(orders):
    follower = orders.follower(3)
    follower.poll()

    orders.change(leader=2)

    assert follower.error is ErrorCode.FENCED_LEADER_EPOCH
    follower.fetch(0)
    assert (follower.error, follower.received) == (ErrorCode.NOT_LEADER_OR_FOLLOWER, [b"a", b"b"])


def test_follower_learns_that_earlier_records_are_in_the_object_store_and_not_deleted(scripted_node):
    node = scripted_node(TIERED_SETTINGS)
    configs = CONFIGS | {"internal.segment.bytes": 100, "local.retention.bytes": 1}
    orders = node.create("orders", isr=[1], min_isr=1, configs=configs)
    orders.produce(batch(b"a"))
    orders.produce(batch(b"b"))

    node.world.poll_until(lambda: not node.disk.exists(orders.segment_path()), within_s=90, what="local retention")

    assert orders.follower(2).error is ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE
