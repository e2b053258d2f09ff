"""Checks of the data directory's disk, and what it is doing. `platform/free_space.py` decides whether it is full.

Checks run in one thread at a time, so a disk that hangs blocks only that thread. `cluster/disk_watch.py` decides
whether it hangs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import dataclass

from millstream.broker.cluster import DiskActivity
from millstream.broker.durability import CommitActivity
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.platform.data_directory import PROBE_FILE
from millstream.broker.platform.free_space import FreeSpace
from millstream.wal import Filesystem

# A disk is nearly full if its free space is below both of these limits. The second one is for large disks.
NEARLY_FULL_SHARE = 0.1
NEARLY_FULL_BYTES = 10 * 1024 * 1024 * 1024
# If a check takes longer, the result of the one before counts.
ANSWER_TIMEOUT_S = 2.0
# The pause between two checks of a disk that refuses writes.
RECHECK_MS = 1000
_PROBE_BYTES = bytes(512)


@dataclass(frozen=True, slots=True)
class DiskState:
    """The result of one check of the disk.

    `refusal`: why writes fail, if not for lack of space. `hangs`: the disk does not answer."""

    free_bytes: int = 0
    size_bytes: int = 0
    refusal: str = ""
    hangs: bool = False
    is_full: bool = False

    @property
    def is_nearly_full(self) -> bool:
        return self.free_bytes < nearly_full_bytes(self.size_bytes)


def nearly_full_bytes(size_bytes: int) -> int:
    """The free space below which a disk of this size is nearly full."""
    return min(int(NEARLY_FULL_SHARE * size_bytes), NEARLY_FULL_BYTES)


class Disk:
    def __init__(
        self,
        filesystem: Filesystem,
        directory: str,
        *,
        monotonic_ms: Callable[[], int],
        answer_timeout_s: float = ANSWER_TIMEOUT_S,
        space: FreeSpace | None = None,
        commits: Callable[[], CommitActivity] = CommitActivity,
    ) -> None:
        self._commits = commits
        self._space = space or FreeSpace(filesystem, directory)
        self._filesystem = filesystem
        self._directory = directory
        self._answer_timeout_s = answer_timeout_s
        self._monotonic_ms = monotonic_ms
        self._has_failed = False
        # When the running check began. None while there is none.
        self._check_began_ms: int | None = None
        self._check: asyncio.Future[DiskState] | None = None
        self._state = DiskState()
        self._recheck_ms = 0
        # Not the shared threads: a disk that hangs may block all of them.
        self._prober = ThreadPoolExecutor(max_workers=1, thread_name_prefix="disk-probe")
        self._probe: asyncio.Future[int] | None = None

    def write_failed(self) -> None:
        """Note that a write of records failed. The next checks then test the disk by writing a small file."""
        self._has_failed = True

    def refuses_writes(self) -> bool:
        """Whether writes fail, as of the last check. Call it regularly: after a failure, it repeats the checks."""
        if not (self._has_failed or self._space.is_full or self._state.refusal):
            return False
        if (now_ms := self._monotonic_ms()) >= self._recheck_ms:
            self._recheck_ms = now_ms + RECHECK_MS
            self._begin_check()
        return self._state.is_full or bool(self._state.refusal)

    @property
    def commit_lacks_space(self) -> bool:
        return self._commits().lacks_space

    def activity(self, metadata_waits_ms: int) -> DiskActivity:
        """What the disk is doing. The result of a probe is returned once."""
        probe_ms = None
        if self._probe is not None and self._probe.done():
            probe_ms, self._probe = self._probe.result(), None
        commits = self._commits()
        return DiskActivity(
            commit_ms=commits.waiting_ms,
            commit_bytes=commits.running_bytes,
            other_ms=max(metadata_waits_ms, self._age_ms(self._check_began_ms)),
            appended_bytes=commits.appended_bytes,
            commit_count=commits.ended_count,
            probe_ms=probe_ms,
        )

    def probe(self) -> None:
        """Begin a probe, unless one is running."""
        if self._probe is None:
            self._probe = asyncio.get_running_loop().run_in_executor(self._prober, self._write_probe)

    async def stop_probing(self) -> None:
        if self._probe is not None:
            await asyncio.wait([self._probe])
        self._prober.shutdown()

    async def state(self) -> DiskState:
        await asyncio.wait([check := self._begin_check()], timeout=self._answer_timeout_s)
        return check.result() if check.done() else self._state

    def _begin_check(self) -> asyncio.Future[DiskState]:
        if self._check is None or self._check.done():
            self._check = start_task(asyncio.to_thread(self._timed_check), TaskKind.AWAITED)
        return self._check

    def _age_ms(self, began_ms: int | None) -> int:
        return 0 if began_ms is None else self._monotonic_ms() - began_ms

    def _write_probe(self) -> int:
        """Returns how long the disk took to answer. An error is an answer, too: the node's other writes report it."""
        began_ms = self._monotonic_ms()
        with suppress(OSError), closing(self._filesystem.open(f"{self._directory}/{PROBE_FILE}", create=True)) as file:
            file.write_durably([_PROBE_BYTES], 0)
        return self._age_ms(began_ms)

    def _timed_check(self) -> DiskState:
        self._check_began_ms = self._monotonic_ms()
        try:
            self._state = self._measure()
            return self._state
        finally:
            self._check_began_ms = None

    def _measure(self) -> DiskState:
        """Check the disk. Runs in a thread, because some disks take long to answer."""
        filesystem, directory = self._filesystem, self._directory
        has_failed, self._has_failed = self._has_failed or bool(self._state.refusal), False
        try:
            is_full = self._space.check(has_failed_write=has_failed)
            return DiskState(filesystem.free_bytes(directory), filesystem.total_bytes(directory), is_full=is_full)
        except OSError as error:
            return DiskState(refusal=error.strerror or str(error))
