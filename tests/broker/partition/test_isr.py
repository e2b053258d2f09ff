"""The in-sync replica rules, as tables."""

from __future__ import annotations

import pytest

from millstream.broker.config import effective_min_isr
from millstream.broker.partition import isr
from millstream.broker.partition.isr import FollowerProgress

LAG_MS = 1000


def at(end_offset: int, *, caught_up_ms: int = 0) -> FollowerProgress:
    return FollowerProgress(end_offset=end_offset, caught_up_ms=caught_up_ms)


@pytest.mark.parametrize(
    ("current", "proposed", "expected"),
    [
        ((1, 2), None, {1, 2}),
        ((1, 2), (1, 2, 3), {1, 2, 3}),  # a replica that joins counts before the controller has agreed
        ((1, 2, 3), (1,), {1, 2, 3}),  # a replica that leaves counts until the controller has agreed
    ],
)
def test_maximal_isr_contains_current_and_proposed_replicas(
    current: tuple[int, ...], proposed: tuple[int, ...] | None, expected: set[int]
) -> None:
    assert isr.maximal_isr(current, proposed) == expected


@pytest.mark.parametrize(
    ("wanted", "replicas", "expected"),
    [(1, 3, 1), (2, 3, 2), (2, 1, 1), (3, 3, 3), (None, 1, 1), (None, 2, 1), (None, 3, 2), (None, 5, 2)],
)
def test_min_isr_depends_on_the_replica_count(wanted: int | None, replicas: int, expected: int) -> None:
    assert effective_min_isr(wanted, replicas) == expected


@pytest.mark.parametrize(
    ("end_offset", "eligible", "expected"),
    [(20, True, True), (19, True, False), (25, True, True), (25, False, False), (-1, True, False)],
)
def test_replica_may_join_when_it_is_alive_and_has_all_committed_records(
    end_offset: int, eligible: bool, expected: bool
) -> None:
    joins = isr.may_join(at(end_offset), high_watermark=20, epoch_start_offset=15, is_eligible=eligible)
    assert joins is expected


def test_replica_may_not_join_when_it_lacks_records_from_before_the_leader_epoch() -> None:
    """KIP-497: the high watermark of a new leader may be outdated, so it is not enough to have reached it."""
    assert not isr.may_join(at(12), high_watermark=10, epoch_start_offset=15, is_eligible=True)


def test_follower_is_caught_up_when_it_fetches_at_the_log_end() -> None:
    follower = at(0)
    follower.fetched(50, 50, 700)
    assert (follower.end_offset, follower.caught_up_ms) == (50, 700)


def test_follower_was_caught_up_at_its_previous_fetch_when_it_has_the_records_of_that_time() -> None:
    """Under load the log grows between two fetches, so a follower that keeps up never reaches its end."""
    follower = at(0)
    follower.fetched(40, 50, 700)
    follower.fetched(50, 90, 800)
    assert follower.caught_up_ms == 700
    follower.fetched(80, 120, 900)
    assert follower.caught_up_ms == 700


def test_idle_follower_is_caught_up_until_the_log_grows() -> None:
    follower = at(50, caught_up_ms=0)
    follower.leader_appended(50, 10_000)
    assert follower.caught_up_ms == 10_000
    follower.leader_appended(51, 20_000)
    assert follower.caught_up_ms == 10_000


@pytest.mark.parametrize(
    ("end_offset", "caught_up_ms", "is_lagging"),
    [
        (100, 0, False),  # idle for hours, but nothing is missing
        (90, 4500, False),
        (90, 4000, False),
        (90, 3999, True),
        (-1, 3999, True),
    ],
)
def test_follower_is_lagging_when_it_was_behind_for_too_long(
    end_offset: int, caught_up_ms: int, is_lagging: bool
) -> None:
    assert at(end_offset, caught_up_ms=caught_up_ms).is_caught_up(100, 5000, LAG_MS) is not is_lagging


@pytest.mark.parametrize(("behind_s", "expected"), [(10, True), (40, False)])
def test_follower_with_a_constant_backlog_lags_only_if_the_backlog_is_old(behind_s, expected):
    follower, results = FollowerProgress(), []

    for second in range(1, 200):  # the leader appends one record each second
        follower.fetched(max(0, second - behind_s), second, 1000 * second)
        results.append(follower.is_caught_up(second, 1000 * second, 30_000))

    assert all(results) is expected
