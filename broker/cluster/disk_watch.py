"""Measures this broker's disk, so that the controller can compare it with the others (`controller/sick_disks.py`).

Commits differ in size, and an idle broker has none. So brokers compare the same work, a probe: one small durable write.
A broker probes only after it had to wait for its disk, or while the controller asks for it. A healthy cluster writes
nothing for this.

Waits are counted in checks, not read from the clock. A pause of this process is thus not taken for a disk that hangs.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass

from millstream.broker.platform.data_directory import PROBE_FILE
from millstream.wal import Filesystem

CHECK_MS = 250
# A disk that answers faster is never sick, however fast the others are.
SLOW_MS = 200
# A disk is slow if all probes were, for a session timeout, and if there were at least this many.
SLOW_PROBES_MIN = 4
# `DiskReport.worst_ms` covers this many checks.
RECENT_CHECKS = 4
# A commit or a write of metadata may be large. It hangs after this many session timeouts, and a probe after one.
WORK_TIMEOUTS = 2
# A probe of a slow disk hangs when it takes twice as long as the last one, or this many session timeouts.
PROBE_TIMEOUTS_MAX = 5
_PROBE_BYTES = bytes(512)


@dataclass(frozen=True, slots=True)
class DiskReport:
    """What a broker has seen of its disk. The default means that it had no reason to probe."""

    # The longest recent wait, finished or not.
    worst_ms: int = 0
    # Whether the broker has probed for long enough, so that a low `worst_ms` proves a fast disk.
    is_measured: bool = False
    # For how long the disk has been hanging, or the least that a slow disk takes. 0 for any other disk.
    delay_ms: int = 0
    hangs: bool = False

    @property
    def symptom(self) -> str:
        return f"has not answered for {self.delay_ms} ms" if self.hangs else f"takes {self.delay_ms} ms for a sync"


class DiskWatch:
    """Keeps `report` up to date. Its owner calls `check` every CHECK_MS."""

    def __init__(
        self, filesystem: Filesystem, directory: str, *, monotonic_ms: Callable[[], int], session_timeout_ms: int
    ) -> None:
        self._filesystem = filesystem
        self._path = f"{directory}/{PROBE_FILE}"
        self._monotonic_ms = monotonic_ms
        self._timeout_ms = session_timeout_ms
        # Not the shared threads: a disk that hangs may block all of them.
        self._worker = ThreadPoolExecutor(max_workers=1, thread_name_prefix="disk-probe")
        self._probe: asyncio.Future[int] | None = None
        self._probe_waits_ms = self._work_waits_ms = self._took_ms = 0
        self._checked_ms = 0
        self._recent_ms: deque[int] = deque(maxlen=RECENT_CHECKS)
        # The last probes and the time of all, since one was fast.
        self._slow_ms: deque[int] = deque(maxlen=SLOW_PROBES_MIN)
        self._slow_total_ms = 0
        self.report = DiskReport()
        # The controller's metadata offset while it asks for probes, otherwise None.
        self.asked_at_offset: int | None = None

    def controller_answered(self, asked_at_offset: int | None) -> None:
        """Called with each response to a heartbeat."""
        self.asked_at_offset = asked_at_offset

    def check(self, work_waits_ms: int) -> None:
        """`work_waits_ms` is the age of the oldest running commit, or write of the metadata log."""
        now_ms = self._monotonic_ms()
        # Writes of the event loop show only in that it comes late.
        is_late = 0 < self._checked_ms <= now_ms - CHECK_MS - SLOW_MS
        self._checked_ms = now_ms
        self._work_waits_ms = min(work_waits_ms, self._work_waits_ms + CHECK_MS)
        if self._probe is not None:
            self._follow_probe(self._probe)
        is_suspect = is_late or max(work_waits_ms, self.report.worst_ms) >= SLOW_MS
        if self._probe is None and (is_suspect or self.asked_at_offset is not None):
            self._probe = asyncio.get_running_loop().run_in_executor(self._worker, self._write)
        elif self._probe is None and self._recent_ms:
            self._recent_ms.clear()
            self.report = DiskReport()

    async def stop(self) -> None:
        if self._probe is not None:
            await asyncio.wait([self._probe])
        self._worker.shutdown()

    def _follow_probe(self, probe: asyncio.Future[int]) -> None:
        if probe.done():
            self._probe, self._probe_waits_ms, self._took_ms = None, 0, probe.result()
            self._slow_ms.append(self._took_ms)
            self._slow_total_ms += self._took_ms
            if self._took_ms < SLOW_MS:
                self._slow_ms.clear()
                self._slow_total_ms = 0
        else:
            self._probe_waits_ms += CHECK_MS
        waits_ms = max(self._probe_waits_ms, self._work_waits_ms)
        self._recent_ms.append(max(waits_ms, self._took_ms))
        limit_ms = min(max(self._timeout_ms, 2 * self._took_ms), PROBE_TIMEOUTS_MAX * self._timeout_ms)
        hangs = self._probe_waits_ms >= limit_ms or self._work_waits_ms >= WORK_TIMEOUTS * limit_ms
        is_slow = len(self._slow_ms) == SLOW_PROBES_MIN and self._slow_total_ms >= self._timeout_ms
        delay_ms = waits_ms if hangs else min(self._slow_ms) if is_slow else 0
        self.report = DiskReport(max(self._recent_ms), len(self._recent_ms) == RECENT_CHECKS, delay_ms, hangs)

    def _write(self) -> int:
        """Returns how long the disk took to answer. An error is an answer, too: the node's other writes report it."""
        began_ms = self._monotonic_ms()
        with suppress(OSError), closing(self._filesystem.open(self._path, create=True)) as file:
            file.write_durably([_PROBE_BYTES], 0)
        return self._monotonic_ms() - began_ms
