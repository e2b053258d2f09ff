"""Snapshots of the producer state of a log. With them, a restart does not need to scan the log.

`producer_state.py` has the state itself, and finds duplicates.

Snapshots are written at rolls, checkpoints and shutdown. `<offset>.snapshot` has the producer state below `offset`. A
log without producers has no snapshots. Instead, `empty_until` is the offset below which there is no producer state, and
the node's checkpoint files store it.

To restore the state at an offset, the newest of the two at or below that offset is used, and then the following batch
headers are read.

For each segment start, the newest snapshot at or below it is kept, because a truncation restores from it.

With many producers, a snapshot is large. It is then only written by a checkpoint's thread, and only if the log has at
least as many new records as there are producers. See `LargeSnapshot`.
"""

from __future__ import annotations

import threading
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import pairwise
from operator import attrgetter

from sortedcontainers import SortedList

from millstream.broker.log.files.disk import Buffer, Disk
from millstream.broker.log.producers.idle_producers import ProducerLimit
from millstream.broker.log.producers.producer_snapshot_format import EncodedProducers, snapshot_file
from millstream.broker.log.producers.producer_state import ENCODED_AT_ONCE, ProducerStates
from millstream.broker.log.segments.aborted_transactions import check_transaction_index
from millstream.broker.log.segments.indexes import AbortedTransaction
from millstream.broker.log.segments.log_segments import LogSegments
from millstream.broker.log.segments.segment import Segment
from millstream.protocol.records import (
    CONTROL_BIT,
    BatchHeader,
    ControlType,
    HeaderFields,
    iterate_batches,
    read_control_type,
    read_end_transaction_marker,
)
from millstream.wal import CorruptionError

SNAPSHOT_SUFFIX = ".snapshot"
# Index of the batch attributes in a `HeaderFields` tuple.
_ATTRIBUTES = 5
LOADED_LATER_BYTES_MAX = 64 * 1024
# The newest snapshots are always kept: the last one may not be synced yet, so a crash could damage it.
NEWEST_KEPT = 2
# A new snapshot can supersede only so many of those before them. The older ones were checked earlier.
RECENT_CHECKED = 4


