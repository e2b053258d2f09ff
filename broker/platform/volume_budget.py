"""Decides how much background work may be at the disk. It has no clock, no threads and no I/O.

A disk serves its requests in order, so a commit waits for all bytes that were handed to it before. Commits are never
held back. All other work comes in steps, and each class of work may have only a few bytes in running steps. So:

- A commit waits behind a few steps, however much work there is. It then takes all records that arrived meanwhile.
- No class waits for another one, so none starves, and together they get all that the commits leave.

| the disk | bytes in a step | threads of a checkpoint |
|---|---|---|
| had no commit for `SHARED_S` | `STEP_BYTES_MAX` | `SYNC_THREADS_MAX` |
| is shared with commits | doubled after a quick step, halved after a slow one | one, and more as the journal grows |
"""

from __future__ import annotations

import math
from enum import Enum

STEP_BYTES_MIN = 256 * 1024
SHARED_STEP_BYTES_MAX = 2 * 1024 * 1024
STEP_BYTES_MAX = 8 * 1024 * 1024
# A step is quick at this rate. It is slow if it takes this much longer, which a busy processor seldom causes.
QUICK_BYTES_PER_S = 400_000_000
SLOW_STEP_EXTRA_S = 0.003
SHARED_S = 1.0
# Logs that grow slowly are written back in smaller steps. With many of them, the system would otherwise find hundreds
# of megabytes after its own delay, and write them all at once.
SMALL_STEP_BYTES_MIN = 32 * 1024
SLOW_LOG_STEPS = 128
# File systems combine concurrent syncs, but further threads take requests to the disk and the GIL from commits.
SYNC_THREADS_MAX = 8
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


# How many whole steps of a class may run at once, if more than one. These classes have several threads.
_RUNNING_STEPS_MAX = {Work.READ: 2, Work.CHECKPOINT: 2, Work.MIRROR: 2, Work.CATCH_UP: 2}


class VolumeBudget:
    """Every `step_began` is followed by a `step_ended` with the same class and size."""

    def __init__(self) -> None:
        self._shared_until_s = -math.inf
        self._shared_step_bytes = STEP_BYTES_MIN
        self._running_bytes = dict.fromkeys(Work, 0)

    def commit_began(self) -> None:
        self._shared_until_s = math.inf

    def commit_ended(self, now_s: float) -> None:
        self._shared_until_s = now_s + SHARED_S

    def step_bytes(self, now_s: float) -> int:
        return self._shared_step_bytes if now_s < self._shared_until_s else STEP_BYTES_MAX

    @property
    def is_fast(self) -> bool:
        return self._shared_step_bytes > STEP_BYTES_MIN

    def write_back_bytes_min(self, committed_bytes: int) -> int:
        """The bytes that a log needs for a step, if commits of all logs have written this much since its last one.

        Larger steps take less processor time."""
        step_bytes = self._shared_step_bytes
        return step_bytes if committed_bytes < SLOW_LOG_STEPS * step_bytes else SMALL_STEP_BYTES_MIN

    def sync_threads(self, committed_bytes: int, now_s: float) -> int:
        """How many threads a checkpoint may use, if commits have written this much since it began."""
        if now_s >= self._shared_until_s:
            return SYNC_THREADS_MAX
        return min(1 + committed_bytes // COMMITTED_BYTES_PER_SYNC_THREAD, SYNC_THREADS_MAX)

    def may_begin(self, work: Work, size_bytes: int, now_s: float) -> bool:
        running_bytes = self._running_bytes[work]
        bytes_max = _RUNNING_STEPS_MAX.get(work, 1) * self.step_bytes(now_s)
        return not running_bytes or running_bytes + size_bytes <= bytes_max

    def step_began(self, work: Work, size_bytes: int) -> None:
        self._running_bytes[work] += size_bytes

    def step_ended(self, work: Work, size_bytes: int, took_s: float) -> None:
        self._running_bytes[work] -= size_bytes
        step_bytes, extra_s = self._shared_step_bytes, took_s - size_bytes / QUICK_BYTES_PER_S
        if extra_s < 0 and size_bytes >= step_bytes:
            self._shared_step_bytes = min(2 * step_bytes, SHARED_STEP_BYTES_MAX)
        elif extra_s > SLOW_STEP_EXTRA_S and STEP_BYTES_MIN <= size_bytes <= step_bytes:
            self._shared_step_bytes = max(step_bytes // 2, STEP_BYTES_MIN)
