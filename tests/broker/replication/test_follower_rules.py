"""What a follower appends, acknowledges, truncates, and shows to consumers."""

from __future__ import annotations

import errno

import pytest
from support.log.batches import batch
from support.scripted.peers import copied

from millstream.protocol.errors import ErrorCode


@pytest.fixture
def orders(scripted_node):
    """The node follows broker 2. It has a committed record and an uncommitted one."""
    orders = scripted_node().create("orders", leader=2)
    orders.leader.respond(copied(0, b"a") + copied(1, b"b"), high_watermark=1)
    assert orders.leader.acknowledged == 2
    return orders


# --- acknowledgements ---


def test_follower_acknowledges_only_the_records_whose_fsync_has_ended(orders):
    orders.node.hold_syncs()
    orders.leader.respond(copied(2, b"c"))
    orders.leader.respond(copied(3, b"d"))
    assert orders.leader.acknowledged == 2

    orders.node.finish_one_sync()

    assert orders.leader.acknowledged == 3
    orders.node.release_syncs()
    assert orders.leader.acknowledged == 4


@pytest.mark.parametrize(("isr", "size_bytes"), [([1, 2], 1), ([2], 1), ([2], 500_000)])
def test_follower_without_a_window_fetches_again_only_after_its_fsync(scripted_node, isr, size_bytes):
    node = scripted_node()
    node.leaders[2].offers_window = False
    orders = node.create("orders", leader=2, isr=isr)
    node.hold_syncs("")

    orders.leader.respond(copied(0, bytes(size_bytes)), high_watermark=0 if 1 in isr else 9)

    assert orders.leader.acknowledged == 0
    node.release_syncs()
    assert orders.leader.acknowledged == 1


def test_follower_fetches_from_a_new_leader_only_after_its_fsync(orders):
    orders.node.hold_syncs()
    orders.leader.respond(copied(2, b"c"))

    orders.change(leader=3)

    assert orders.leader.fetched is None
    orders.node.release_syncs()
    fetched = orders.leader.fetched
    assert (fetched.fetch_offset, fetched.last_fetched_epoch, fetched.current_leader_epoch) == (3, 0, 1)
    assert orders.node.leaders[2].acknowledged == 2 and not orders.node.leaders[2].is_followed


def test_follower_fetches_over_a_new_connection_only_after_its_fsync(orders):
    orders.node.hold_syncs()
    orders.leader.respond(copied(2, b"c"))

    orders.node.world.network.break_connections("node-1", "node-2")
    orders.node.run(0.2)

    assert orders.leader.acknowledged == 2
    orders.node.release_syncs()
    assert orders.leader.fetched.fetch_offset == 3


def test_follower_acknowledges_nothing_when_its_fsync_fails(orders):
    leader = orders.leader
    orders.node.disk.fail("datasync", errno.EIO, path_part="journal")

    leader.respond(copied(2, b"c"))

    assert leader.acknowledged == 2


# --- appends ---


@pytest.mark.parametrize("response", [{"records": copied(2, b"c")}, {"diverges_at": (0, 1)}, {"high_watermark": 2}])
def test_follower_ignores_a_response_from_before_its_fetch_offset(orders, response):
    arrive = orders.leader.prepare(**response)
    orders.change(leader=2)

    arrive()

    assert (orders.stored(), orders.consume()) == ([b"a", b"b"], [b"a"])
    orders.leader.respond(copied(2, b"x", epoch=1))
    assert orders.stored() == [b"a", b"b", b"x"]


@pytest.mark.parametrize("successor", [1, 3])
def test_follower_ignores_a_response_of_its_former_leader(orders, successor):
    arrive = orders.leader.prepare(copied(2, b"c"), high_watermark=3)
    orders.change(leader=successor)

    arrive()

    assert (orders.stored(), orders.consume()) == ([b"a", b"b"], [b"a"])


def test_follower_accepts_a_gap_only_in_the_response_to_a_fetch_offset(orders):
    orders.leader.respond(copied(3, b"d"), high_watermark=4)
    assert (orders.stored(), orders.consume(), orders.leader.fetched.fetch_offset) == ([b"a", b"b"], [b"a"], 2)

    orders.leader.respond(copied(3, b"d"))

    assert orders.leader.acknowledged == 4


def test_follower_leaves_no_gap_when_its_disk_refuses_the_first_of_two_responses(orders):
    orders.change(leader=2)
    first, second = orders.leader.prepare(copied(2, b"c"), high_watermark=3), orders.leader.prepare(copied(3, b"d"))
    orders.node.disk.fail("write", errno.ENOSPC, path_part=".log")

    first()
    second()

    assert (orders.stored(), orders.leader.acknowledged) == ([b"a", b"b"], 2)
    assert orders.fetch().response.high_watermark <= 2


@pytest.mark.parametrize(
    "records",
    [copied(1, b"b"), copied(1, b"b", b"c"), copied(2, b"c")[:-2] + b"x\0"],
    ids=["repeated", "overlapping", "damaged"],
)
def test_follower_refuses_a_batch_that_does_not_continue_its_log(orders, records):
    orders.leader.respond(records, high_watermark=3)

    assert (orders.stored(), orders.consume(), orders.leader.fetched.fetch_offset) == ([b"a", b"b"], [b"a"], 2)


