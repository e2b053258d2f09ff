"""Share partitions of a leader, with their coordinator, in virtual time."""

from __future__ import annotations

import itertools
from collections.abc import Iterator
from dataclasses import replace

import pytest
from support.processes.images import TOPIC_ID
from support.share_groups.leader import RECORDS, LeaderWorld
from support.share_groups.states import GROUP, PARTITION

from millstream.broker.event_loop.slices import Slices
from millstream.broker.share_partitions import table
from millstream.broker.share_partitions.record_locks import ACCEPT, RELEASE, Acknowledgement, Acquired
from millstream.broker.share_partitions.share_partition import FetchLimits, SharePartition
from millstream.protocol.errors import ErrorCode, KafkaError


@pytest.fixture
def world() -> Iterator[LeaderWorld]:
    world = LeaderWorld()
    yield world
    world.share_partitions.close()
    world.close()


def fetch(share_partition: SharePartition) -> list[Acquired]:
    limits = FetchLimits(records=RECORDS, size_bytes=1_000_000, batch_size=RECORDS, is_strict=False)
    return share_partition.fetch("m1", limits).acquired


def test_late_acceptance_is_refused_when_the_state_may_have_been_loaded_again(world: LeaderWorld) -> None:
    """An isolated leader may return at the same leader epoch. Another member may have got the records meanwhile."""
    assert world.initialize() is ErrorCode.NONE
    partition = world.lead()
    world.append(partition)
    [opened] = world.share_partitions.open(GROUP, [partition]).result()
    world.loop.settle()
    assert fetch(opened) == [(0, RECORDS - 1, 1)]
    world.partition.hold()
    accepting = world.loop.create_task(opened.acknowledge("m1", [Acknowledgement(0, RECORDS - 1, [ACCEPT])]))
    world.loop.settle()

    world.share_partitions.leadership_changed(partition, None)
    world.partition.release()
    world.loop.settle()

    with pytest.raises(KafkaError) as refused:
        accepting.result()
    assert refused.value.code is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_new_group_begins_at_the_end_of_all_partitions_at_the_same_time(world: LeaderWorld) -> None:
    """If each partition waited until the start of the previous one was stored, it would skip the records that were
    written in the meantime."""
    partitions = [world.lead(index) for index in (0, 1)]
    world.run(world.client.initialize(GROUP, {(TOPIC_ID, 0): -1, (TOPIC_ID, 1): -1}, 1))
    world.partition.hold()
    opened = world.share_partitions.open(GROUP, partitions).result()
    world.loop.settle()
    world.partition.release()  # The state is read. The start offsets are not stored yet.
    world.partition.hold()
    world.loop.settle()

    for partition in partitions:
        world.append(partition)
    world.partition.release()
    world.loop.settle()

    assert [fetch(each) for each in opened] == [[(0, RECORDS - 1, 1)]] * 2


def test_all_share_partitions_are_loaded_when_their_request_is_cancelled_between_two_slices(world: LeaderWorld) -> None:
    partitions = [world.lead(index) for index in (0, 1)]
    world.run(world.client.initialize(GROUP, {(TOPIC_ID, 0): 0, (TOPIC_ID, 1): 0}, 1))
    for partition in partitions:
        world.append(partition)
    # This clock advances by 1 ms whenever it is read, so `open` needs more than one slice.
    world.start_leader(Slices(world.loop, now_ms=itertools.count().__next__, slice_ms=2))
    opening = world.share_partitions.open(GROUP, partitions)
    assert not opening.done()

    opening.cancel()
    world.loop.settle()

    assert [fetch(each) for each in world.share_partitions.of_group(GROUP)] == [[(0, RECORDS - 1, 1)]] * 2


def test_share_partition_is_closed_when_its_state_was_replaced(world: LeaderWorld) -> None:
    """A suspended member may still have a session when the offsets are reset. New members must get records then."""
    partition = world.lead()
    world.append(partition)
    assert world.initialize(start_offset=-1) is ErrorCode.NONE
    [opened] = world.share_partitions.open(GROUP, [partition]).result()
    world.loop.settle()
    world.run(world.share_partitions.close_replaced(GROUP))
    assert opened.error is ErrorCode.NONE, "nothing has changed"

    assert world.initialize(state_epoch=2) is ErrorCode.NONE
    world.run(world.share_partitions.close_replaced(GROUP))

    assert opened.error is ErrorCode.NOT_LEADER_OR_FOLLOWER
    [loaded_again] = world.share_partitions.open(GROUP, [partition]).result()
    world.loop.settle()
    assert fetch(loaded_again) == [(0, RECORDS - 1, 1)]


