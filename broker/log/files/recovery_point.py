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

The checkpoint files have lines for all logs, and each change rewrites them. So code that truncates many logs calls
`lower_together` before and `record_starts` after the truncations, which then find nothing left to write.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple, Protocol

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


class Lowering(NamedTuple):
    """The highest offsets that the checkpoint files may have for a log while it is being truncated."""

    point: RecoveryPoint
    recovery_point: int
    log_start: int


class OffsetFiles(Protocol):
    """The checkpoint files of the node, which `CheckpointFiles` implements. Their changes are durable on return."""

    def lower(self, disk: Disk, lowerings: Sequence[Lowering]) -> None: ...

    def has_lowered(self, lowering: Lowering) -> bool: ...

    def restarted(self, disk: Disk, logs: Sequence[RecoverableLog]) -> None: ...


@dataclass(slots=True)
class _ClosedLog:
    topic: str
    partition: int
    log_start_offset: int
    disk: Disk
    is_closed: bool = True


class RecoveryPoint:
    """The recovery point of one log: all records below `offset` are synced to its segment files."""

    __slots__ = ("_has_restarted", "_lowest_end_offset", "files", "has_new_start", "log", "offset")

    def __init__(self, log: RecoverableLog, offset: int) -> None:
        self.log = log
        self.offset = offset
        # The lowest log end offset since the current checkpoint began. The recovery point must not be above it.
        self._lowest_end_offset: int | None = None
        # Whether the log has dropped all records since the current checkpoint began.
        self._has_restarted = False
        # The node's checkpoint files. The log manager sets them.
        self.files: OffsetFiles | None = None
        # Whether the log dropped all records and restarted at another offset since the last checkpoint.
        self.has_new_start = False

    def close(self) -> None:
        """Drop the reference to the log, which is closed. A thread may still use this recovery point."""
        self.log = _ClosedLog(self.log.topic, self.log.partition, self.log.log_start_offset, self.log.disk)

    @property
    def synced_end_offset(self) -> int:
        """The offset below which the segments are synced.

        `offset` can be too high for a moment, when a checkpoint ends after a truncation. This value never is."""
        offset, lowest = self.offset, self._lowest_end_offset
        return offset if lowest is None else min(offset, lowest)

    # --- truncation --------------------------------------------------------------------------------------------

    def for_truncation(self, end_offset: int) -> Lowering | None:
        """Returns what must be lowered before a truncation to `end_offset`, if anything. Any thread may call this."""
        if end_offset >= self.offset and end_offset >= self.log.log_start_offset:
            return None
        return Lowering(self, min(self.offset, end_offset), min(self.log.log_start_offset, end_offset))

    def for_restart(self, start_offset: int) -> Lowering:
        """Returns what must be lowered before the log drops all records, and continues at `start_offset`."""
        return Lowering(self, 0, start_offset)

    def lower(self, end_offset: int) -> None:
        """Lower the recovery point before a truncation to `end_offset`.

        Durable when this returns. Raises StorageError."""
        self._note_end(end_offset)
        if (lowering := self.for_truncation(end_offset)) is not None:
            self._lower(lowering)

    def lower_for_restart(self, start_offset: int) -> None:
        """Like `lower`, before the log drops all records."""
        self._note_end(0)
        self._lower(self.for_restart(start_offset))

    def _note_end(self, end_offset: int) -> None:
        lowest = self._lowest_end_offset
        self._lowest_end_offset = end_offset if lowest is None else min(lowest, end_offset)

    def _lower(self, lowering: Lowering) -> None:
        before = self.offset
        # Lower the value in memory first, so that a checkpoint that ends meanwhile does not write the old one.
        self.offset = min(before, lowering.recovery_point)
        try:
            lower_together(self.log.disk, [lowering])
        except StorageError:
            self.offset = before  # undo the change, so that a retry still lowers the offsets in the files
            raise

    def restarted(self) -> None:
        """Note that the log has dropped all its records. `restart_synced` must follow."""
        # A checkpoint cannot clear this flag any more: `lower_for_restart` has waited for one that was ending.
        self.has_new_start = True

    def restart_synced(self) -> None:
        """Note that the old segments are durably removed. `record_starts` must follow before the next append.

        A checkpoint that is running may now record the new start offset, too. Any thread may call this."""
        self._has_restarted = True
        self._lowest_end_offset = self.log.log_start_offset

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
            return min(self.log.log_start_offset if self._has_restarted else log_start_offset, lowest)
        if has_new_start:
            self.has_new_start = False
        return log_start_offset


def lower_together(disk: Disk, lowerings: Iterable[Lowering | None]) -> None:
    """Durably lower offsets of logs of one node in the checkpoint files. Each of these logs must be truncated next.

    Any thread may call this, with a `Disk` that only this thread uses. Raises StorageError."""
    needed = [lowering for lowering in lowerings if lowering is not None]
    if needed and (files := needed[0].point.files) is not None:
        files.lower(disk, needed)


def record_starts(disk: Disk, points: Sequence[RecoveryPoint]) -> None:
    """Durably record the start offsets of logs of one node that have dropped all records. Like `lower_together`."""
    if points and (files := points[0].files) is not None:
        files.restarted(disk, [point.log for point in points])
