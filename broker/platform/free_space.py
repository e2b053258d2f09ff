"""The one owner of "the disk is full": a write was refused for lack of space, and there is still no room for it.

Admission and the end of "full" use the same sum, `_room_bytes`, so they cannot disagree:

    free space - what the reserve lacks - the pending copies of the WAL - a margin for the WAL and the metadata log

Records reach their segments before the WAL gets its copies, so a write needs room for both. Each write is judged by its
own size: a small one passes on a disk that is full for a large one. A `check` counts as the smallest write.

| writer | may use of the reserve | without room |
|---|---|---|
| clients' topics | nothing | is refused |
| internal topics, which consumers need | its first part | is refused |
| the WAL, the metadata log, work that frees space | all but its last part | waits |
| a new copy of a replica | nothing, and it leaves a margin | waits |
| the replay of the WAL at a start | half | leaves the partition offline |
| the rest of a start | all | fails |

The reserve does not count as free space. With the margin of up to 0.5 MiB, a write of 1 MiB needs up to 2.5 MiB.

"Full" also ends if a smaller write passes after clients have not repeated the refused write for GIVEN_UP_S. Writes to
internal topics do not count for that.
"""

from __future__ import annotations

import errno
import logging
import os
import time
from collections.abc import Callable
from contextlib import closing, suppress
from typing import NamedTuple

from millstream.broker.platform.disk_reserve import DiskReserve
from millstream.wal import Filesystem, is_out_of_space

logger = logging.getLogger(__name__)

# The pause before a write that lacked space is repeated.
SPACE_RETRY_S = 0.1
# A refused write that is not repeated for this long, while others pass, was given up.
GIVEN_UP_S = 60.0
# The margin is one part of the reserve divided by this.
MARGIN_DIVISOR = 4
# A repair leaves this much room to the healthy partitions, or this share of a small disk.
REPAIR_MARGIN_BYTES, REPAIR_MARGIN_SHARE = 64 * 1024 * 1024, 0.05
_TRIED_FILE = ".write-check"
_TRIED_BYTES_MIN, _TRIED_BYTES_MAX = 64 * 1024, 4 * 1024 * 1024


class _Refusal(NamedTuple):
    needed_bytes: int
    at_s: float


