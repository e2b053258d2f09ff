"""What a disk can do, learned from the operations that ran. It has no clock, no threads and no I/O.

| limit | estimate | learned from |
|---|---|---|
| latency | `latency_s` | the quickest commit |
| bandwidth | `bytes_per_s` | the window in which all work has moved the most bytes, until busy ones disagree |
| | `byte_s`: what a further byte costs now | the last commits that consisted of large requests |
| requests | `sync_s`: what the sync of a further file costs | the time of commits that their bytes do not explain |

A volume serves a short burst at any speed, so one operation says nothing about its bandwidth, and a window does.
A busy processor delays operations, so only the quicker ones count.

No estimate sustains itself. Small syncs can make every commit slow, so they never raise `byte_s`, and it expires unless
a commit copies again. A high `sync_s` prevents the syncs that would correct it, so it fades while they may help.
"""

from __future__ import annotations

import math
from collections import deque

WINDOW_S = 0.5
REMEMBERED_WINDOWS = 20
# Systems split larger operations into requests of about this size, so their cost depends only on their bytes.
REQUEST_BYTES = 256 * 1024
# Fewer bytes are not worth a request of their own: the file system writes about as much metadata for it.
REQUEST_BYTES_MIN = 24 * 1024
# Producers hardly notice a delay of this length, and the scheduling of threads often causes one.
SHORT_DELAY_S = 0.002
# All but one of so many commits must be slow before the disk counts as the cause.
COMPARED_COMMITS = 4
# After this many commits with small syncs, one must copy its records to measure the cost of that.
SYNCING_COMMITS_MAX = 32
# A commit syncs this many files at once. Each sync waits for the data, and for up to two commits of the file system.
CONCURRENT_SYNCS = 32
SYNC_ROUND_TRIPS = 4
# Records can be written twice up to this share of the bandwidth. The rest of one half is for metadata and bursts.
COPIED_SHARE_MAX = 0.4
# A window shows the disk's limit if commits ran for this share of it, and it has this share of the second best rate.
BUSY_SHARE_MIN = 0.75


