"""Truncations of a log in rounds of three steps, so that a worker thread can do the syncs.

`prepare` and `sync` run on any thread with its own disk. `make` runs between them on the event loop. Nothing may be
appended until the last `sync` has ended. The `journal_entry` must be durable before the first `prepare`.

The steps are repeated until the truncation `is_done`. Each round leaves a valid, shorter log:

| if | the round |
|---|---|
| the offset is in a closed segment | removes the later segments. That must be durable before this one is cut |
| it is below the first segment, with `refuses_gaps` | empties the log first, before its start offset is lowered |
| otherwise | is the last one |

`refuses_gaps`: a start takes a log offline whose records begin after its start offset, as with `flush=os` and
`flush=interval`.

`prepare` and `sync` may write the checkpoint files. `prepare_together` and `sync_together` do it once for many logs.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from struct import Struct

from millstream.broker.log.files import journal_entries
from millstream.broker.log.files.disk import Disk
from millstream.broker.log.files.recovery_point import Lowering, lower_together, record_starts
from millstream.broker.log.producers.producer_state import ProducerStates
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.leader_epochs import LeaderEpochs
from millstream.wal import OutOfSpace, StorageError


class Truncation:
    """`PartitionLog.truncate_to` in steps. `offset` is where the log will end, see `PartitionLog.truncation_offset`."""

    def __init__(self, log: PartitionLog, offset: int, *, refuses_gaps: bool = False) -> None:
        self.log = log
        self.is_done = False
        self.has_restarted = False
        self._offset = offset
        self._refuses_gaps = refuses_gaps
        # What `make` has left to `sync`.
        self._unsynced: Callable[[Disk], object] | None = None
        # If the producer state is slow to load, let `prepare` restore it on the worker thread.
        snapshots = log.producer_snapshots
        is_slow = snapshots.is_slow_to_load and not self.restarts and offset > log.segments[0].base_offset
        self._restore_producers = snapshots.restorer(log.segments, offset) if is_slow else None
        self._producers: ProducerStates | None = None

    @property
    def restarts(self) -> bool:
        """Whether the log will get a new first segment. Its `new_files` must then be durable before `make`."""
        return self._offset < self.log.segments[0].base_offset

    def journal_entry(self) -> tuple[int, bytes]:
        """Returns the kind and the payload. A replay of TRUNCATE would not complete a restart, see replay.py."""
        log, offset = self.log, self._offset
        if not self.restarts:
            return journal_entries.TRUNCATE, journal_entries.encode_truncate(log.topic_id, log.partition, offset)
        payload = journal_entries.encode_restarted(log.topic_id, log.partition, offset, log.creation_id)
        return journal_entries.RESTARTED, payload

    @property
    def _empties_first(self) -> bool:
        return self._refuses_gaps and self._offset < self.log.segments[0].base_offset < self.log.log_end_offset

    @property
    def lowering(self) -> Lowering | None:
        """What the next round must lower."""
        point = self.log.recovery
        if self._empties_first:
            return point.for_truncation(self.log.segments[0].base_offset)
        return point.for_restart(self._offset) if self.restarts else point.for_truncation(self._offset)

    def prepare(self, disk: Disk) -> None:
        """Durably lower the recovery point and the log start offset."""
        self.sync_deletions()
        lower_together(disk, [self.lowering])
        restore, self._restore_producers = self._restore_producers, None
        if restore is not None:
            with suppress(StorageError):  # after a failure, the log loads its producers when it needs them
                self._producers = restore(disk)

    def sync_deletions(self) -> None:
        """The part of `prepare` that does not write the checkpoint files.

        Retention deletes segments that were never synced, and does not sync their removal. Once the log start offset is
        below the first segment, a start would take what a power failure has left of them for the log."""
        log, lowering = self.log, self.lowering
        if lowering is not None and lowering.log_start < log.segments[0].base_offset and not self.is_prepared:
            Disk(log.disk.filesystem, 1).sync_directory(log.directory)

    @property
    def is_prepared(self) -> bool:
        """False if a checkpoint has raised the offsets since `prepare`. `make` would then wait for the disk."""
        lowering, files = self.lowering, self.log.recovery.files
        return lowering is None or files is None or files.has_lowered(lowering)

    def make(self) -> None:
        """Raises StorageError. After OutOfSpace, the log has all its records, and the round can be repeated."""
        log, segments, size_bytes = self.log, list(self.log.segments), self.log.active.size_bytes
        try:
            self._make()
        except OutOfSpace as error:
            has_files = list(log.segments) == segments and all(log.disk.exists(each.log_path) for each in segments)
            if has_files and log.disk.size(log.active.log_path) == size_bytes:
                raise
            raise StorageError(str(error)) from error

    def _make(self) -> None:
        log = self.log
        if self._empties_first:
            self._shorten(log.segments[0].base_offset)
        elif self.restarts:
            self._restart()
            self.is_done = True
        else:
            self.is_done = self._shorten(self._offset)
            if self.is_done and self._producers is not None and log.log_end_offset == self._offset:
                log.producer_snapshots.use(self._producers)

    def _shorten(self, offset: int) -> bool:
        """Returns whether the log has reached `offset`."""
        log = self.log
        if offset < log.active.base_offset:
            log.drop_later_segments(offset)
            self._unsynced = lambda disk: disk.sync_directory(log.directory)
            return False
        if (path := log.truncate_unsynced(offset)) is not None:
            self._unsynced = lambda disk: disk.sync(path)
        return True

    def _restart(self) -> None:
        self.log.restart_unsynced(self._offset)
        self._unsynced, self.has_restarted = self.log.sync_restart, True

    def sync(self, disk: Disk) -> None:
        """Make the round durable. `disk` must use the file system of the log, which knows its unsynced writes."""
        self.sync_log(disk)
        if self.has_restarted:
            record_starts(disk, [self.log.recovery])

    def sync_log(self, disk: Disk) -> None:
        """The part of `sync` that does not write the checkpoint files."""
        if self._unsynced is not None:
            self._unsynced(disk)
            self._unsynced = None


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


class FullTruncation(Truncation):
    """`PartitionLog.truncate_fully_and_start_at` in steps."""

    def __init__(
        self, log: PartitionLog, offset: int, earlier: EarlierRecords | None = None, *, refuses_gaps: bool = False
    ) -> None:
        super().__init__(log, offset, refuses_gaps=refuses_gaps)
        self._earlier = earlier

    @property
    def restarts(self) -> bool:
        return True

    def journal_entry(self) -> tuple[int, bytes]:
        if self._earlier is None:
            return super().journal_entry()
        log = self.log
        payload = journal_entries.encode_continued(log.topic_id, log.partition, self._offset, self._earlier.encode())
        return journal_entries.CONTINUED, payload

    def _restart(self) -> None:
        super()._restart()
        if self._earlier is not None:
            self.log.continue_after(self._earlier.leader_epochs, self._earlier.producers)


def prepare_together(disk: Disk, truncations: Sequence[Truncation]) -> None:
    """Write what `prepare` of each truncation would write. After an error, these calls try again and report it."""
    lowerings = []
    for each in truncations:
        with suppress(StorageError):
            each.sync_deletions()
            lowerings.append(each.lowering)
    with suppress(StorageError):
        lower_together(disk, lowerings)


def sync_together(disk: Disk, truncations: Sequence[Truncation]) -> None:
    """Like `prepare_together`, before the calls of `sync`."""
    synced = []
    for each in truncations:
        if each.has_restarted:
            with suppress(StorageError):  # the log's file system reports a failed sync again
                each.sync_log(Disk(each.log.disk.filesystem, 1))
                synced.append(each.log.recovery)
    with suppress(StorageError):
        record_starts(disk, synced)
