"""Truncations of a log in three steps, so that a worker thread can do the syncs.

`prepare` and `sync` run on any thread with its own disk. `make` runs between them on the event loop. Nothing may be
appended between `make` and the end of `sync`. The journal's TRUNCATE or RESTARTED entry must be durable before `make`.

`prepare` and `sync` may write the checkpoint files. `prepare_together` and `sync_together` do it once for many logs.

`refuses_gaps`: a start takes a log offline whose records begin after its start offset, as with `flush=os` and
`flush=interval`. Only `make` then lowers that offset below the first segment, directly before it removes the segments.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from struct import Struct

from millstream.broker.log.files.disk import Disk
from millstream.broker.log.files.recovery_point import Lowering, lower_together, record_starts
from millstream.broker.log.producers.producer_state import ProducerStates
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.leader_epochs import LeaderEpochs
from millstream.wal import StorageError


class Truncation:
    """`PartitionLog.truncate_to` in steps. `offset` is where the log will end, see `PartitionLog.truncation_offset`."""

    def __init__(self, log: PartitionLog, offset: int, *, refuses_gaps: bool = False) -> None:
        self._log = log
        self._offset = offset
        self._lowers_late = refuses_gaps and offset < log.segments[0].base_offset
        self._path_to_sync: str | None = None
        # If the producer state is slow to load, let `prepare` restore it on the worker thread.
        snapshots = log.producer_snapshots
        is_slow = snapshots.is_slow_to_load and offset > log.segments[0].base_offset
        self._restore_producers = snapshots.restorer(log.segments, offset) if is_slow else None
        self._producers: ProducerStates | None = None

    @property
    def lowering(self) -> Lowering | None:
        return None if self._lowers_late else self._log.recovery.for_truncation(self._offset)

    def prepare(self, disk: Disk) -> None:
        """Durably lower the recovery point and the log start offset.

        If a checkpoint raises them before the truncation itself (`make`), that step lowers them again."""
        lower_together(disk, [self.lowering])
        if self._restore_producers is not None:
            with suppress(StorageError):  # after a failure, the log loads its producers when it needs them
                self._producers = self._restore_producers(disk)

    def make(self) -> None:
        self._path_to_sync = self._log.truncate_unsynced(self._offset)
        if self._producers is not None and self._log.log_end_offset == self._offset:
            self._log.producer_snapshots.use(self._producers)

    def sync(self, disk: Disk) -> None:
        if self._path_to_sync is not None:
            disk.sync(self._path_to_sync)


_SIZE = Struct(">I")


@dataclass(frozen=True, slots=True)
class EarlierRecords:
    """The leader epochs and producer state of the records before `end_offset`, for a log that starts at that offset.

    A new replica gets them from object storage (KIP-405). The journal has them, too, until the next checkpoint."""

    end_offset: int
    leader_epochs: LeaderEpochs
    producers: ProducerStates

    def encode(self) -> bytes:
        epochs = self.leader_epochs.encode()
        return _SIZE.pack(len(epochs)) + epochs + self.producers.encode()

    @classmethod
    def decode(cls, end_offset: int, data: bytes) -> EarlierRecords:
        """Decode the payload of a CONTINUED journal entry. Raises CorruptionError."""
        source = f"the journal's entry about offset {end_offset}"
        epochs_end = _SIZE.size + _SIZE.unpack_from(data)[0]
        epochs = LeaderEpochs.decode(data[_SIZE.size : epochs_end], source)
        return cls(end_offset, epochs, ProducerStates.decode(data[epochs_end:], source))


class FullTruncation:
    """`PartitionLog.truncate_fully_and_start_at` in steps."""

    def __init__(
        self, log: PartitionLog, offset: int, earlier: EarlierRecords | None = None, *, refuses_gaps: bool = False
    ) -> None:
        self.log = log
        self._offset = offset
        self._earlier = earlier
        self._lowers_late = refuses_gaps and offset < log.segments[0].base_offset

    @property
    def lowering(self) -> Lowering | None:
        if self._lowers_late:
            return None
        point = self.log.recovery
        return point.for_restart(self._offset) if point.offset or self._offset < self.log.log_start_offset else None

    def prepare(self, disk: Disk) -> None:
        """Like `Truncation.prepare`."""
        lower_together(disk, [self.lowering])

    def make(self) -> None:
        self.log.restart_unrecorded(self._offset)
        if self._earlier is not None:
            self.log.continue_after(self._earlier.leader_epochs, self._earlier.producers)

    def sync(self, disk: Disk) -> None:
        """Durably record the new start offset."""
        record_starts(disk, [self.log.recovery])


def prepare_together(disk: Disk, truncations: Sequence[Truncation | FullTruncation]) -> None:
    """Write what `prepare` of each truncation would write. After an error, these calls try again and report it."""
    with suppress(StorageError):
        lower_together(disk, [truncation.lowering for truncation in truncations])


def sync_together(disk: Disk, truncations: Sequence[Truncation | FullTruncation]) -> None:
    """Like `prepare_together`, before the calls of `sync`."""
    with suppress(StorageError):
        record_starts(disk, [each.log.recovery for each in truncations if isinstance(each, FullTruncation)])
