"""The disk of the data directory: full, nearly full, or without an answer.

A full disk needs no restart: the node writes again when there is space. So each check measures the disk again, and only
remembers whether a write has failed. After such a failure, the check also writes a small file, because writes can fail
despite free space: with a quota, or on a read-only file system.

Checks run in one thread at a time and have a timeout, so a disk that hangs blocks only that thread.
"""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Callable
from dataclasses import dataclass

from millstream.broker.platform.disk_reserve import DiskReserve
from millstream.wal import Filesystem

# A disk with less free space than this counts as full: a usual client's largest produce request may not fit.
FULL_BYTES = 1024 * 1024
# A disk is nearly full if its free space is below both of these limits. The second one is for large disks.
NEARLY_FULL_SHARE = 0.1
NEARLY_FULL_BYTES = 10 * 1024 * 1024 * 1024
ANSWER_TIMEOUT_S = 2.0
# The disk hangs if a commit takes longer than this. A slow disk needs a second; producers give up after 30 seconds.
COMMIT_MS_MAX = 10_000
# The errors of a full disk: no space for data or for another file, or a quota that is used up.
_NO_SPACE = frozenset({errno.ENOSPC, errno.EDQUOT})
_TRIED_FILE = ".write-check"
_TRIED_BYTES = 64 * 1024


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
    ) -> None:
        self._reserve = reserve
        self._filesystem = filesystem
        self._directory = directory
        self._answer_timeout_s = answer_timeout_s
        self._monotonic_ms = monotonic_ms
        self._has_failed = False
        # When the running commit began. None while no commit is running.
        self._commit_began_ms: int | None = None
        self._check: asyncio.Future[DiskState] | None = None

    def write_failed(self) -> None:
        """Note that a write of records failed. The next checks then test the disk by writing a small file."""
        self._has_failed = True

    def watched(self, commit: Callable[[], int]) -> Callable[[], int]:
        """Wrap the journal's `commit`, so that a call which does not return is noticed."""

        def run() -> int:
            self._commit_began_ms = self._monotonic_ms()
            try:
                return commit()
            finally:
                self._commit_began_ms = None

        return run

    @property
    def commit_waits_ms(self) -> int:
        """The age of the running commit. 0 if there is none."""
        began_ms = self._commit_began_ms
        return 0 if began_ms is None else self._monotonic_ms() - began_ms

    async def state(self) -> DiskState:
        if self.commit_waits_ms > COMMIT_MS_MAX:
            return DiskState(hangs=True)
        if self._check is None or self._check.done():
            self._check = asyncio.ensure_future(asyncio.to_thread(self._measure))
        await asyncio.wait([self._check], timeout=self._answer_timeout_s)
        return self._check.result() if self._check.done() else DiskState(hangs=True)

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
            if error.errno in _NO_SPACE:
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
