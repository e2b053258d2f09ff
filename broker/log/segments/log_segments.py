"""The segments of one log.

`LogSegments` owns the list of segments and their files. It also knows which files changed since the last checkpoint,
and which files retention has deleted. `PartitionLog` decides when segments change.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from operator import attrgetter
from typing import overload

from millstream.broker.log.files.disk import LogDisk
from millstream.broker.log.segments.indexes import AbortedTransaction
from millstream.broker.log.segments.newest_writes import NewestWrites
from millstream.broker.log.segments.segment import Damage, Segment
from millstream.broker.log.segments.stored_slices import StoredSlices
from millstream.wal import CorruptionError, StorageError

# How many end positions of reads a log remembers. That many consumers can continue without an index lookup.
POSITIONS_KEPT = 32
# How many start positions of reads a log remembers. A reader that is up to this many fetches behind another one needs
# no index lookup.
USED_POSITIONS_KEPT = 4


class ReadPositions:
    """A cache from offset to (segment, file position), which saves index lookups for sequential readers.

    `_ends` has the offsets at which reads ended. `_used` has a few at which recent reads started."""

    __slots__ = ("_ends", "_used")

    def __init__(self) -> None:
        self._ends: dict[int, tuple[Segment, int]] = {}
        self._used: dict[int, tuple[Segment, int]] = {}

    def use(self, offset: int) -> tuple[Segment, int] | None:
        """Returns the segment and position for a read from `offset`, or None if they are not remembered.

        A found entry moves from `_ends` to the smaller `_used`. This reader will next ask for a later offset, so only
        another reader close behind it can still need the entry."""
        place = self._ends.pop(offset, None)
        if place is None:
            return self._used.get(offset)
        _keep(self._used, offset, place, USED_POSITIONS_KEPT)
        return place

    def remember(self, offset: int, segment: Segment, position: int) -> None:
        _keep(self._ends, offset, (segment, position), POSITIONS_KEPT)

    def clear(self) -> None:
        self._ends.clear()
        self._used.clear()


def _keep(places: dict[int, tuple[Segment, int]], offset: int, place: tuple[Segment, int], kept_max: int) -> None:
    places[offset] = place
    if len(places) > kept_max:
        del places[next(iter(places))]


@dataclass(slots=True)
class TruncationPoint:
    """Where a truncation ends the log. Batches are not split, so `offset` may be lower than requested."""

    segment_index: int
    offset: int
    position: int


@dataclass(slots=True)
class ChangedFiles:
    """Files that must be synced by a checkpoint. `deleted` files are removed once the checkpoint is durable."""

    files: list[str]
    directory: bool
    deleted: list[str]


class LogSegments(Sequence[Segment]):
    """Segments in the order of their base offsets. There is at least one; the last one is active."""

    __slots__ = (
        "_after_swap",
        "_changed_files",
        "_changed_segments",
        "_deleted_files",
        "_directory_changed",
        "_segments",
        "_taken_deleted_files",
        "active",
        "directory",
        "disk",
        "is_swapping",
        "newest_writes",
        "on_removed",
        "read_positions",
        "replacements",
        "stored_slices",
        "truncations",
        "writes_summaries",
    )

    def __init__(self, disk: LogDisk, directory: str, segments: Iterable[Segment]) -> None:
        self.disk = disk
        self.directory = directory
        self.truncations = 0  # how often `truncate` was called; a segment may have other batches afterwards
        self.replacements = 0  # how often `replace` was called
        # Called when segments are deleted or replaced. The log manager sets it.
        self.on_removed: Callable[[], None] | None = None
        self.is_swapping = False
        self._after_swap: tuple[Callable[[], None], ...] = ()
        self.writes_summaries = False  # the log manager sets it
        self.read_positions = ReadPositions()
        self.newest_writes = NewestWrites()
        self.stored_slices = StoredSlices(disk)
        # Sorted by base offset, because new segments are appended. A plain list, so that checkpoint threads can read
        # it.
        self._segments = list(segments)
        self._changed_segments: dict[int, Segment] = {}
        self._changed_files: dict[str, None] = {}  # an ordered set
        self._directory_changed = False
        self._deleted_files: list[str] = []
        self._taken_deleted_files: list[str] = []  # by the last checkpoint, which may not have discarded them yet
        self.active = self._segments[-1]

    def __repr__(self) -> str:
        return self.directory.rpartition("/")[2]

    def __len__(self) -> int:
        return len(self._segments)

    def __iter__(self) -> Iterator[Segment]:
        return iter(self._segments)

    @overload
    def __getitem__(self, index: int) -> Segment: ...

    @overload
    def __getitem__(self, index: slice) -> list[Segment]: ...

    def __getitem__(self, index: int | slice) -> Segment | list[Segment]:
        return self._segments[index]

    @property
    def size_bytes(self) -> int:
        return sum([segment.size_bytes for segment in self._segments])

    def base_offsets(self, *, modified_before_ms: int) -> list[int]:
        """Returns base offsets of segments whose newest record is not after `modified_before_ms`, or of all segments
        for -1."""
        return [
            segment.base_offset
            for segment in self._segments
            if modified_before_ms < 0 or segment.age_timestamp <= modified_before_ms
        ]

    def size_from(self, offset: int) -> int:
        """Returns the size of all segments from the one that contains `offset`."""
        return sum([segment.size_bytes for segment in self._segments[self.index_of(offset) :]])

    def index_of(self, offset: int) -> int:
        """Returns the index of the segment that would contain `offset`."""
        segments = self._segments
        if offset >= segments[-1].base_offset:
            return len(segments) - 1
        return max(0, bisect_right(segments, offset, key=attrgetter("base_offset")) - 1)

    def has(self, segment: Segment) -> bool:
        """Whether `segment` is still part of the log. False if it was deleted or replaced."""
        return self._segments[self.index_of(segment.base_offset)] is segment

    def aborted_transactions(
        self, start_offset: int, end_offset: int, aborted_in: Callable[[Segment], list[AbortedTransaction]]
    ) -> list[AbortedTransaction]:
        """Returns the aborted transactions with records in [start_offset, end_offset), in the order of their first
        records. Some clients require this order. `aborted_in` checks the transaction index of a segment."""
        found: list[AbortedTransaction] = []
        for segment in self._segments[self.index_of(start_offset) :]:
            index = segment.transaction_index
            entries = index.entries() if index.is_checked else aborted_in(segment)
            for place in range(bisect_left(entries, start_offset, key=attrgetter("last_offset")), len(entries)):
                entry = entries[place]
                if entry.first_offset < end_offset:
                    found.append(entry)
                if entry.last_stable_offset >= end_offset:
                    # Later entries belong to transactions that began after `end_offset`.
                    return sorted(found, key=attrgetter("first_offset"))
        return sorted(found, key=attrgetter("first_offset"))

    def forget_reads(self) -> None:
        """Clear the cached read positions and writes. Call it at every change of the segments, except appends."""
        self.read_positions.clear()
        self.newest_writes.clear()

    # --- damage ----------------------------------------------------------------------------------------------------

    @property
    def damaged(self) -> list[Segment]:
        return [segment for segment in self._segments if segment.damage]

    def set_damage(self, segment: Segment, damage: Sequence[Damage]) -> None:
        """Record the damaged ranges of a segment. From now on, reads omit these bytes, and no others.

        A marker file keeps the segment marked as damaged after a restart. The caller syncs its name. Raises
        StorageError if that file cannot be created or removed."""
        segment.damage = tuple(damage)
        segment.distrust()
        self.forget_reads()
        if damage:
            self.stored_slices.before_truncation(segment.log_path, damage[0].position)
            self.disk.create(segment.marker_path)
            self.disk.forget(segment.marker_path)
        else:
            self.disk.forget(segment.log_path)  # close the file: an operator may have replaced it with an intact copy
            self.disk.remove(segment.marker_path)

    # --- adding ----------------------------------------------------------------------------------------------------

    def add(self, segment: Segment) -> None:
        """Add a segment with a new base offset. It becomes the active one."""
        self._segments.append(segment)
        self.active = segment
        self._changed_segments[segment.base_offset] = segment
        self._directory_changed = True

    def seal_active(self) -> None:
        """Write the indexes of the active segment, and close the files that no more appends need.

        Only its batches stay open, because consumers are probably still reading them."""
        self.active.seal()
        self.disk.forget_all_but(self.active.log_path)

    def add_empty(self, log_end_offset: int) -> None:
        """Create a segment that starts at the end of the last batch.

        That is the log's end, except after a truncation in an offset gap. Consecutive segments always join, so that
        recovery can detect a missing one; see recovery.py."""
        try:
            base_offset = min(self.active.find_end_offset(), log_end_offset)
        except CorruptionError:
            base_offset = log_end_offset  # a batch header is damaged; the segment check will report it
        segment = Segment(self.disk, self.directory, base_offset, 0)
        self.disk.create(segment.log_path)
        self.add(segment)

    def add_aborted_transaction(self, entry: AbortedTransaction) -> None:
        index = self.active.transaction_index
        index.append(entry)
        self.file_changed(index.path)

    # --- removing --------------------------------------------------------------------------------------------------

    def release_files(self, segments: Iterable[Segment]) -> None:
        """Keep the files of `segments` open for fetch responses that still have to send bytes from them.

        Call it before the files are removed or replaced."""
        if self.on_removed is not None:
            self.on_removed()
        self.stored_slices.before_removal({segment.log_path for segment in segments})

    def truncation_point(self, offset: int) -> TruncationPoint:
        """Returns where a truncation to `offset` ends the log. `offset` must not be below the first segment."""
        index = self.index_of(offset)
        segment = self._segments[index]
        if (damage := segment.damage_at(offset)) is not None:
            return TruncationPoint(index, damage.start_offset, damage.position)
        found = segment.find_batch(offset) if segment.size_bytes else None
        if found is None:
            return TruncationPoint(index, offset, segment.size_bytes)
        return TruncationPoint(index, min(offset, found[1].base_offset), found[0])

    def truncate(self, point: TruncationPoint) -> str:
        """Drop all batches from `point` on. Returns the file that must be synced before the next append.

        Without this sync, a crash could restore the old batches after the new ones."""
        self.truncations += 1
        self.forget_reads()
        segment = self._segments[point.segment_index]
        self.stored_slices.before_truncation(segment.log_path, point.position)
        if segment is not self.active:
            self.drop_after(point.segment_index)
            self.disk.sync_directory(self.directory)
        self._changed_segments[segment.base_offset] = segment
        segment.truncate_to(point.offset, point.position)
        # Sync the directory at the next checkpoint: a truncation also removes producer snapshots, and a crash must not
        # restore them.
        self._directory_changed = True
        return segment.log_path

    def drop_after(self, index: int) -> None:
        """Remove the segments after this one. Sync the directory before it is cut, or a crash could leave a gap."""
        self.release_files(self._segments[index + 1 :])
        self._drop(self._segments[index + 1 :])

    def restart_at(self, offset: int) -> None:
        """Replace all segments by an empty one at `offset`. The caller syncs the directory."""
        self.release_files(self._segments)
        segment = Segment(self.disk, self.directory, offset, 0)
        old = [kept for kept in self._segments if kept.base_offset != offset]
        for path in segment.paths:
            self.disk.remove(path)
        self.disk.create(segment.log_path)
        self._segments.append(segment)
        self.active = segment
        self._drop(old)
        # If `offset` is below deleted segments, new segments can get the names of their files.
        for path in self.without_used(self._taken_deleted_files + self._deleted_files):
            self.disk.remove(path)
        self._deleted_files.clear()
        self._segments[:] = [segment]
        self._changed_segments = {offset: segment}
        self._directory_changed = True
        self.forget_reads()

    def _drop(self, dropped: list[Segment]) -> None:
        # Remove the newest segment first, so that the remaining ones have no gap if the process is killed here.
        for segment in reversed(dropped):
            self._segments.remove(segment)
            self.active = self._segments[-1]
            self._changed_segments.pop(segment.base_offset, None)
            for path in segment.paths:
                self.disk.remove(path)

    def delete_oldest(self, count: int) -> None:
        """Remove the first segments from the log. Their files stay until the next checkpoint is durable."""
        self.release_files(self._segments[:count])
        for segment in self._segments[:count]:
            self.delete_later(segment.paths)
            self._changed_segments.pop(segment.base_offset, None)
        del self._segments[:count]
        self.forget_reads()

    def delete_later(self, paths: Iterable[str]) -> None:
        """Have these files deleted when the next checkpoint is durable."""
        for path in filter(self.disk.exists, paths):
            self.disk.forget(path)
            self._changed_files.pop(path, None)
            self._deleted_files.append(path)

    # --- replacing: see compaction_swap.py -------------------------------------------------------------------------

    @contextmanager
    def swapping(self) -> Iterator[None]:
        """Closed segments are replaced in this `with` block. Truncations and retention must wait for its end."""
        assert not self.is_swapping, "compaction and repair exclude each other"
        self.is_swapping = True
        try:
            yield
        except StorageError:
            self._end_swap()
            raise
        self._end_swap()

    def _end_swap(self) -> None:
        callbacks, self._after_swap, self.is_swapping = self._after_swap, (), False
        for callback in callbacks:
            callback()

    def after_swap(self, callback: Callable[[], None]) -> None:
        assert self.is_swapping
        self._after_swap += (callback,)

    def move_file(self, segment: Segment, path: str) -> None:
        """Rename the `.log` file of a segment that will be replaced. It stays readable."""
        self.release_files([segment])
        self.disk.rename(segment.log_path, path)
        segment.log_path = path

    def replace(self, old: list[Segment], *, index_suffix: str) -> Segment:
        """Replace neighbouring segments by one in the list, whose `.log` file is in place. Returns that segment."""
        first = self._segments.index(old[0])
        new = Segment(self.disk, self.directory, old[0].base_offset)
        new.adopt_indexes(index_suffix)
        self.release_files(old)
        self.replacements += 1
        self._segments[first : first + len(old)] = [new]
        self.active = self._segments[-1]
        self.forget_reads()
        for segment in old:
            self._changed_segments.pop(segment.base_offset, None)
            for path in (segment.log_path, *segment.paths):
                self.disk.forget(path)
        return new

    def summarize(self, segment: Segment) -> None:
        if self.writes_summaries:
            with suppress(StorageError):  # the segment cannot be read, which a read or a check reports
                segment.summarize()

    # --- checkpoints -----------------------------------------------------------------------------------------------

    def active_changed(self) -> None:
        """Include the active segment in the next checkpoint."""
        self._changed_segments[self.active.base_offset] = self.active

    def file_changed(self, path: str) -> None:
        """Make the next checkpoint sync a producer snapshot or transaction index, and the directory that names it."""
        self._changed_files[path] = None
        self._directory_changed = True

    def directory_changed(self) -> None:
        """Make the next checkpoint sync the log's directory, so that created and removed files survive a crash."""
        self._directory_changed = True

    def take_changes(self) -> ChangedFiles:
        """Write the indexes and return all changes since the last call. Raises StorageError; the changes are then
        kept."""
        changed = self._changed_segments.values()
        for segment in changed:
            segment.flush_indexes()
            self.summarize(segment)
        files = [path for segment in changed for path in (segment.log_path, *segment.take_unsynced())]
        files += self._changed_files
        taken = ChangedFiles(files, self._directory_changed, self._deleted_files)
        self._changed_segments, self._changed_files = {}, {}
        self._directory_changed = False
        self._taken_deleted_files, self._deleted_files = self._deleted_files, []
        return taken

    def return_changes(self, changes: ChangedFiles) -> None:
        """Take back the changes of a failed checkpoint, so that the next one includes them."""
        self._changed_files.update(dict.fromkeys(changes.files))
        self._directory_changed |= changes.directory
        self._deleted_files = self.without_used(changes.deleted) + self._deleted_files

    def without_used(self, paths: list[str]) -> list[str]:
        """Returns the paths that no segment uses. After `restart_at`, a new segment may have the name of a deleted one.

        Can be called from any thread."""
        last_offset = max((int(path.rpartition("/")[2][:20]) for path in paths), default=-1)
        segments = self._segments.copy()
        candidates = segments[: bisect_right(segments, last_offset, key=attrgetter("base_offset"))]
        used = {path for segment in candidates for path in segment.paths}
        return [path for path in paths if path not in used]
