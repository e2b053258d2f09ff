"""What a follower appends, acknowledges, truncates, and shows to consumers."""

from __future__ import annotations

import errno

import pytest
from simulation.workloads.tiered_topics import TIERED_SETTINGS
from support.log.batches import batch
from support.scripted.peers import copied

from millstream.broker.controller.remedies import INCOMPLETE_LEADER_WAIT_MS_MAX
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import offset_for_leader_epoch as epochs
from millstream.protocol.messages.internal import CheckLogRequest, ReadReplicaRequest, ReadReplicaResponse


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


def test_follower_that_has_met_an_error_acknowledges_again_only_with_a_fetch_offset(orders):
    orders.node.hold_syncs()
    orders.leader.respond(copied(2, b"c"))
    orders.leader.acknowledged = None

    orders.leader.respond(diverges_at=(0, 1))

    assert orders.leader.acknowledged is None
    orders.node.release_syncs()
    assert (orders.stored(), orders.leader.fetched.fetch_offset) == ([b"a", b"b", b"c"], 3)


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

    first(waits=False)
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


@pytest.mark.parametrize("isr", [[1, 2], [2]])
def test_follower_stores_the_batches_before_a_damaged_one_and_reports_it(scripted_node, isr):
    orders, reports = scripted_node().create("orders", leader=2, isr=isr), []
    orders.leader.handlers[CheckLogRequest] = reports.append

    orders.leader.respond(copied(0, b"a") + copied(1, b"b")[:-2] + b"x\0" + copied(2, b"c"), high_watermark=3)

    assert (orders.stored(), orders.leader.acknowledged) == ([b"a"], 1)
    assert [each.offset for each in reports] == [1]


def test_replica_that_catches_up_fetches_again_what_its_disk_has_refused(scripted_node):
    orders = scripted_node().create("orders", leader=2, isr=[2])
    orders.node.disk.fail("write", errno.ENOSPC, path_part=".log")

    orders.leader.respond(copied(0, b"a"), high_watermark=9)

    assert (orders.leader.acknowledged, orders.high_watermark) == (0, 0)
    orders.leader.respond(copied(0, b"a"), high_watermark=9)
    assert (orders.stored(), orders.leader.acknowledged) == ([b"a"], 1)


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
    orders.node.run(0.5 + INCOMPLETE_LEADER_WAIT_MS_MAX / 1000)

    assert (orders.stored(), orders.assigned.leader) == ([b"a", b"b"], 1)


def elect_uncleanly(orders, end_offset):
    """Broker 3 leads with the records before `end_offset`."""
    end = epochs.EpochEndOffset(leader_epoch=0, end_offset=end_offset)
    response = epochs.OffsetForLeaderEpochResponse(topics=[epochs.OffsetForLeaderTopicResult(partitions=[end])])
    orders.node.leaders[3].handlers[epochs.OffsetForLeaderEpochRequest] = lambda request: response
    orders.change(leader=3, isr=[3], is_unclean=True)


@pytest.mark.parametrize("error", ["CORRUPT_MESSAGE", "KAFKA_STORAGE_ERROR", "OFFSET_OUT_OF_RANGE"])
def test_follower_fetches_after_an_unclean_election_when_the_leader_cannot_read_their_last_batch(orders, error):
    response = ReadReplicaResponse(error_code=ErrorCode[error])
    orders.node.leaders[3].handlers[ReadReplicaRequest] = lambda request: response

    elect_uncleanly(orders, 2)

    assert (orders.stored(), orders.leader.acknowledged) == ([b"a", b"b"], 2)


def test_high_watermark_follows_the_truncation_after_an_unclean_election(orders):
    elect_uncleanly(orders, 0)

    orders.leader.respond(diverges_at=(0, 0))
    orders.leader.respond(copied(0, b"x", epoch=1))

    assert (orders.stored(), orders.high_watermark) == ([b"x"], 0)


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


def test_truncation_across_segments_is_complete_before_the_next_fetch(scripted_node):
    configs = {"internal.segment.bytes": 2 * len(copied(0, b"a"))}
    orders = scripted_node().create("orders", leader=2, configs=configs)
    for offset in range(3):
        orders.leader.respond(copied(offset, b"a"))

    orders.leader.respond(diverges_at=(0, 1))

    assert (orders.stored(), orders.leader.acknowledged) == ([b"a"], 1)


