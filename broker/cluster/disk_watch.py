"""The one definition of a sick disk. It is a part of `NodeStatus`, and has no clock either.

Commits differ in size, and an idle broker has none. So brokers compare the same work, a probe: one small durable write.
A broker probes only after it had to wait for its disk, or while the controller asks for it.

| the disk | when |
|---|---|
| hangs | neither a probe nor a commit has ended for a session timeout, or one write takes WORK_SESSIONS of them |
| is slow | all probes have taken SLOW_MS or more for a session timeout |

A probe writes 512 bytes to the file `.disk-probe`, and syncs them. At most one begins per tick: four per second.

By default, the two limits for a disk that hangs are 4 s and 6 s. A disk gets more time in two cases:

- A large commit adds one second to both limits for each 10 MB. A commit of 20 MB raises them to 6 s and 8 s.
- If the last probe took more than 2 s, the limits are two and three times its duration, but at most 20 s and 30 s.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass

from millstream.protocol import TopicIdPartition

# A disk that answers faster is never sick, however fast the others are.
SLOW_MS = 200
# `DiskReport.delay_ms` of a slow disk is the least of this many probes.
SLOW_PROBES = 4
# `DiskReport.worst_ms` covers this time, and `load_bytes` this many session timeouts.
RECENT_MS = 1000
LOAD_SESSIONS = 2
# Less load than this does not explain slow syncs.
LOADED_BYTES_MIN = 8 << 20
WORK_SESSIONS = 1.5
# The slowest writing that is not taken for a disk that hangs: 10 MB/s.
BYTES_PER_MS_MIN = 10_000
# A slow disk hangs when it takes twice as long as for the last probe, or this many session timeouts.
PROBE_SESSIONS_MAX = 5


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
    # How much the disk has recently had to write.
    load_bytes: int = 0
    # `StorageFailures` adds these: no replica can be written, or else only these cannot, and only a restart helps.
    refuses_writes: bool = False
    failed_replicas: frozenset[TopicIdPartition] = frozenset()
    asks_to_stop: bool = False

    @property
    def is_loaded(self) -> bool:
        return self.load_bytes >= LOADED_BYTES_MIN and not self.hangs

    @property
    def symptom(self) -> str:
        return f"has not answered for {self.delay_ms} ms" if self.hangs else f"takes {self.delay_ms} ms for a sync"


@dataclass(frozen=True, slots=True)
class DiskActivity:
    """What the disk is doing at a tick. Times are read from the clock, so they include pauses of the process."""

    # For how long commits have been running without one of them ending, and their size.
    commit_ms: int = 0
    commit_bytes: int = 0
    # The age of the oldest other call: a write of the metadata log, or a health check.
    other_ms: int = 0
    # Two counters that only grow.
    appended_bytes: int = 0
    commit_count: int = 0
    # How long the probe took, if it has ended since the last tick.
    probe_ms: int | None = None


class DiskWatch:
    """Keeps `report` up to date. Its owner runs one probe after the other while `is_probing`."""

    def __init__(self, *, session_timeout_ms: int, tick_ms: int) -> None:
        self._session_ms = session_timeout_ms
        self._tick_ms = tick_ms
        self._probe_waits_ms = self._work_waits_ms = self._still_ms = self._took_ms = 0
        self._commit_count = 0
        self._recent_ms: deque[int] = deque(maxlen=RECENT_MS // tick_ms)
        self._appended_bytes: deque[int] = deque(maxlen=LOAD_SESSIONS * session_timeout_ms // tick_ms)
        # The last probes, and the time, since one was fast.
        self._slow_ms: deque[int] = deque(maxlen=SLOW_PROBES)
        self._slow_for_ms = 0
        self.is_probing = False
        self.report = DiskReport()

    def tick(self, activity: DiskActivity, *, is_suspect: bool, may_probe: bool) -> None:
        """`is_suspect`: there is another reason to probe than the waits of `activity`."""
        self._work_waits_ms = min(max(activity.commit_ms, activity.other_ms), self._work_waits_ms + self._tick_ms)
        self._appended_bytes.append(activity.appended_bytes)
        if self.is_probing:
            self._follow_probe(activity)
        else:
            self._recent_ms.clear()
            self._slow_ms.clear()
        self._commit_count = activity.commit_count
        self.report = self._report(activity)
        if not self._probe_waits_ms:
            self.is_probing = may_probe and (is_suspect or self.report.worst_ms >= SLOW_MS)

    def _follow_probe(self, activity: DiskActivity) -> None:
        self._probe_waits_ms += self._tick_ms
        self._slow_for_ms += self._tick_ms
        has_progressed = activity.probe_ms is not None or activity.commit_count != self._commit_count
        self._still_ms = 0 if has_progressed else self._still_ms + self._tick_ms
        if activity.probe_ms is not None:
            self._took_ms, self._probe_waits_ms = min(activity.probe_ms, self._probe_waits_ms), 0
            self._slow_ms.append(self._took_ms)
            if self._took_ms < SLOW_MS:
                self._slow_ms.clear()
                self._slow_for_ms = 0
        self._recent_ms.append(max(self._probe_waits_ms, self._work_waits_ms, self._took_ms))

    def _report(self, activity: DiskActivity) -> DiskReport:
        limit_ms = min(max(self._session_ms, 2 * self._took_ms), PROBE_SESSIONS_MAX * self._session_ms)
        writing_ms = activity.commit_bytes // BYTES_PER_MS_MIN
        hangs = self._still_ms >= limit_ms + writing_ms or self._work_waits_ms >= WORK_SESSIONS * limit_ms + writing_ms
        # One slow probe is a stall that has ended.
        is_repeated = len(self._slow_ms) + (self._probe_waits_ms >= SLOW_MS) > 1
        slow_ms = min(self._slow_ms) if is_repeated and self._slow_for_ms >= self._session_ms else 0
        return DiskReport(
            worst_ms=max(self._recent_ms, default=self._work_waits_ms),
            is_measured=len(self._recent_ms) == self._recent_ms.maxlen,
            delay_ms=max(self._still_ms, self._work_waits_ms) if hangs else slow_ms,
            hangs=hangs,
            load_bytes=max(activity.appended_bytes - self._appended_bytes[0], activity.commit_bytes),
        )