class ProducerSnapshots:
    """The producer state of one log, and its snapshot files. `states` is None until the producer state is needed."""

    __slots__ = (
        "_directory",
        "_disk",
        "_in_progress",
        "_is_closing",
        "_limit",
        "_marker_offset",
        "_may_change_files",
        "_replacements",
        "_snapshots",
        "empty_until",
        "loaded_at",
        "states",
    )

    def __init__(self, disk: Disk, directory: str, *, snapshots: Iterable[int] = (), empty_until: int) -> None:
        """`snapshots` are the offsets of the snapshot files that exist in `directory`."""
        self._disk = disk
        self._directory = directory
        self._snapshots: SortedList[int] = SortedList(snapshots)
        self.empty_until = empty_until
        self.states: ProducerStates | None = None
        # The log end offset at which producers were restored. A snapshot does not say which markers are replicated.
        self.loaded_at = 0
        # No transaction marker after the newest snapshot has a higher offset. -1 if none was appended.
        self._marker_offset = -1
        self._may_change_files = True
        self._in_progress: LargeSnapshot | None = None
        self._limit: ProducerLimit | None = None
        self._is_closing = False
        # `LogSegments.replacements` at the last search for superseded snapshots.
        self._replacements = 0

    def share(self, limit: ProducerLimit) -> None:
        """Count this log's idle producers (those kept in encoded form) towards the limit that all logs share."""
        self._limit = limit
        if self.states is not None:
            self.use(self.states)

    def close(self) -> None:
        """Stop counting this log's idle producers towards the limit."""
        self._limit = None
        if self.states is not None:
            self.states.idle.share(None)

    def _unload(self) -> None:
        if self.states is not None:
            self.states.idle.share(None)
        self.states = None

    def use(self, states: ProducerStates) -> None:
        self._unload()
        self.states = states
        self.loaded_at = states.restored_until if states else 0
        if self._limit is not None:
            states.idle.share(self._limit)

    def newest_known_offset(self, end_offset: int) -> int:
        """Returns the highest offset up to `end_offset` whose state needs no batch headers, or -1."""
        self._collect()
        snapshot = next(self._snapshots.irange(maximum=end_offset, reverse=True), -1)
        return max(snapshot, self.empty_until if self.empty_until <= end_offset else -1)

    def restorer(
        self, segments: Sequence[Segment], end_offset: int, *, snapshots_from: int = 0
    ) -> Callable[[Disk], ProducerStates]:
        """Returns a function that restores the producer state below `end_offset`, on any thread and with its own disk.

        It changes no files, and uses no snapshot below the offset `snapshots_from`.
        Raises StorageError if a checkpoint has removed the snapshot meanwhile."""
        self._collect()
        directory = self._directory
        snapshots, empty_until = tuple(self._snapshots.irange(snapshots_from, end_offset)), self.empty_until
        listed = segments[:]

        def restore(disk: Disk) -> ProducerStates:
            manager = ProducerSnapshots(disk, directory, snapshots=snapshots, empty_until=empty_until)
            manager._may_change_files = False
            states, position = manager._newest(listed[0].base_offset, end_offset)
            for segment in _segments_between(listed, position, end_offset):
                # The log's own `Segment` belongs to the event loop.
                _replay_segment(states, Segment(disk, directory, segment.base_offset), position, end_offset)
            states.restored_until = end_offset
            return states

        return restore

    @property
    def is_slow_to_load(self) -> bool:
        return self.states is not None and len(self.states) > ENCODED_AT_ONCE

    def load_if_large(self, segments: LogSegments, end_offset: int) -> None:
        """Load the producer state at startup if its snapshot is large.

        Loading it on first use would block the event loop while it serves clients."""
        if self._snapshots and self._disk.size(self._path(self._snapshots[-1])) > LOADED_LATER_BYTES_MAX:
            self.load(segments, end_offset)

    def load(self, segments: LogSegments, end_offset: int) -> ProducerStates:
        """Restore the producer state below `end_offset`, the end of the written records."""
        states, position = self._newest(segments[0].base_offset, end_offset)
        for segment in _segments_between(segments, position, end_offset):
            _replay_segment(states, segment, position, end_offset)
        states.restored_until = end_offset
        self.aborted_in(segments.active, segments, end_offset)  # before `update` adds entries
        self.use(states)
        return states

    def update(
        self, states: ProducerStates, batch: Buffer, header: HeaderFields, base_offset: int, segments: LogSegments
    ) -> None:
        """Record a batch that was appended to the active segment or recovered from it. `states` must be loaded."""
        if not states.entries and not states.idle:
            self.empty_until = base_offset
        if not header[_ATTRIBUTES] & CONTROL_BIT:
            states.update(header, base_offset)
            return
        if states.ongoing:
            self._marker_offset = base_offset
        if aborted := _end_transaction(states, BatchHeader._make(header), base_offset, lambda: batch):
            segments.add_aborted_transaction(aborted)

    def aborted_in(self, segment: Segment, segments: Sequence[Segment], end_offset: int) -> list[AbortedTransaction]:
        """Returns the transactions that were aborted in `segment`, which ends at `end_offset`. Raises StorageError."""
        if not segment.transaction_index.is_checked:
            check_transaction_index(segment, end_offset, partial(self._derive_aborted, segment, segments, end_offset))
        return segment.transaction_index.entries()

    def _derive_aborted(
        self, segment: Segment, segments: Sequence[Segment], end_offset: int
    ) -> list[AbortedTransaction]:
        states = self.restorer(segments, segment.base_offset)(self._disk)
        aborted: list[AbortedTransaction] = []
        for position, header in segment.scan_below(end_offset):
            if header.producer_id >= 0:
                read = partial(segment.disk.pread, segment.log_path, header.size_bytes, position)
                if entry := _replay_batch(states, header, read):
                    aborted.append(entry)
        return aborted

    # --- snapshots -------------------------------------------------------------------------------------------------

    def take_snapshot(self, segments: LogSegments, end_offset: int) -> None:
        """Write the state at `end_offset`, the log's end, without a sync. A large one is left to the next checkpoint.

        Nothing may be pending, because a snapshot describes written records."""
        states = self.load(segments, end_offset) if self.states is None else self.states
        if not states:
            self.empty_until = end_offset
            if self._marker_offset < self._newest_offset:
                return  # otherwise an empty snapshot tells `truncate_to` that there were transactions
        self._collect()
        is_written = bool(self._snapshots) and self._snapshots[-1] == end_offset and not states.changed
        if not is_written and len(states) <= ENCODED_AT_ONCE:
            self._write(states, segments, end_offset)

    def _write(self, states: ProducerStates, segments: LogSegments, end_offset: int) -> None:
        path = self._path(end_offset)
        self._disk.write_new(path, [states.encode()])
        states.changed = False
        self._add(end_offset)
        segments.file_changed(path)
        self._drop_superseded(segments)

    def shrink(self) -> Iterator[None]:
        """Encode producers in advance and move them to `states.idle`, so that `begin_large_snapshot` is fast.

        Each step takes about two milliseconds."""
        states = self.states
        if states is not None:
            for _ in range(len(states.entries) // ENCODED_AT_ONCE):
                if not states.set_aside():
                    return
                yield

    def begin_large_snapshot(self, segments: LogSegments, start_offset: int, end_offset: int) -> LargeSnapshot | None:
        """Returns a snapshot that is too large for the event loop, for the checkpoint's thread to write.

        Returns None if none is needed. Call `take_snapshot` first, which writes small snapshots."""
        states = self.states
        if states is None or not states.changed or len(states) <= ENCODED_AT_ONCE:
            return None
        newest = self._snapshots[-1] if self._snapshots else -1
        is_recent = newest >= start_offset and end_offset - newest < len(states)
        if is_recent and not self._is_closing:
            return None
        self._drop_superseded(segments)
        self._in_progress = LargeSnapshot(self._path(end_offset), end_offset, states.encoded())
        states.changed = False
        return self._in_progress

    def prepare_close(self) -> bool:
        """Make the last checkpoint write a snapshot for the next start.

        Returns whether the state has changed since the last snapshot."""
        self._is_closing = True
        return self.states is not None and self.states.changed

    def give_up_large_snapshot(self) -> None:
        """Mark the state as changed after a failed checkpoint, so that a later checkpoint writes the snapshot."""
        self._collect()
        if self.states is not None:
            self.states.changed = True

    def _collect(self) -> None:
        """Add the snapshot that the checkpoint's thread was writing to `_snapshots`, if it is complete."""
        snapshot = self._in_progress
        if snapshot is not None and snapshot.is_published:
            self._in_progress = None
            self._add(snapshot.offset)

    def _add(self, offset: int) -> None:
        if offset not in self._snapshots:
            self._snapshots.add(offset)

    def _path(self, offset: int) -> str:
        return f"{self._directory}/{offset:020d}{SNAPSHOT_SUFFIX}"

    def _drop_superseded(self, segments: LogSegments) -> None:
        """Remove the snapshots that are not the newest one at or below the start of any segment."""
        # Only a compaction removes the starts of old segments.
        first = -(NEWEST_KEPT + RECENT_CHECKED) if segments.replacements == self._replacements else 0
        for offset, following in pairwise(self._snapshots[first : 1 - NEWEST_KEPT]):
            if not offset <= segments[segments.index_of(following - 1)].base_offset < following:
                self._disk.remove(self._path(offset))
                self._snapshots.remove(offset)
        self._replacements = segments.replacements

    @property
    def _newest_offset(self) -> int:
        return self._snapshots[-1] if self._snapshots else 0

    def truncate_to(self, offset: int) -> None:
        """Drop the snapshots above `offset` after a truncation. The state is loaded again when it is needed.

        An expiry or a promotion can have emptied the state after `offset`, although a transaction was open there."""
        if offset < self.empty_until:
            had_producers = offset <= self._marker_offset or offset < self._newest_offset
            self.empty_until = -1 if had_producers else offset
        self._marker_offset = min(self._marker_offset, offset - 1)
        self._drop_snapshots_above(offset)
        self._unload()

    def restart_at(self, offset: int) -> None:
        """Drop all snapshots and the state: the log has dropped all records, and continues at `offset`."""
        self._drop_snapshots_above(-1)
        self.empty_until, self._marker_offset = offset, -1
        self._unload()

    def adopt(self, states: ProducerStates, segments: LogSegments, end_offset: int) -> None:
        """Give an empty log the producer state of earlier records that it never had, and write a snapshot of it.

        Raises StorageError."""
        states.changed = True
        self.use(states)
        if states:
            self.empty_until = -1
            self._write(states, segments, end_offset)  # after a truncation, the state is restored from this snapshot

    def drop_above(self, recovery_point: int, first_offset: int) -> None:
        """Remove snapshots above the recovery point after a crash: they may include records that were lost.

        That at `first_offset`, the start of the first segment, stays: no batches are left to restore it from."""
        self._drop_snapshots_above(
            max(recovery_point, first_offset) if first_offset in self._snapshots else recovery_point
        )
        if self.empty_until > recovery_point:
            self.empty_until = -1

    def _drop_snapshots_above(self, offset: int) -> None:
        if self._in_progress is not None and self._in_progress.offset > offset:
            self._in_progress.cancel()
            self._collect()
            self._in_progress = None
        while self._snapshots and self._snapshots[-1] > offset:
            self._disk.remove(self._path(self._snapshots.pop()))

    def drop_deleted(self, segments: LogSegments) -> None:
        """Drop the snapshots before the first segment, except the newest one of the log.

        Their files stay as long as those of the deleted segments: after a crash, recovery may begin there."""
        self._collect()
        while len(self._snapshots) > 1 and self._snapshots[0] < segments[0].base_offset:
            segments.delete_later([self._path(self._snapshots.pop(0))])

    def _newest(self, log_start: int, end_offset: int) -> tuple[ProducerStates, int]:
        """Returns the newest known state at or below `end_offset`, and its offset."""
        self._collect()
        for index in reversed(range(self._snapshots.bisect_right(end_offset))):
            offset = self._snapshots[index]
            if offset < self.empty_until <= end_offset:
                break
            path = self._path(offset)
            is_lost = self._may_change_files and not self._disk.exists(path)
            try:
                return ProducerStates.decode(b"" if is_lost else self._disk.read_all(path), path), offset
            except CorruptionError:
                # An older snapshot and more batch headers give the same state.
                if self._may_change_files:
                    self._disk.remove(path)
                    self._snapshots.remove(offset)
        if 0 <= self.empty_until <= end_offset:
            return ProducerStates(), self.empty_until
        return ProducerStates(), log_start


def _segments_between(segments: Sequence[Segment], start_offset: int, end_offset: int) -> Sequence[Segment]:
    if start_offset >= end_offset:
        return ()
    base_of = attrgetter("base_offset")
    first = max(0, bisect_right(segments, start_offset, key=base_of) - 1)
    return segments[first : bisect_left(segments, end_offset, key=base_of)]


def _replay_segment(states: ProducerStates, segment: Segment, start_offset: int, end_offset: int) -> None:
    """Update `states` from `start_offset` to `end_offset` with the batches of `segment`."""
    if not segment.size_bytes:
        return
    start_offset = max(start_offset, segment.base_offset)
    for position, header in segment.scan_below(end_offset, segment.trusted_start(start_offset)):
        if header.producer_id >= 0 and header.base_offset >= start_offset:
            replay_stored_batch(states, header, segment.disk, segment.log_path, position)


def replay_stored_batch(states: ProducerStates, header: BatchHeader, disk: Disk, path: str, position: int) -> None:
    """Update `states` with a producer's batch in a segment file. Only a marker is read. Raises StorageError."""
    _replay_batch(states, header, partial(disk.pread, path, header.size_bytes, position))


def replay_batches(states: ProducerStates, records: Buffer) -> None:
    """Update the producer state `states` with each batch in `records`."""
    for position, header in iterate_batches(records):
        if header.producer_id >= 0:
            _replay_batch(states, header, partial(_part, records, position, header))


def _part(records: Buffer, position: int, header: BatchHeader) -> Buffer:
    return records[position : position + header.size_bytes]


def _replay_batch(states: ProducerStates, header: BatchHeader, read: Callable[[], Buffer]) -> AbortedTransaction | None:
    """Update `states` with one batch. Returns the transaction that it aborts, if any. `read` returns its bytes."""
    if header.is_control:
        return _end_transaction(states, header, header.base_offset, read)
    # Record the batch even if compaction has emptied it: its header still has the producer's sequence.
    states.update(header, header.base_offset)
    return None


def _end_transaction(
    states: ProducerStates, header: BatchHeader, offset: int, read: Callable[[], Buffer]
) -> AbortedTransaction | None:
    if not header.record_count:
        return None  # Compaction removed the record of the marker, because its transaction has no data left.
    batch = read()
    if not header.is_transactional:
        if read_control_type(batch, 0, header) is ControlType.MIRROR_PID_RESET:
            states.forget_all()
        return None
    marker = read_end_transaction_marker(batch, 0, header)
    aborted = marker.control_type is ControlType.ABORT
    return states.end_transaction(header, offset, marker.coordinator_epoch, aborted=aborted)


# A producer snapshot that is too large for the event loop: the checkpoint's thread writes it.
#
# The log may be truncated in the meantime. The snapshot then describes records that no longer exist, so its temporary
# file must not be renamed to `<offset>.snapshot`.


class LargeSnapshot:
    """A snapshot of the producers at the log end offset `offset`.

    `write`, `sync` and `publish` run on the checkpoint's thread."""

    __slots__ = ("_blocks", "_is_cancelled", "_lock", "_path", "_temporary", "is_published", "offset")

    def __init__(self, path: str, offset: int, blocks: Sequence[EncodedProducers]) -> None:
        self.offset = offset
        self.is_published = False
        self._path = path
        # All snapshots have the same temporary name, so a killed process leaves at most one file.
        self._temporary = f"{path.rpartition('/')[0]}/producers.tmp"
        self._blocks = blocks
        self._is_cancelled = False
        self._lock = threading.Lock()

    def write(self, disk: Disk) -> None:
        disk.write_new(self._temporary, snapshot_file(self._blocks))

    def sync(self, disk: Disk) -> None:
        disk.sync(self._temporary)

    def publish(self, disk: Disk) -> None:
        with self._lock:
            if not self._is_cancelled:
                disk.rename(self._temporary, self._path)
                self.is_published = True

    def cancel(self) -> None:
        """Keep `publish` from renaming the file, because the log was truncated.

        If the file has been renamed already, the caller must remove it."""
        with self._lock:
            self._is_cancelled = True