class FreeSpace:
    """The space of a data directory. Any thread may call the methods."""

    def __init__(
        self,
        filesystem: Filesystem,
        directory: str,
        reserve_bytes_max: int = 0,
        monotonic_s: Callable[[], float] = time.monotonic,
    ) -> None:
        self._filesystem = filesystem
        self._directory = directory
        self._now_s = monotonic_s
        self.reserve = DiskReserve(filesystem, directory, reserve_bytes_max)
        # The largest write that still has no room.
        self._refusal: _Refusal | None = None
        self._waits: list[Callable[[], bool]] = []
        self._pending_bytes: Callable[[], int] | None = None
        # What may be written before the next measurement.
        self._unmeasured_bytes = 0

    def begin_admission(self, pending_bytes: Callable[[], int]) -> None:
        """`pending_bytes` is what the WAL must still write. Call it after the replay, which needs no copies."""
        self._pending_bytes = pending_bytes

    def add_waiter(self, is_waiting: Callable[[], bool]) -> None:
        """Name a log that repeats its refused write by itself. The disk is full until that succeeds."""
        self._waits.append(is_waiting)

    @property
    def is_full(self) -> bool:
        """No I/O. Only `check` notices that there is room again."""
        return self._refusal is not None or self._is_awaited

    @property
    def _is_awaited(self) -> bool:
        return any(is_waiting() for is_waiting in self._waits)

    # --- writes ----------------------------------------------------------------------------------------------------

    def covers(self, size_bytes: int) -> bool:
        """Count a write to a segment. If this returns False, it needs `admit`. Hot path."""
        self._unmeasured_bytes -= size_bytes
        return self._unmeasured_bytes >= 0 and self._refusal is None

    def admit(self, needed_bytes: int, *, is_internal: bool) -> None:
        """Raise OSError unless there is room for records that take `needed_bytes`, with their copy."""
        if self._pending_bytes is None:
            return
        left_bytes = self._room_bytes() - needed_bytes
        self._unmeasured_bytes = min(left_bytes, self.reserve.part_bytes) // 2
        if left_bytes < 0 or self._is_awaited:
            self.refused(needed_bytes)
            if not is_internal or self._is_awaited or left_bytes + self.reserve.missing_bytes < 0:
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        elif (refusal := self._refusal) and self._now_s() - refusal.at_s >= GIVEN_UP_S and not is_internal:
            self._refusal = refusal._replace(needed_bytes=0)

    def refused(self, needed_bytes: int) -> None:
        """Note a write without room. Those that must continue on a full disk get the first part of the reserve."""
        self._note(needed_bytes)
        self.reserve.release_first_part()

    def make_room(self, size_bytes: int = 0) -> bool:
        """Use the reserve for a write that must not fail, if space is short. Returns whether it has room."""
        try:
            if not self.has_room():
                self._note(0)
            self.reserve.release(size_bytes)
            return self.reserve.usable_bytes() >= size_bytes
        except OSError:
            return True  # the write reports what is wrong with the disk

    def _note(self, needed_bytes: int) -> None:
        former = self._refusal
        if former is None:
            logger.warning(
                "the disk of %s is full: clients can read and delete, but not write. Delete topics or records, or "
                "free space otherwise",
                self._directory,
            )
        if former is None or needed_bytes >= former.needed_bytes:
            self._refusal = _Refusal(needed_bytes, self._now_s())

    # --- measuring -------------------------------------------------------------------------------------------------

    def has_room(self, needed_bytes: int = 0) -> bool:
        """Raises OSError."""
        return self._room_bytes() >= needed_bytes

    def needed_for_repair(self, size_bytes: int) -> int:
        """Returns 0 if a repair may write `size_bytes`, and otherwise the free space that it needs."""
        try:
            share_bytes = int(self._filesystem.total_bytes(self._directory) * REPAIR_MARGIN_SHARE)
            needed_bytes = size_bytes + min(REPAIR_MARGIN_BYTES, share_bytes)
            return 0 if self.has_room(needed_bytes) else needed_bytes + self.reserve.part_bytes
        except OSError:
            return 0  # the write reports what is wrong with the disk

    def room_for_replay(self) -> int:
        """What a start may write back from the WAL. Those records fitted beside the reserve before the crash."""
        try:
            return self.reserve.spare_bytes() + self.reserve.half_bytes - self.reserve.part_bytes // MARGIN_DIVISOR
        except OSError:
            return 0

    def _room_bytes(self) -> int:
        reserve, pending_bytes = self.reserve, self._pending_bytes() if self._pending_bytes else 0
        return reserve.spare_bytes() - pending_bytes - reserve.part_bytes // MARGIN_DIVISOR

    def check(self, *, has_failed_write: bool = False) -> bool:
        """Returns whether the disk is still full, and otherwise restores the reserve. Raises OSError.

        After a failure, it also writes a file: a quota or a read-only file system refuses that despite free space."""
        refusal = self._refusal
        needed_bytes = refusal.needed_bytes if refusal else 0
        must_try = refusal is not None or has_failed_write
        if self._is_awaited or not self.has_room(needed_bytes) or (must_try and not self._can_write(needed_bytes)):
            self._note(0)
            return True
        if self._refusal is refusal:
            self._refusal = None
        self.reserve.restore()
        return False

    def _can_write(self, size_bytes: int) -> bool:
        path = f"{self._directory}/{_TRIED_FILE}"
        try:
            with closing(self._filesystem.open(path, create=True)) as file:
                file.append([bytes(min(max(size_bytes, _TRIED_BYTES_MIN), _TRIED_BYTES_MAX))])
        except OSError as error:
            if not is_out_of_space(error):
                raise
            return False
        finally:
            with suppress(FileNotFoundError):
                self._filesystem.remove(path)
        return True
