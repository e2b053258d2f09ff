"""The disk of the data directory: whether it is full, and what it is doing.

A full disk needs no restart: the node writes again when there is space. So each check measures the disk again, and only
remembers whether a write has failed. After such a failure, the check also writes a small file, because writes can fail
despite free space: with a quota, or on a read-only file system.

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
from millstream.broker.platform.data_directory import PROBE_FILE
from millstream.broker.platform.disk_reserve import DiskReserve
from millstream.wal import Filesystem, is_out_of_space

# A disk with less free space than this counts as full: a usual client's largest produce request may not fit.
FULL_BYTES = 1024 * 1024
# A disk is nearly full if its free space is below both of these limits. The second one is for large disks.
NEARLY_FULL_SHARE = 0.1
NEARLY_FULL_BYTES = 10 * 1024 * 1024 * 1024
# If a check takes longer, the result of the one before counts.
ANSWER_TIMEOUT_S = 2.0
# The pause between two checks of a disk that refuses writes.
RECHECK_MS = 1000
_TRIED_FILE = ".write-check"
_TRIED_BYTES = 64 * 1024
_PROBE_BYTES = bytes(512)


@dataclass(frozen=True, slots=True)
class DiskState:
    """The result of one check of the disk.

    `refusal`: why writes fail, if not for lack of space. `hangs`: the disk does not answer."""

    free_bytes: int = FULL_BYTES
    size_bytes: int = 0
    refusal: str = ""
    hangs: bool = False

    @property
    def is_full(self) -> bool:
        return self.free_bytes < FULL_BYTES

    @property
    def is_nearly_full(self) -> bool:
        return not self.is_full and self.free_bytes < nearly_full_bytes(self.size_bytes)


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
        reserve: DiskReserve | None = None,
        commits: Callable[[], CommitActivity] = CommitActivity,
    ) -> None:
        self._commits = commits
        self._reserve = reserve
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
        if self._reserve is not None and not self._reserve.is_in_use:
            self._reserve.release()  # if the disk is full, the journal and the metadata log will need room, too

    def refuses_writes(self) -> bool:
        """Whether writes fail, as of the last check. Call it regularly: after a failure, it repeats the checks."""
        if not self._has_failed and not (self._reserve is not None and self._reserve.is_in_use):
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
            self._check = asyncio.ensure_future(asyncio.to_thread(self._timed_check))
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
        if self._reserve is not None and self._reserve.is_in_use:
            self._reserve.restore()
            if self._reserve.is_in_use:
                return DiskState(free_bytes=0)
        try:
            state = DiskState(
                self._filesystem.free_bytes(self._directory), self._filesystem.total_bytes(self._directory)
            )
            if self._has_failed and not state.is_full:
                self._try_to_write()
                self._has_failed = False
        except OSError as error:
            if is_out_of_space(error):
                return DiskState(free_bytes=0)
            return DiskState(refusal=error.strerror or str(error))
        return state

    def _try_to_write(self) -> None:
        path = f"{self._directory}/{_TRIED_FILE}"
        file = self._filesystem.open(path, create=True)
        try:
            file.append([bytes(_TRIED_BYTES)])
        finally:
            file.close()
            self._filesystem.remove(path)
