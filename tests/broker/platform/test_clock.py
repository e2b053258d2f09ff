"""The clock for what expires. Records and offsets that were deleted by mistake cannot be restored."""

from __future__ import annotations

import pytest

from millstream.broker.platform.clock import (
    CHECKED_FOR_MS,
    CONFIRMED_AFTER_MS,
    JUMP_MS_MAX,
    NOTHING_EXPIRES_MS,
    ExpiryClock,
    SystemClock,
    read_uptime_ms,
)

DAY_MS = 24 * 3600 * 1000
NOW_MS = 1_800_000_000_000
# The origin of a right clock.
RIGHT = NOW_MS - 5_000


class Clocks:
    def __init__(self) -> None:
        self.wall_ms, self.uptime_ms = NOW_MS, 5_000

    def now_ms(self) -> int:
        return self.wall_ms

    def now_ns(self) -> int:
        return self.wall_ms * 1_000_000

    def monotonic_ms(self) -> int:
        raise AssertionError("it does not count while the machine sleeps")

    def run(self, duration_ms: int) -> None:
        self.wall_ms += duration_ms
        self.uptime_ms += duration_ms


def test_jump_ahead_counts_only_after_a_day() -> None:
    clocks = Clocks()
    clock = ExpiryClock(clocks, lambda: clocks.uptime_ms)
    clocks.run(DAY_MS)
    assert clock.expiry_ms() == NOW_MS + DAY_MS

    clocks.wall_ms += 30 * DAY_MS
    clocks.run(1000)
    assert clock.expiry_ms() == NOW_MS + DAY_MS + 1000
    assert clock.has_jumped
    clocks.run(CONFIRMED_AFTER_MS - 1)
    assert clock.has_jumped
    clocks.run(CHECKED_FOR_MS)
    assert clock.expiry_ms() == clocks.wall_ms
    assert not clock.has_jumped


def test_corrected_clock_counts_at_once() -> None:
    clocks = Clocks()
    clock = ExpiryClock(clocks, lambda: clocks.uptime_ms)
    clocks.wall_ms += 30 * DAY_MS
    assert clock.has_jumped
    clocks.wall_ms -= 30 * DAY_MS + 500
    assert clock.expiry_ms() == NOW_MS - 500
    assert not clock.has_jumped


def test_small_corrections_count_at_once() -> None:
    clocks = Clocks()
    clock = ExpiryClock(clocks, lambda: clocks.uptime_ms)
    for _ in range(3):
        clocks.wall_ms += JUMP_MS_MAX
        assert clock.expiry_ms() == clocks.wall_ms


def test_a_machine_has_both_clocks() -> None:
    """That of `read_uptime_ms` also counts while the machine sleeps, so that waking up is no jump."""
    before_ms = read_uptime_ms()
    clock = ExpiryClock(SystemClock(), read_uptime_ms)
    assert not clock.has_jumped
    assert before_ms <= read_uptime_ms()


def started(error_ms=0, **options):
    """A node whose clock is wrong by `error_ms` at its start."""
    clocks = Clocks()
    clocks.wall_ms += error_ms
    return clocks, ExpiryClock(clocks, lambda: clocks.uptime_ms, **options)


@pytest.mark.parametrize("error_ms", [3_600_000, -3_600_000, 30 * DAY_MS, -NOW_MS])
@pytest.mark.parametrize("others", [[RIGHT, RIGHT], [RIGHT]])
@pytest.mark.parametrize("is_at_start", [True, False])
def test_clock_that_disagrees_expires_nothing_and_shows_the_time_of_the_others(error_ms, others, is_at_start):
    clocks, clock = started(error_ms * is_at_start, last_write_ms=NOW_MS - 1000, others=None)
    assert clock.expiry_ms() == NOTHING_EXPIRES_MS
    clock.compare_with(others)
    clocks.wall_ms = NOW_MS + error_ms

    assert (clock.now_ms(), clock.expiry_ms()) == (NOW_MS, NOTHING_EXPIRES_MS)
    assert clock.earliest_ms() <= NOW_MS
    clocks.wall_ms = NOW_MS
    assert clock.expiry_ms() == NOW_MS


