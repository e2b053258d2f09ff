"""The clock that components get as an argument: wall time for timestamps, monotonic time for waits.

Expired data is deleted for good, on all replicas. So a node does not rely on the wall clock of its machine alone.
`ExpiryClock` compares it with the clocks of the other nodes, and with what it showed before:

| the machine's clock | `now_ms`, which is stored | `expiry_ms`, which deletes |
|---|---|---|
| agrees with most clocks, or is the only one | its time | its time |
| the same, but it jumped ahead by more than a day | its time | for one day, the time without the jump |
| disagrees with most clocks | their time | nothing expires |
| disagrees, and there is no majority | the time that is nearest to this node's past | nothing expires |
| was not compared yet | its time | nothing expires |

Clocks are compared by their *origin*: wall time minus this machine's uptime. It only changes when a clock is set, so a
jump of this machine's clock shows at once, without a new reading of the others.

Clocks agree if they differ by at most a minute. Nodes with the same `broker.machine` count as one clock. A clock that
shows a time before 2020 was never set, and is ignored. The only controller of a cluster trusts its own clock when no
other node answers. TLS, Kerberos and OAuth always use the machine's clock.

A node without other clocks cannot tell a long downtime from a start with a clock that is ahead. So for one day, a
downtime of more than a day does not count towards the age of stored data.

Only a partition's leader applies `retention.ms`, so a follower's wrong clock makes no record expire.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Sequence
from enum import Enum, auto
from typing import Protocol


class Clock(Protocol):
    def now_ms(self) -> int:
        """Wall time, milliseconds since the epoch."""
        ...

    def monotonic_ms(self) -> int:
        """Milliseconds since an arbitrary start. Never goes backwards."""
        ...


class MachineClock(Clock, Protocol):
    """The clocks of the operating system."""

    def now_ns(self) -> int: ...


# Two clocks agree if they differ by no more than this.
DIFFERENCE_MS_MAX = 60_000
# A clock that shows a time before 2020 was never set. Devices without a battery start in 1970 or 2000.
SET_SINCE_MS = 1_577_836_800_000
# A jump up to this size is trusted at once, unless other clocks disagree. A virtual machine that was paused, or a wrong
# time zone, is no reason to wait.
JUMP_MS_MAX = 24 * 3600 * 1000
# A larger jump is trusted after this time, which is long enough for a person to notice the mistake.
CONFIRMED_AFTER_MS = 24 * 3600 * 1000
# The value of `expiry_ms` while nothing may expire.
NOTHING_EXPIRES_MS = 0
# The clocks are compared again when the wall clock has advanced by this much, or has gone back.
CHECKED_FOR_MS = 1000
CORRECTIONS_KEPT_MAX = 8
# A correction also applies to timestamps this far outside of its range. Earlier starts with the same wrong clock may
# have waited longer for the time.
CORRECTION_MARGIN_MS = 3600 * 1000

# Converts a timestamp to the time from which its age counts, see `ExpiryClock.dated`.
Dated = Callable[[int], int]


def as_written(timestamp: int) -> int:
    """The `Dated` of a clock that was never behind."""
    return timestamp


class Agreement(Enum):
    """How one clock relates to the majority of all clocks."""

    AGREES = auto()
    AHEAD = auto()
    BEHIND = auto()
    NO_MAJORITY = auto()
    NOT_SET = auto()


class ExpiryClock:
    """The clock of a node: a `Clock` that also knows what has expired. Any thread may read it.

    `uptime_ms` also counts while the machine sleeps. `last_write_ms` is when the node last wrote to its disk before
    this start, or 0. For `others`, see `compare_with`."""

    def __init__(
        self,
        clock: MachineClock,
        uptime_ms: Callable[[], int],
        *,
        last_write_ms: int = 0,
        others: Sequence[int] | None = (),
    ) -> None:
        # Hot path: bind the methods of `clock` directly, which saves a call through a wrapper.
        self._wall_ns = clock.now_ns
        self.monotonic_ms = clock.monotonic_ms
        self.uptime_ms = uptime_ms
        # What the machine's clock shows, right or wrong.
        self.machine_ms = clock.now_ms
        # When the cluster was last restored, see `dated_by_node`.
        self.restored_ms = 0
        self._lock = threading.Lock()
        self._others = others
        self._last_write_ms = last_write_ms
        wall_ms, started_ms = clock.now_ms(), uptime_ms()
        # The origin of the machine's clock.
        self._own = wall_ms - started_ms
        # Files and local clients get their timestamps from the machine, and the records of nodes from `now_ms`.
        self._of_machine, self._of_nodes = _Corrections(self._own, started_ms), _Corrections(self._own, started_ms)
        # The origin that was last trusted.
        self._trusted = (last_write_ms or wall_ms) - started_ms
        # The origin from which jumps are measured. None while the node has not known the time since its start.
        self._settled: int | None = None
        # The uptime since which the time is ahead of `_settled`, or behind it. None if it is not.
        self._jumped_at_ms: int | None = None
        self._behind_at_ms: int | None = None
        self._started_ms = started_ms
        # The results of `_check`. They hold while the machine's clock is within these two times.
        self._checked_ms = self._checked_until_ms = 0
        self._offset_ms = self._doubt_ms = 0
        self._may_expire = False
        self._check()

    def now_ms(self) -> int:
        """Wall time for timestamps. Hot path."""
        wall_ms = self._wall_ns() // 1_000_000
        if self._checked_ms <= wall_ms < self._checked_until_ms:
            return wall_ms + self._offset_ms if self._offset_ms else wall_ms
        return self._check()

    def earliest_ms(self) -> int:
        """The earliest wall time that may be right, for what must not happen early. Usually equal to `now_ms`."""
        return self.now_ms() - self._doubt_ms

    def expiry_ms(self) -> int:
        """Wall time for deciding what has expired, or NOTHING_EXPIRES_MS. Store only `now_ms`."""
        earliest_ms = self.earliest_ms()
        return earliest_ms if self._may_expire else NOTHING_EXPIRES_MS

    @property
    def has_jumped(self) -> bool:
        """Whether the time has jumped ahead, and is not trusted yet."""
        self.now_ms()
        return self._jumped_at_ms is not None

    @property
    def may_be_later(self) -> bool:
        """Whether there is a sign that `earliest_ms` is behind the right time.

        The signs: the clock was set back, it jumped ahead by more than a day, or no time has a majority."""
        self.now_ms()
        return self._doubt_ms > 0 or self._behind_at_ms is not None

    def dated(self, timestamp: int) -> int:
        """The time from which the age of a record counts. Compare it with an `expiry_ms` that was read first.

        It is later than `timestamp` if a node's clock showed that time while it was behind. Otherwise, the
        correction of the clock would expire what was just written. It is also later after a doubtful downtime."""
        timestamp = max(self._of_machine.dated(timestamp), self._of_nodes.dated(timestamp))
        started_at_ms = self._trusted + self._started_ms
        downtime_ms = started_at_ms - self._last_write_ms
        if downtime_ms <= JUMP_MS_MAX or not SET_SINCE_MS <= timestamp < started_at_ms or self._others:
            return timestamp
        is_doubtful = self._last_write_ms >= SET_SINCE_MS and self.uptime_ms() - self._started_ms < CONFIRMED_AFTER_MS
        return min(timestamp + downtime_ms, started_at_ms) if is_doubtful else timestamp

    def dated_by_node(self, timestamp: int) -> int:
        """`dated` for a timestamp that a node has written. That of a clock which was not set counts from this start.

        One from a backup counts from the restore, because no client could use the data while the backup aged."""
        timestamp = self.dated(timestamp)
        if 0 <= timestamp < SET_SINCE_MS <= self._checked_ms:
            return self._trusted + self._started_ms
        return max(timestamp, self.restored_ms)

    def compare_with(self, others: Sequence[int] | None) -> None:
        """Set the origins of the other machines' clocks. None means that other nodes exist, but have not answered."""
        self._others = others
        self._check()

    def agreement(self, origin: int | None = None) -> Agreement:
        """How the clock with this origin, or else that of this machine, relates to the majority."""
        self._check()
        origin, uptime_ms = self._own if origin is None else origin, self.uptime_ms()
        votes = self._votes(uptime_ms)
        majority = _majority(votes)
        if origin + uptime_ms < SET_SINCE_MS:
            return Agreement.NOT_SET
        if majority is None:
            return Agreement.NO_MAJORITY
        if 2 * _agreeing(origin, votes) > len(votes):
            return Agreement.AGREES
        return Agreement.AHEAD if origin > majority else Agreement.BEHIND

    def _check(self) -> int:
        """Compare the clocks. Returns `now_ms`."""
        with self._lock:
            wall_ms, uptime_ms = self.machine_ms(), self.uptime_ms()
            self._own = wall_ms - uptime_ms
            own, others, votes = self._own, self._others, self._votes(uptime_ms)
            origin = None if others is None else _majority(votes)
            self._may_expire = origin == own and (not others or _agreeing(own, others) > 0)
            if origin is None:
                nearest = min(votes, key=lambda vote: abs(vote - self._trusted))
                origin = own if _agreeing(own, [nearest]) else nearest
                self._doubt_ms = origin - min(votes)
                # Another node may write timestamps by the earliest clock.
                self._of_nodes.follow(min(votes), uptime_ms, is_behind=True)
            else:
                self._follow_majority(origin, uptime_ms)
                self._doubt_ms = origin - self._trusted
                self._of_nodes.follow(origin, uptime_ms, is_behind=self._behind_at_ms is not None)
            self._offset_ms = origin - own
            self._of_machine.follow(own, uptime_ms, is_behind=own < origin)
            self._checked_ms, self._checked_until_ms = wall_ms, wall_ms + CHECKED_FOR_MS
            return origin + uptime_ms

    def _votes(self, uptime_ms: int) -> list[int]:
        """The origins of the clocks that were set, or of all if none was. That of this machine comes first."""
        origins = [self._own, *(self._others or ())]
        return [origin for origin in origins if origin + uptime_ms >= SET_SINCE_MS] or origins

    def _follow_majority(self, origin: int, uptime_ms: int) -> None:
        """Trust `origin`, unless it has just jumped far ahead. A clock that was behind may return at once."""
        now_ms = origin + uptime_ms
        expected_ms = self._last_write_ms if self._settled is None else self._settled + uptime_ms
        if self._settled is not None and now_ms - expected_ms > JUMP_MS_MAX:
            if self._jumped_at_ms is None:
                self._jumped_at_ms = uptime_ms
            if uptime_ms - self._jumped_at_ms < CONFIRMED_AFTER_MS:
                return
        self._trusted, self._jumped_at_ms = origin, None
        if now_ms < max(expected_ms - DIFFERENCE_MS_MAX, SET_SINCE_MS):
            if self._behind_at_ms is None:
                self._behind_at_ms = uptime_ms
            if now_ms < SET_SINCE_MS or uptime_ms - self._behind_at_ms < CONFIRMED_AFTER_MS:
                return
        self._settled, self._behind_at_ms = origin, None


