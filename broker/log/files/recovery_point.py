"""The recovery point of a log: its segments have all records below this offset on the disk.

After a crash, recovery verifies only what comes after it. The checkpoint files store it, together with the log start
offset. A truncation lowers both there before it removes anything.

A checkpoint raises the recovery point on a thread of its own, while the event loop may truncate the log. Neither waits
for the other. Each first writes its own value, and then reads that of the other:

| | writes first | then reads |
|---|---|---|
| truncation | the lowest log end offset | the recovery point |
| checkpoint | the recovery point | the lowest log end offset |

So one of the two always notices the other.
"""

from __future__ import annotations

from typing import Protocol

from millstream.broker.log.files.disk import Disk
from millstream.wal import StorageError


class RecoverableLog(Protocol):
    """What a recovery point needs from its log. `PartitionLog` implements it."""

    topic: str
    partition: int
    log_start_offset: int

    @property
    def disk(self) -> Disk: ...

    @property
    def is_closed(self) -> bool: ...


class OffsetFiles(Protocol):
    """The checkpoint files of the node, which `CheckpointFiles` implements. Their changes are durable on return."""

    # The error message of a failed sync, or "" if no sync has failed. After a failure, segments may lack records.
    sync_failure: str

    def sync_failed(self, error: BaseException) -> None: ...

    def lower(self, disk: Disk, log: RecoverableLog, *, recovery_point: int, log_start: int) -> None: ...

    def restarted(self, disk: Disk, log: RecoverableLog) -> None: ...


class RecoveryPoint:
    """The recovery point of one log: all records below `offset` are synced to its segment files."""

    __slots__ = ("_has_restarted", "_log", "_lowest_end_offset", "files", "has_new_start", "offset")

    def __init__(self, log: RecoverableLog, offset: int) -> None:
        self._log = log
        self.offset = offset
        # The lowest log end offset since the current checkpoint began. The recovery point must not be above it.
        self._lowest_end_offset: int | None = None
        # Whether the log has dropped all records since the current checkpoint began.
        self._has_restarted = False
        # The node's checkpoint files. The log manager sets them.
        self.files: OffsetFiles | None = None
        # Whether the log dropped all records and restarted at another offset since the last checkpoint.
        self.has_new_start = False

    @property
    def synced_end_offset(self) -> int:
        """The offset below which the segments are synced.

        `offset` can be too high for a moment, when a checkpoint ends after a truncation. This value never is."""
        offset, lowest = self.offset, self._lowest_end_offset
        return offset if lowest is None else min(offset, lowest)

    # --- truncation --------------------------------------------------------------------------------------------

    def prepare(self, end_offset: int, disk: Disk) -> None:
        """Before a truncation, durably lower the recovery point and log start offset in the checkpoint files.

        Any thread may call this, with a `Disk` that only this thread uses."""
        if self._is_above(end_offset):
            self._lower_files(end_offset, disk)

    def lower(self, end_offset: int) -> None:
        """Lower the recovery point before a truncation to `end_offset`.

        Durable when this returns. Raises StorageError."""
        lowest = self._lowest_end_offset
        self._lowest_end_offset = end_offset if lowest is None else min(lowest, end_offset)
        if not self._is_above(end_offset):
            return
        before = self.offset
        # Lower the value in memory first, so that a checkpoint that ends meanwhile does not write the old one.
        self.offset = min(before, end_offset)
        try:
            self._lower_files(end_offset, self._log.disk)
        except StorageError:
            self.offset = before  # undo the change, so that a retry still lowers the offsets in the files
            raise

    def restarted(self) -> None:
        """Durably record the new start offset of a log that has dropped all its records.

        A checkpoint that is running may record the offset, too."""
        self._has_restarted = True
        self._lowest_end_offset = self._log.log_start_offset
        if self.files is not None:
            self.files.restarted(self._log.disk, self._log)
        # Set this flag last, because a checkpoint that ends during the lines above would clear it.
        self.has_new_start = True

    def _is_above(self, end_offset: int) -> bool:
        return end_offset < self.offset or end_offset < self._log.log_start_offset

    def _lower_files(self, end_offset: int, disk: Disk) -> None:
        if self.files is not None:
            recovery_point, log_start = min(self.offset, end_offset), min(self._log.log_start_offset, end_offset)
            self.files.lower(disk, self._log, recovery_point=recovery_point, log_start=log_start)

    # --- checkpoints -------------------------------------------------------------------------------------------

    def checkpoint_begins(self) -> None:
        self._lowest_end_offset, self._has_restarted = None, False

    def checkpoint_ends(self, end_offset: int, log_start_offset: int, *, has_new_start: bool) -> int:
        """Raise the recovery point after the segments were synced up to `end_offset`.

        Returns the log start offset to record.

        The arguments are the values that the log had when the checkpoint began. Runs on the checkpoint's thread."""
        self.offset = max(self.offset, end_offset)
        lowest = self._lowest_end_offset
        if lowest is not None:
            self.offset = min(self.offset, lowest)
            return min(self._log.log_start_offset if self._has_restarted else log_start_offset, lowest)
        if has_new_start:
            self.has_new_start = False
        return log_start_offset