def test_share_partition_is_closed_when_its_group_was_deleted_and_created_again(world: LeaderWorld) -> None:
    partition = world.lead()
    assert world.initialize(start_offset=-1) is ErrorCode.NONE
    [opened] = world.share_partitions.open(GROUP, [partition]).result()
    world.loop.settle()

    world.run(world.client.delete(GROUP, [PARTITION]))
    assert world.initialize(start_offset=-1) is ErrorCode.NONE
    world.run(world.share_partitions.close_replaced(GROUP))

    assert opened.error is ErrorCode.NOT_LEADER_OR_FOLLOWER


def test_no_batch_is_returned_twice_when_its_first_records_were_released_often(world: LeaderWorld) -> None:
    partition = world.lead()
    world.append(partition)
    assert world.initialize() is ErrorCode.NONE
    [opened] = world.share_partitions.open(GROUP, [partition]).result()
    world.loop.settle()
    fetch(opened)
    for _ in range(2):
        world.run(opened.acknowledge("m1", [Acknowledgement(0, 4, [RELEASE])]))
        fetch(opened)
    world.run(opened.acknowledge("m1", [Acknowledgement(0, 9, [RELEASE])]))

    limits = FetchLimits(records=RECORDS, size_bytes=1_000_000, batch_size=RECORDS, is_strict=False)
    fetched = opened.fetch("m1", limits)

    assert len(fetched.records) == 1


def test_no_batch_is_returned_twice_when_some_of_its_records_were_released_often(world: LeaderWorld) -> None:
    partition = world.lead()
    world.append(partition)
    assert world.initialize() is ErrorCode.NONE
    [opened] = world.share_partitions.open(GROUP, [partition]).result()
    world.loop.settle()
    fetch(opened)
    for delivery_count in (2, 3):
        world.run(opened.acknowledge("m1", [Acknowledgement(5, 9, [RELEASE])]))
        assert fetch(opened) == [(5, 9, delivery_count)]
    world.run(opened.acknowledge("m1", [Acknowledgement(0, 9, [RELEASE])]))

    assert fetch(opened) == [(0, 4, 2)]
    assert fetch(opened)[0].first_offset == 5


def test_lock_expires_in_time_when_the_setting_was_lowered(world: LeaderWorld) -> None:
    """A new, shorter lock must not wait for older locks that still have the longer duration."""
    partition = world.lead()
    world.append(partition)
    assert world.initialize() is ErrorCode.NONE
    [opened] = world.share_partitions.open(GROUP, [partition]).result()
    world.loop.settle()
    fetch(opened)
    world.append(partition)

    world.config = replace(world.config, group_share_record_lock_duration_ms=1000)
    assert fetch(opened) == [(10, 19, 1)]
    world.loop.advance(1000)

    assert fetch(opened) == [(10, 19, 2)]


def test_records_of_many_partitions_are_released_at_once_and_stored_in_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(table, "RELEASES_AT_ONCE", 1)
    world = LeaderWorld()
    partitions = [world.lead(index) for index in (0, 1)]
    for partition in partitions:
        world.append(partition)
    world.run(world.client.initialize(GROUP, {(TOPIC_ID, 0): 0, (TOPIC_ID, 1): 0}, 1))
    opened = world.share_partitions.open(GROUP, partitions).result()
    world.loop.settle()
    assert [fetch(each) for each in opened] == [[(0, RECORDS - 1, 1)]] * 2
    stored = len(world.partition.log.records())
    world.partition.hold()

    for each in opened:
        each.release("m1")
    world.loop.settle()

    assert len(world.partition.log.records()) == stored + 1
    assert [fetch(each) for each in opened] == [[(0, RECORDS - 1, 2)]] * 2
    world.partition.release()
    world.loop.settle()
    assert len(world.partition.log.records()) == stored + 2
    world.share_partitions.close()
    world.close()


@pytest.mark.parametrize(("accepted", "lag"), [(RECORDS, 0), (RECORDS - 2, 2), (3, 5)])
def test_lag_counts_only_unfinished_jobs_after_a_reset_beyond_the_end(world, accepted, lag):
    assert world.initialize(start_offset=5) is ErrorCode.NONE
    partition = world.lead()
    [opened] = world.share_partitions.open(GROUP, [partition]).result()
    world.loop.settle()
    world.append(partition)
    assert fetch(opened) == [(0, RECORDS - 1, 1)]

    world.run(opened.acknowledge("m1", [Acknowledgement(0, accepted - 1, [ACCEPT])]))

    summary = world.run(world.client.summarize(GROUP, [PARTITION]))[PARTITION]
    assert RECORDS - summary.start_offset - summary.delivery_complete_count == lag
