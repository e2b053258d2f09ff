"""Expiry of committed offsets and of empty groups (KIP-211)."""

from __future__ import annotations

from typing import Any

from support.groups import START_MS, subscription

from millstream.protocol.errors import ErrorCode

MINUTE_MS = 60_000
# One minute of retention, checked every second.
SETTINGS = {"offsets_retention_minutes": 1, "offsets_retention_check_interval_ms": 1000}


def test_group_is_deleted_when_it_is_empty_and_its_offsets_expired(make_world: Any) -> None:
    world = make_world(**SETTINGS)
    (only,) = world.stable_group()
    only.commit(5)
    world.leave(only.member_id)
    world.advance(MINUTE_MS - 1)
    assert world.committed() == {("orders", 0): 5}
    world.advance(1001)
    assert world.state() == "Dead"
    assert world.fresh_shard().groups == {}


def test_retention_starts_when_the_last_member_leaves(make_world: Any) -> None:
    world = make_world(**SETTINGS)
    (only,) = world.stable_group(1, session_ms=200_000)
    only.commit(5)
    world.advance(2 * MINUTE_MS)
    assert world.committed() == {("orders", 0): 5}
    world.leave(only.member_id)
    world.advance(MINUTE_MS - 2000)
    assert world.committed() == {("orders", 0): 5}


def test_offsets_expire_by_their_real_age_after_the_clock_was_corrected(make_world: Any) -> None:
    """A machine without a battery clock starts in the past."""
    world = make_world(**SETTINGS)
    world.clock.jump(-100 * MINUTE_MS)
    world.commit(5)
    world.advance(MINUTE_MS // 2)
    world.commit(6, partitions=[1])
    world.clock.jump(100 * MINUTE_MS)
    world.advance(2000)
    assert world.committed() == {("orders", 0): 5, ("orders", 1): 6}
    world.advance(MINUTE_MS // 2)
    assert world.committed() == {("orders", 1): 6}


def test_start_of_retention_survives_a_reload(make_world: Any) -> None:
    world = make_world(**SETTINGS)
    (only,) = world.stable_group(1, session_ms=200_000)
    only.commit(5)
    world.advance(2 * MINUTE_MS)
    world.leave(only.member_id)
    world.advance(MINUTE_MS - 2000)
    world.reload()
    world.advance(1000)
    assert world.committed() == {("orders", 0): 5}
    world.advance(2000)
    assert world.committed() == {}


def test_retention_starts_with_each_commit_in_a_group_without_members(make_world: Any) -> None:
    world = make_world(**SETTINGS)
    world.commit(5)
    world.advance(30_000)
    world.commit(6, partitions=[1])
    world.advance(31_000)
    assert world.committed() == {("orders", 1): 6}
    world.advance(30_000)
    assert world.state() == "Dead"


def test_offsets_of_subscribed_topics_do_not_expire(make_world: Any) -> None:
    world = make_world(**SETTINGS)
    (only,) = world.stable_group(1, session_ms=600_000, protocols={"range": subscription("orders")})
    only.commit(5)
    only.commit(6, topic="unsubscribed")
    world.advance(2 * MINUTE_MS)
    assert world.committed() == {("orders", 0): 5}


def test_offsets_do_not_expire_while_a_group_of_another_protocol_type_has_members(make_world: Any) -> None:
    world = make_world(**SETTINGS)
    (only,) = world.stable_group(1, session_ms=600_000, protocol_type="connect")
    only.commit(5)
    world.advance(2 * MINUTE_MS)
    assert world.committed() == {("orders", 0): 5}


def test_retention_time_of_the_commit_request_is_used(make_world: Any) -> None:
    """OffsetCommit v2–v4 has a retention time. As in Kafka, the record is then written in version 1."""
    world = make_world(**SETTINGS)
    world.commit(5, retention_ms=5_000, version=2)
    world.commit(6, partitions=[1], retention_ms=3 * MINUTE_MS, version=2)
    world.advance(6_000)
    assert world.committed() == {("orders", 1): 6}
    world.reload()
    world.advance(MINUTE_MS)
    assert world.committed() == {("orders", 1): 6}


def test_commit_timestamp_of_a_v1_request_is_used(make_world: Any) -> None:
    world = make_world(**SETTINGS)
    world.commit(5, commit_timestamp=START_MS - MINUTE_MS, version=1)
    world.advance(1000)
    assert world.committed() == {}


def test_empty_group_without_offsets_is_deleted_at_the_next_check(make_world: Any) -> None:
    world = make_world(**SETTINGS)
    (only,) = world.stable_group()
    world.leave(only.member_id)
    world.advance(1000)
    assert world.state() == "Dead"


def test_expiry_is_repeated_when_the_append_fails(make_world: Any) -> None:
    world = make_world(**SETTINGS)
    world.commit(5)
    world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    world.advance(2 * MINUTE_MS)
    assert world.committed() == {("orders", 0): 5}
    world.partition.refuse_with = None
    world.advance(1000)
    assert world.committed() == {}


def test_many_tombstones_are_written_in_several_batches(make_world: Any) -> None:
    world = make_world(**SETTINGS)
    for group in range(4):
        world.commit(5, group=f"{group}" * 200, partitions=range(1000))
    before = len(world.partition.log.batches)
    world.advance(MINUTE_MS + 1000)
    assert world.shard.groups == {}
    batches = [batch for _, batch in world.partition.log.batches[before:]]
    assert len(batches) > 1
    assert max(map(len, batches)) < 1_000_000