class DiskEstimate:
    """One thread reports the commits, and one at a time the steps and syncs. Any thread may read."""

    def __init__(self) -> None:
        # Both are 0 until they are measured. The disk may have more bandwidth than it has shown.
        self.latency_s = self.bytes_per_s = 0.0
        self.sync_s = 0.0
        # The syncs in the commit that has last measured `sync_s`. 0 if that was more than a window ago.
        self.measured_syncs = 0
        self._measured_at_s = -math.inf
        self._rates: deque[float] = deque(maxlen=REMEMBERED_WINDOWS)
        self._latencies_s: deque[float] = deque(maxlen=REMEMBERED_WINDOWS)
        self._byte_costs_s = deque([0.0] * COMPARED_COMMITS, maxlen=COMPARED_COMMITS)
        self.record_bytes_per_s = 0.0
        self._syncing_commits = 0
        self._running_steps = 0
        # Two counters of `transferred`, and their values when the last commit began.
        self._other_bytes = self._sync_count = 0
        self._before_commit = (0, 0)
        self._begin_window(-math.inf)

    @property
    def byte_s(self) -> float:
        """0 while commits do not wait for the disk's bandwidth."""
        cost_s = sorted(self._byte_costs_s.copy())[1]
        return min(cost_s, 1 / self.bytes_per_s) if self.bytes_per_s else cost_s

    @property
    def lacks_bandwidth(self) -> bool:
        """Whether the records arrive too fast to be written twice. False if that must be measured again."""
        rate = max(self.record_bytes_per_s, self._record_bytes / WINDOW_S)
        is_current = self._syncing_commits < SYNCING_COMMITS_MAX
        return is_current and rate > COPIED_SHARE_MAX * self.bytes_per_s and self.byte_s > 0

    @property
    def concurrency(self) -> int:
        """So many threads hide the latency: one of their requests ends after each short delay."""
        return max(int(self.latency_s / SHORT_DELAY_S), 1)

    def round_trips_s(self, sync_count: int) -> float:
        """How long a commit waits for so many syncs if only the latency limits them."""
        return math.ceil(sync_count / CONCURRENT_SYNCS) * SYNC_ROUND_TRIPS * self.latency_s

    def step_began(self) -> None:
        self._running_steps += 1

    def step_ended(self, size_bytes: int) -> None:
        self._running_steps -= 1
        self.transferred(size_bytes)

    def transferred(self, size_bytes: int, sync_count: int = 0) -> None:
        """A step or the sync of a segment has ended."""
        self._other_bytes += size_bytes
        self._sync_count += sync_count

    def commit_began(self) -> None:
        self._before_commit = self._other_bytes, self._sync_count

    def commit_ended(self, record_bytes: int, frame_bytes: int, is_plain: bool, took_s: float, now_s: float) -> None:
        """A commit `is_plain` if it has only written one frame. Any other one has run alone. Hot path."""
        self._record_bytes += record_bytes
        self._frame_bytes += frame_bytes
        self._committing_s += took_s
        other_bytes = self._other_bytes - self._before_commit[0]
        if frame_bytes:
            # A wait behind steps must not raise the latency, because that would allow more and larger steps.
            had_disk_alone = not other_bytes and not self._running_steps
            if took_s < self.latency_s or not self.latency_s:
                self.latency_s = self._quickest_s = took_s
            elif took_s < self._quickest_s and is_plain and frame_bytes <= REQUEST_BYTES and had_disk_alone:
                self._quickest_s = took_s
        if is_plain or not (sync_count := self._sync_count - self._before_commit[1]):
            self._measure_bytes(frame_bytes, took_s - self.latency_s)
        elif record_bytes >= sync_count * REQUEST_BYTES:
            self._measure_bytes(record_bytes, took_s - self.round_trips_s(sync_count))
        elif self.bytes_per_s:
            self._measure_syncs(sync_count, frame_bytes + other_bytes, took_s, now_s)
        if now_s >= self._window_began_s + WINDOW_S:
            self._end_window(now_s)

    def _measure_bytes(self, size_bytes: int, waited_s: float) -> None:
        if size_bytes:
            self._byte_costs_s.append((waited_s - SHORT_DELAY_S) / size_bytes if waited_s > SHORT_DELAY_S else 0.0)
            self._syncing_commits = 0

    def _measure_syncs(self, count: int, size_bytes: int, took_s: float, now_s: float) -> None:
        unexplained_s = max(took_s - size_bytes / self.bytes_per_s - self.round_trips_s(count), 0)
        # A backlog needs requests, too. If a few syncs got the blame for them, commits would copy, and it would grow.
        sync_s = unexplained_s / max(count, size_bytes / REQUEST_BYTES)
        self.sync_s += (sync_s - self.sync_s) / (COMPARED_COMMITS if self.measured_syncs else 1)
        self.measured_syncs, self._measured_at_s = count, now_s
        self._syncing_commits += 1

    def _end_window(self, now_s: float) -> None:
        length_s = now_s - self._window_began_s
        self._rates.append((self._frame_bytes + self._other_bytes - self._bytes_before_window) / length_s)
        if self._committing_s > BUSY_SHARE_MIN * length_s and len(self._rates) > COMPARED_COMMITS:
            self._forget_best_window()
        self.bytes_per_s = max(self._rates)
        self.record_bytes_per_s = self._record_bytes / length_s
        if self._quickest_s < math.inf:
            self._latencies_s.append(self._quickest_s)
            self.latency_s = min(self._latencies_s)
        if self._measured_at_s <= self._window_began_s:
            self.measured_syncs = 0
            if 2 * self.record_bytes_per_s > self.bytes_per_s:
                self.sync_s -= self.sync_s / COMPARED_COMMITS
        self._begin_window(now_s)

    def _forget_best_window(self) -> None:
        """It may have had a burst, or steps whose bytes the system had already written. A stall proves nothing."""
        *_, second, best = sorted(self._rates)
        if BUSY_SHARE_MIN * second < self._rates[-1] < best:
            self._rates.remove(best)

    def _begin_window(self, now_s: float) -> None:
        self._window_began_s = now_s
        self._bytes_before_window = self._other_bytes
        self._frame_bytes = self._record_bytes = 0
        self._committing_s = 0.0
        self._quickest_s = math.inf
