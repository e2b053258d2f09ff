"""Decides how much background work may be at the disk. It has no clock, no threads and no I/O.

A disk serves its requests in order, so a commit waits for all bytes that were handed to it before. Commits are never
held back. All other work comes in steps, and each class of work may have only a few bytes in running steps. So:

- A commit waits behind a few steps, however much work there is. It then takes all records that arrived meanwhile.
- No class waits for another one, so none starves, and together they get all that the commits leave.

| the disk | bytes in a step | threads of a checkpoint |
|---|---|---|
| has had no commit for two windows | `STEP_BYTES_MAX` | `SYNC_THREADS_MAX`, or more with latency |
| is shared with commits | what it moves in its latency and a short delay | more with latency and a growing journal |

A step that ends sooner than planned raises the estimated bandwidth. So steps grow until they fill the disk. A short
latency alone makes no step larger, because it says nothing about the bandwidth.
"""

from __future__ import annotations

import math
from enum import Enum

from millstream.broker.platform.disk_estimate import (
    REQUEST_BYTES,
    REQUEST_BYTES_MIN,
    SHORT_DELAY_S,
    WINDOW_S,
    DiskEstimate,
)

STEP_BYTES_MAX = 2 * 1024 * 1024
# Logs that grow slowly are written back in smaller steps. With many of them, the system would otherwise find hundreds
# of megabytes after its own delay, and write them all at once. On a distant disk they wait longer, because a small
# step takes as long there as a large one.
SLOW_LOG_STEPS = 128
# The least time between two small steps of a log. More of them would take the processor from a busy node's producers.
SLOW_LOG_S_MIN = 3.0
# File systems combine concurrent syncs, but further threads take requests to the disk and the GIL from commits.
SYNC_THREADS_MAX = 8
# On a distant disk, they mostly wait. Each can need one of the `OTHER_DESCRIPTORS`.
DISTANT_SYNC_THREADS_MAX = 16
COMMITTED_BYTES_PER_SYNC_THREAD = 64 * 1024 * 1024


class Work(Enum):
    """The classes of work for the disk. The values are labels of metrics."""

    COMMIT = "commit"
    WRITE_BACK = "write_back"
    CHECKPOINT = "checkpoint"
    SPARE = "spare"
    COMPACTION = "compaction"
    CHECK = "check"
    MIRROR = "mirror"
    CATCH_UP = "catch_up"
    UPLOAD = "upload"
    READ = "read"


class VolumeBudget:
    """Every `step_began` is followed by a `step_ended` with the same class and size."""

    def __init__(self, disk: DiskEstimate) -> None:
        self._disk = disk
        self._shared_until_s = -math.inf
        self._write_back_bytes = REQUEST_BYTES
        self._slow_log_bytes = SLOW_LOG_STEPS * REQUEST_BYTES
        self._running_bytes = dict.fromkeys(Work, 0)

    def commit_began(self) -> None:
        self._shared_until_s = math.inf

    def commit_ended(self, now_s: float) -> None:
        self._shared_until_s = now_s + 2 * WINDOW_S

    def step_bytes(self, now_s: float) -> int:
        if now_s >= self._shared_until_s:
            return STEP_BYTES_MAX
        return self._bytes_within(self._disk.latency_s + SHORT_DELAY_S)

    def _bytes_within(self, time_s: float) -> int:
        return min((1 + int(self._disk.bytes_per_s * time_s / REQUEST_BYTES)) * REQUEST_BYTES, STEP_BYTES_MAX)

    def write_back_bytes_min(self, committed_bytes: int) -> int:
        """The bytes that a log needs for a step, if commits of all logs have written this much since its last one.

        Larger steps take less processor time."""
        return self._write_back_bytes if committed_bytes < self._slow_log_bytes else REQUEST_BYTES_MIN

    def write_back_threads(self) -> int:
        """One beside readers: Linux then lets few writes run at once, and commits would wait behind all the others."""
        return 1 if self._running_bytes[Work.READ] else min(self._disk.concurrency, SYNC_THREADS_MAX)

    def sync_threads(self, committed_bytes: int, now_s: float) -> int:
        """How many threads a checkpoint may use, if commits have written this much since it began."""
        if now_s >= self._shared_until_s:
            return SYNC_THREADS_MAX
        return min(self.write_back_threads() + committed_bytes // COMMITTED_BYTES_PER_SYNC_THREAD, SYNC_THREADS_MAX)

    def sync_threads_min(self) -> int:
        """So many threads hide the round trips of a checkpoint's syncs, however few logs it has.

        Until a checkpoint ends, commits extend the journal's files, and each of them waits for those round trips."""
        if self._running_bytes[Work.READ]:
            return 1
        return min(max(int(self._disk.round_trips_s(1) / SHORT_DELAY_S), 1), DISTANT_SYNC_THREADS_MAX)

    def may_begin(self, work: Work, size_bytes: int, now_s: float) -> bool:
        """A class may have two whole steps: the disk works on one while the other one is on its way."""
        running_bytes = self._running_bytes[work]
        if not running_bytes or now_s >= self._shared_until_s:
            return True
        return running_bytes + size_bytes <= 2 * self.step_bytes(now_s)

    def step_began(self, work: Work, size_bytes: int) -> None:
        self._running_bytes[work] += size_bytes
        self._disk.step_began()

    def step_ended(self, work: Work, size_bytes: int) -> None:
        self._running_bytes[work] -= size_bytes
        self._disk.step_ended(size_bytes)
        # Computed here, so that no append has to. It is less than a step, because a commit may have to write it.
        self._write_back_bytes = self._bytes_within(SHORT_DELAY_S / 2)
        step_bytes = min(self._write_back_bytes * self._disk.concurrency, STEP_BYTES_MAX)
        self._slow_log_bytes = max(SLOW_LOG_STEPS * step_bytes, int(SLOW_LOG_S_MIN * self._disk.record_bytes_per_s))