class _Corrections:
    """The times that one clock showed while it was behind, and by how much they were wrong."""

    def __init__(self, origin: int, uptime_ms: int) -> None:
        self._origin = origin
        # What the clock showed directly after it was last set.
        self._first_ms = origin + uptime_ms
        self._is_behind = False
        # The first and the last wrong time, and the step that corrected them. Oldest first.
        self._ranges: tuple[tuple[int, int, int], ...] = ()

    def follow(self, origin: int, uptime_ms: int, *, is_behind: bool) -> None:
        step_ms = origin - self._origin
        if step_ms > DIFFERENCE_MS_MAX and self._is_behind:
            self._ranges = (*self._ranges, (self._first_ms, self._origin + uptime_ms, step_ms))[-CORRECTIONS_KEPT_MAX:]
        if abs(step_ms) > DIFFERENCE_MS_MAX:
            self._first_ms = origin + uptime_ms
        self._origin, self._is_behind = origin, is_behind

    def dated(self, timestamp: int) -> int:
        for first_ms, last_ms, step_ms in self._ranges:
            # The margin must not reach right times, which a small step leaves close by.
            margin_ms = CORRECTION_MARGIN_MS if step_ms > JUMP_MS_MAX else 0
            if first_ms - margin_ms - DIFFERENCE_MS_MAX <= timestamp <= last_ms + margin_ms:
                timestamp = min(timestamp, last_ms) + step_ms
        return timestamp


def _majority(origins: Sequence[int]) -> int | None:
    """The first origin that agrees with more than half of them."""
    return next((origin for origin in origins if 2 * _agreeing(origin, origins) > len(origins)), None)


def _agreeing(origin: int, origins: Sequence[int]) -> int:
    return sum(abs(origin - other) <= DIFFERENCE_MS_MAX for other in origins)


def read_uptime_ms() -> int:
    """Milliseconds since an arbitrary start, including the time that the machine slept. Never goes backwards."""
    # Linux counts sleep only in CLOCK_BOOTTIME, and macOS in CLOCK_MONOTONIC.
    return time.clock_gettime_ns(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)) // 1_000_000


class SystemClock:
    now_ns = staticmethod(time.time_ns)

    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    def monotonic_ms(self) -> int:
        return time.monotonic_ns() // 1_000_000