def test_clocks_that_are_not_set_are_no_majority():
    _, clock = started(others=[0, 0])
    assert (clock.now_ms(), clock.expiry_ms()) == (NOW_MS, NOTHING_EXPIRES_MS)


def test_jump_of_all_clocks_is_not_trusted_at_once():
    clocks, clock = started(others=[RIGHT, RIGHT])
    clocks.wall_ms += 30 * DAY_MS
    clock.compare_with([RIGHT + 30 * DAY_MS] * 2)
    assert clock.expiry_ms() == NOW_MS


@pytest.mark.parametrize("error_ms", [-3_600_000, -30 * DAY_MS, -NOW_MS])
@pytest.mark.parametrize("is_at_start", [True, False])
def test_clock_that_was_behind_counts_at_once_and_its_timestamps_keep_their_age(error_ms, is_at_start):
    clocks, clock = started(error_ms * is_at_start, last_write_ms=NOW_MS - 1000)
    clocks.wall_ms = NOW_MS + error_ms
    written_ms = clock.now_ms()
    clocks.run(5000)
    clocks.wall_ms -= error_ms

    assert clock.expiry_ms() == NOW_MS + 5000
    assert clock.dated(written_ms) == NOW_MS
    assert clock.dated(NOW_MS - DAY_MS) == NOW_MS - DAY_MS
    clocks.wall_ms += 30 * DAY_MS
    assert clock.has_jumped


def test_long_downtime_of_a_single_node_counts_after_a_day():
    clocks, clock = started(30 * DAY_MS, last_write_ms=NOW_MS)
    clocks.run(CONFIRMED_AFTER_MS - 1)
    assert clock.expiry_ms() - clock.dated(NOW_MS - 1000) == 1000 + CONFIRMED_AFTER_MS - 1
    assert clock.dated(clock.now_ms()) == clock.earliest_ms() == clocks.wall_ms
    clocks.run(1)
    assert clock.dated(NOW_MS - 1000) == NOW_MS - 1000


@pytest.mark.parametrize(("downtime_ms", "others"), [(JUMP_MS_MAX, ()), (30 * DAY_MS, [RIGHT + 30 * DAY_MS])])
def test_downtime_counts_at_once_when_it_is_short_or_another_clock_confirms_it(downtime_ms, others):
    _, clock = started(downtime_ms, last_write_ms=NOW_MS, others=others)
    assert clock.expiry_ms() - clock.dated(NOW_MS) == downtime_ms


def test_timestamps_keep_their_age_when_the_majority_was_behind():
    _, clock = started(last_write_ms=NOW_MS, others=[RIGHT - 30 * DAY_MS] * 2)
    written_ms = clock.now_ms()
    clock.compare_with([RIGHT, RIGHT])
    assert clock.dated(written_ms) == clock.expiry_ms() == NOW_MS


def test_timestamps_of_another_node_keep_their_age_when_no_majority_corrected_its_clock():
    _, clock = started(others=[RIGHT - 30 * DAY_MS])
    clock.compare_with([RIGHT])
    assert clock.dated(NOW_MS - 30 * DAY_MS) == clock.expiry_ms() == NOW_MS


def test_what_a_node_wrote_in_1970_ages_from_its_next_start():
    clocks, clock = started()
    clocks.run(5000)
    assert clock.expiry_ms() - clock.dated_by_node(60_000) == 5000
    assert clock.dated(60_000) == 60_000


def test_only_what_nodes_wrote_before_a_restore_counts_from_the_restore():
    clock = ExpiryClock(Clocks(), lambda: 5_000)
    clock.restored_ms = NOW_MS - DAY_MS
    before, after = NOW_MS - 2 * DAY_MS, NOW_MS - 1

    assert [clock.dated_by_node(before), clock.dated_by_node(after)] == [NOW_MS - DAY_MS, after]
    assert clock.dated(before) == before