def test_follower_whose_truncation_has_failed_acknowledges_nothing_and_leaves_the_isr(orders):
    leader = orders.leader
    leader.acknowledged = None
    orders.node.disk.fail("truncate", errno.EIO, path_part=".log")

    leader.respond(diverges_at=(0, 1))
    orders.node.run(0.5)

    assert (leader.acknowledged, orders.assigned.isr) == (None, (2, 3))


@pytest.mark.parametrize(("is_unclean", "high_watermark"), [(False, 0), (False, 1), (True, 0)])
def test_follower_truncates_uncommitted_records_also_without_fsyncs(scripted_node, is_unclean, high_watermark):
    orders = scripted_node({"flush": "os"}).create("orders", leader=2)
    orders.leader.respond(copied(0, b"a"))
    orders.change(leader=3, is_unclean=is_unclean)

    orders.leader.respond(diverges_at=(0, 0), high_watermark=high_watermark)

    assert orders.stored() == []


def test_replica_that_began_again_does_not_mix_the_compacted_logs_of_two_leaders(scripted_node):
    orders = scripted_node().create("orders", leader=2, configs={"cleanup.policy": "compact"})
    orders.change(isr=[2, 3])
    orders.leader.respond(error_code=ErrorCode.OFFSET_OUT_OF_RANGE, log_start_offset=5, high_watermark=9)
    orders.leader.respond(copied(5, b"a"), log_start_offset=5, high_watermark=9)
    orders.change(leader=-1, isr=[], eligible_replicas=[])
    assert orders.stored() == [b"a"]

    orders.change(leader=3, isr=[3])

    assert orders.stored() == []


def test_follower_fetches_nothing_while_the_object_store_may_still_make_it_empty_its_log(scripted_node):
    node = scripted_node(TIERED_SETTINGS)
    orders = node.create(
        "orders", replicas=[1], configs={"remote.storage.enable": "true", "internal.segment.bytes": 100}
    )
    orders.produce(batch(b"a"))
    orders.produce(batch(b"b"))
    key = (orders.topic_id, 0)
    node.world.run_until(lambda: (log := node.image.remote_logs.get(key)) and log.end_offset, within_s=60)
    orders.change(leader=2, replicas=[2], isr=[2])
    orders.change(replicas=[1, 2])
    node.world.object_store.unanswered.add("get_range")
    moved = {"error_code": ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE, "high_watermark": 2}
    orders.leader.fetched = None
    orders.leader.respond(log_start_offset=2, **moved)
    assert orders.leader.fetched.fetch_offset == 0  # its metadata lacks that segment, so it asks again
    orders.leader.fetched = None

    orders.leader.respond(log_start_offset=1, **moved)
    node.world.network.break_connections("node-1", "node-2")
    node.run(0.2)

    assert orders.leader.fetched is None


def test_high_watermark_is_the_start_of_a_log_that_has_begun_again(orders):
    orders.leader.respond(error_code=ErrorCode.OFFSET_OUT_OF_RANGE, log_start_offset=5, high_watermark=9)

    assert orders.fetch(5).response.high_watermark == 5


def test_error_without_offsets_does_not_delete_records_that_may_be_committed(scripted_node):
    orders = scripted_node().create("orders", leader=2)
    orders.leader.respond(copied(0, b"a"))

    orders.leader.respond(error_code=ErrorCode.OFFSET_OUT_OF_RANGE, log_start_offset=-1, high_watermark=-1)

    assert (orders.stored(), orders.assigned.leader) == ([b"a"], 2)


# --- packed high watermarks ---


def test_packed_high_watermark_commits_only_the_records_that_the_follower_has(orders):
    orders.leader.prepare_high_watermark(9)()
    orders.leader.respond(copied(2, b"c"))

    assert orders.consume() == [b"a", b"b"]


def test_packed_high_watermark_of_an_earlier_leader_epoch_commits_nothing(orders):
    arrive = orders.leader.prepare_high_watermark(2)
    orders.change(leader=2)

    arrive()

    assert orders.consume() == [b"a"]


def test_back_off_does_not_grow_when_high_watermarks_arrive_between_errors(orders):
    for _ in range(10):
        orders.leader.fetched = None

        orders.leader.respond(error_code=ErrorCode.KAFKA_STORAGE_ERROR)

        assert orders.leader.fetched is not None
        orders.leader.prepare_high_watermark(2)()