# --- the leader's offsets ---


def test_high_watermark_of_a_follower_does_not_pass_its_log_end(orders):
    orders.leader.respond(high_watermark=9)

    assert orders.fetch().response.high_watermark == 2


def test_high_watermark_of_a_follower_does_not_go_back(orders):
    orders.change(leader=3)

    orders.leader.respond(high_watermark=0)

    assert orders.consume() == [b"a"]


@pytest.mark.parametrize("response", [{"diverges_at": (0, 1)}, {"error_code": ErrorCode.KAFKA_STORAGE_ERROR}])
def test_follower_takes_no_high_watermark_before_its_log_is_known_to_match(orders, response):
    orders.change(leader=3)
    orders.node.hold_syncs()

    orders.leader.respond(high_watermark=2, **response)

    assert orders.consume() == [b"a"]


@pytest.mark.parametrize("start", [1, 2])
def test_follower_deletes_what_its_leader_has_deleted(orders, start):
    orders.leader.respond(high_watermark=2, log_start_offset=start)

    assert orders.fetch(start - 1).error is ErrorCode.OFFSET_OUT_OF_RANGE
    assert (orders.stored(), orders.leader.log_start_offset) == ([b"a", b"b"][start:], start)


@pytest.mark.parametrize(
    ("error", "start", "high_watermark"),
    [
        (ErrorCode.OFFSET_OUT_OF_RANGE, 0, 0),
        (ErrorCode.OFFSET_OUT_OF_RANGE, -1, -1),
        (ErrorCode.OFFSET_OUT_OF_RANGE, 2, 2),
        (ErrorCode.KAFKA_STORAGE_ERROR, 1, 1),
    ],
)
def test_error_of_the_leader_empties_no_log_that_reaches_its_start(orders, error, start, high_watermark):
    orders.leader.respond(error_code=error, log_start_offset=start, high_watermark=high_watermark)

    assert orders.stored() == [b"a", b"b"]


# --- truncations ---


@pytest.mark.parametrize("path_part", ["journal", "orders-0"])
def test_follower_fetches_again_only_when_its_truncation_is_durable(orders, path_part):
    orders.change(leader=3)
    orders.node.hold_syncs(path_part)

    orders.leader.respond(diverges_at=(0, 1))
    orders.change(leader=2)

    assert not orders.leader.is_followed
    orders.node.release_syncs()
    assert (orders.stored(), orders.leader.acknowledged) == ([b"a"], 1)


def test_follower_leads_only_after_its_truncation(orders):
    orders.node.hold_syncs()
    orders.leader.respond(diverges_at=(0, 1))

    orders.change(leader=1)

    assert orders.produce(batch(b"x"), acks=1).error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    orders.node.release_syncs()
    assert orders.produce(batch(b"y"), acks=1).response.base_offset == 1


def test_records_that_replace_truncated_ones_need_their_own_fsync(orders):
    orders.leader.respond(diverges_at=(0, 1))
    orders.node.hold_syncs()

    orders.leader.respond(copied(1, b"x"))
    orders.change(leader=3)

    assert orders.leader.acknowledged is None


def test_truncated_records_do_not_return_after_a_power_failure(orders):
    orders.leader.respond(diverges_at=(0, 1))

    orders.node.cut_power()
    orders.node.start()

    assert orders.stored() == [b"a"]


def test_follower_replaces_a_leader_that_lacks_a_committed_record(orders):
    orders.change(leader=3)

    orders.leader.respond(diverges_at=(0, 0))
    orders.node.run(0.5)

    assert (orders.stored(), orders.assigned.leader) == ([b"a", b"b"], 1)


def test_high_watermark_follows_the_truncation_after_an_unclean_election(orders):
    orders.change(leader=3, isr=[3], is_unclean=True)

    orders.leader.respond(diverges_at=(0, 0))
    orders.leader.respond(copied(0, b"x", epoch=1))

    assert (orders.stored(), orders.consume()) == ([b"x"], [])


def test_epoch_in_which_the_node_led_without_a_record_is_not_part_of_its_history(orders):
    orders.change(leader=1)
    orders.change(leader=2)
    assert orders.leader.fetched.last_fetched_epoch == 0

    orders.leader.respond(copied(2, b"c", epoch=0))
    orders.change(leader=3)

    assert (orders.leader.fetched.fetch_offset, orders.leader.fetched.last_fetched_epoch) == (3, 0)


@pytest.mark.parametrize(
    ("policy", "isr", "kept"), [("compact", [2, 3], []), ("compact", [1, 2, 3], [b"a"]), ("delete", [2, 3], [b"a"])]
)
def test_new_replica_does_not_mix_the_compacted_logs_of_two_leaders(scripted_node, policy, isr, kept):
    orders = scripted_node().create("orders", leader=2, isr=[2, 3], configs={"cleanup.policy": policy})
    orders.leader.respond(copied(0, b"a"), high_watermark=9)
    orders.change(isr=isr)
    assert orders.stored() == [b"a"]

    orders.change(leader=3, isr=[3])

    assert (orders.stored(), orders.leader.acknowledged) == (kept, len(kept))
