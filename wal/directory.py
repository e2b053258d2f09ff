"""Files of one journal: naming, creation, reuse and removal.

    00000000000000000001.wal      a segment, named after the sequence of its first entry
    00000000000000000001.spare    a trimmed segment, cut to its frames or wiped; deleted when the journal opens
    zeros.spare                   a spare segment filled with zeros, possibly incomplete; deleted when the journal opens
    00000000000000000001.wal.tmp  an incomplete new file; deleted when the journal opens

Other files in the directory are left alone.

Invariant: a `.wal` file always has a valid, durable header with the sequence from its name, because the header is
synced before the rename. Segments are removed oldest first, with a directory sync after each. After a crash, the
remaining segments are therefore always contiguous.
"""

from __future__ import annotations

import re
from collections import deque
from collections.abc import Callable
from contextlib import closing, suppress

from millstream.wal.errors import StorageError, storage_error, syncing
from millstream.wal.filesystem import BLOCK_BYTES, File, Filesystem
from millstream.wal.linux import drop_cached_pages
from millstream.wal.segment_file import SegmentFile, SegmentHeader

SEGMENT_SUFFIX = ".wal"
SPARE_SUFFIX = ".spare"
KEPT_SUFFIX = ".kept"
TEMPORARY_SUFFIX = ".tmp"
PREPARED_NAME = "zeros.spare"
_LEFTOVER = re.compile(r"[0-9]{20}\.(spare|wal\.tmp|kept\.tmp)|zeros\.spare")


def segment_first_sequence(name: str, suffix: str = SEGMENT_SUFFIX) -> int | None:
    """Return the sequence in a segment's file name, or None if `name` is not a segment's file name."""
    stem = name.removesuffix(suffix)
    if stem == name or len(stem) != 20 or not stem.isascii() or not stem.isdigit():
        return None
    return int(stem)


def is_journal_leftover(name: str) -> bool:
    """Whether this is a spare or incomplete segment, which a closed journal does not need."""
    return _LEFTOVER.fullmatch(name) is not None


def is_journal_file(name: str) -> bool:
    has_entries = any(segment_first_sequence(name, suffix) is not None for suffix in (SEGMENT_SUFFIX, KEPT_SUFFIX))
    return has_entries or is_journal_leftover(name)


def remove_own_files(filesystem: Filesystem, directory: str, is_own: Callable[[str], bool]) -> list[str]:
    """Remove the files whose names `is_own` accepts, and then the directory if it is empty. May raise OSError.

    Returns the names that are left."""
    names = filesystem.list(directory) if filesystem.exists(directory) else []
    left = [name for name in names if not is_own(name)]
    for name in filter(is_own, names):
        with suppress(FileNotFoundError):
            filesystem.remove(f"{directory}/{name}")
    if not left:
        with suppress(FileNotFoundError):
            filesystem.remove_directory(directory)
    return left


def parent_of(path: str) -> str:
    head, _, _ = path.rstrip("/").rpartition("/")
    return head or ("/" if path.startswith("/") else ".")


def make_directory_durably(filesystem: Filesystem, path: str) -> None:
    """Create `path` and its missing parents so that their names survive a crash. May raise OSError.

    Creates and syncs one level at a time. The parent of the deepest existing directory is synced too, because a killed
    process may have created that directory without syncing its name.
    """
    missing = []
    while not filesystem.exists(path):
        missing.append(path)
        path = parent_of(path)
    # If this process may not read the parent directory, it did not create the entries in it. They existed before, so
    # they need no sync.
    with suppress(PermissionError):
        filesystem.sync_directory(parent_of(path))
    for directory in reversed(missing):
        filesystem.make_directory(directory)
        filesystem.sync_directory(parent_of(directory))


class JournalDirectory:
    """Segments and spare segments of one journal.

    The committer thread creates segments. One other thread trims segments and prepares spares.
    """

    __slots__ = ("_prepared", "_spares", "erased_below", "filesystem", "path")

    def __init__(self, filesystem: Filesystem, path: str) -> None:
        self.filesystem = filesystem
        self.path = path
        # Files with bytes of entries below this sequence are not reused.
        self.erased_below = 0
        # The first sequences of the trimmed segments that are kept, oldest first.
        self._spares: deque[int] = deque()
        # The zero-filled spare, at most one. It is separate from trimmed segments because the journal switches to it
        # immediately instead of waiting until the active segment is full.
        self._prepared: deque[str] = deque()

    def prepare(self) -> list[int]:
        """Create the directory, delete leftover files and sync. Returns the first sequences of all segments, ascending.

        The sync is also needed after `kill -9`: names that are visible now may not be durable yet.
        """
        try:
            make_directory_durably(self.filesystem, self.path)
            for name in self.filesystem.list(self.path):
                if is_journal_leftover(name):
                    self.filesystem.remove(f"{self.path}/{name}")
            self.filesystem.sync_directory(self.path)
            return self.segments()
        except OSError as error:
            raise storage_error(error, "open the journal in", self.path) from error

    def segments(self) -> list[int]:
        sequences = map(segment_first_sequence, self.filesystem.list(self.path))
        return sorted(sequence for sequence in sequences if sequence is not None)

    def segment_path(self, first_sequence: int) -> str:
        return f"{self.path}/{first_sequence:020d}{SEGMENT_SUFFIX}"

    def _spare_path(self, first_sequence: int) -> str:
        return f"{self.path}/{first_sequence:020d}{SPARE_SUFFIX}"

    def open_segment(self, first_sequence: int) -> File:
        path = self.segment_path(first_sequence)
        try:
            return self.filesystem.open(path)
        except OSError as error:
            raise storage_error(error, "open", path) from error

    @property
    def has_prepared(self) -> bool:
        return bool(self._prepared)

    @property
    def has_spare(self) -> bool:
        return bool(self._prepared or self._spares)

    def free_bytes(self) -> int:
        try:
            return self.filesystem.free_bytes(self.path)
        except OSError as error:
            raise storage_error(error, "determine the free space in", self.path) from error

    def create_spare(self, size_bytes: int) -> ZeroFilledSpare:
        return ZeroFilledSpare(self.filesystem, f"{self.path}/{PREPARED_NAME}", size_bytes)

    def add_prepared_spare(self, spare: ZeroFilledSpare) -> None:
        assert not self._prepared, "a prepared spare already exists"
        self._prepared.append(spare.path)

    def create_segment(self, header: SegmentHeader) -> SegmentFile:
        """Create an empty segment with a durable header and name. May raise OSError.

        Reuses the blocks of a spare segment if there is one.
        """
        path, is_prepared = self.segment_path(header.first_sequence), bool(self._prepared)
        spare = None if is_prepared else self._take_spare(is_erased=False)
        source = path + TEMPORARY_SUFFIX if spare is None else self._spare_path(spare)
        try:
            segment = self._begin_segment(self._prepared[0] if is_prepared else source, path, header)
        except OSError:
            if spare is not None:
                self._spares.appendleft(spare)
            raise
        if is_prepared:
            self._prepared.clear()  # not before the rename: the next spare gets the same name
        segment.oldest_sequence = spare or header.first_sequence
        return segment

    def _take_spare(self, *, is_erased: bool) -> int | None:
        """Take the oldest spare of that kind. Both threads call it."""
        for spare in self._spares.copy():
            if (spare < self.erased_below) == is_erased:
                with suppress(ValueError):  # the other thread has taken it
                    self._spares.remove(spare)
                    return spare
        return None

    def _begin_segment(self, source: str, path: str, header: SegmentHeader) -> SegmentFile:
        file = self.filesystem.open(source, create=True)
        try:
            # A whole block of a spare is overwritten, for the same reason as in `SegmentFile.place_frame`.
            sector = header.encode()
            file.write_durably([sector.ljust(BLOCK_BYTES, b"\0") if file.size() >= BLOCK_BYTES else sector], 0)
            self.filesystem.rename(source, path)
            with syncing():
                self.filesystem.sync_directory(self.path)
        except BaseException:
            file.close()
            raise
        return SegmentFile(file, path, header)

    def remove_spares(self, kept_count: int) -> None:
        """Remove all trimmed segments but `kept_count`. If that fails, the next start removes them."""
        while len(self._spares) > kept_count:
            with suppress(IndexError, OSError):
                self.filesystem.remove(self._spare_path(self._spares.pop()))

    def remove_erased_spares(self) -> bool:
        """Returns whether there were any. Raises StorageError."""
        has_removed = False
        while (spare := self._take_spare(is_erased=True)) is not None:
            try:
                with suppress(FileNotFoundError):
                    self.filesystem.remove(self._spare_path(spare))
            except OSError as error:
                self._spares.appendleft(spare)
                raise storage_error(error, "remove", self._spare_path(spare)) from error
            has_removed = True
        return has_removed

    def retire_segment(self, first_sequence: int, size_bytes: int, *, reusable_bytes: range, spares_max: int) -> None:
        """Remove the oldest segment durably, or keep its blocks as a spare if its size is in `reusable_bytes`."""
        path, spare = self.segment_path(first_sequence), self._spare_path(first_sequence)
        keep = len(self._spares) < spares_max and size_bytes in reusable_bytes and first_sequence >= self.erased_below
        try:
            # The file is already gone if an earlier attempt failed in the directory sync.
            with suppress(FileNotFoundError):
                if keep:
                    self.filesystem.rename(path, spare)
                else:
                    self.filesystem.remove(path)
            # Sync now, for two reasons after a crash: a reused spare must not reappear under its old name, and this
            # segment must not reappear without the next one.
            self.filesystem.sync_directory(self.path)
            if keep:
                self._keep_spare(first_sequence, size_bytes)
        except OSError as error:
            raise storage_error(error, "remove the trimmed segment", path) from error

    def wipe_segment(self, first_sequence: int, size_bytes: int) -> None:
        """Remove the oldest segment durably, and make its file the prepared spare by overwriting its frames with zeros.

        The segment must be erased, and its file must have only zeros after `size_bytes`. If it cannot be overwritten,
        it is deleted."""
        assert first_sequence < self.erased_below and not self._prepared
        path, spare_path = self.segment_path(first_sequence), self._spare_path(first_sequence)
        try:
            self.filesystem.rename(path, spare_path)
            self._spares.append(first_sequence)  # no segment takes an erased spare, and the next trim removes it
            self.filesystem.sync_directory(self.path)  # a file with zeros must not reappear as a segment
        except OSError as error:
            raise storage_error(error, "remove the trimmed segment", path) from error
        spare = ZeroFilledSpare(self.filesystem, spare_path, size_bytes + -size_bytes % BLOCK_BYTES)
        try:
            while not spare.step():
                continue
        except StorageError:
            self.remove_erased_spares()
        else:
            self._spares.remove(first_sequence)
            self.add_prepared_spare(spare)

    def _keep_spare(self, first_sequence: int, size_bytes: int) -> None:
        """Cut off what is left of earlier uses. No later use may ever reach that far."""
        path = self._spare_path(first_sequence)
        try:
            with closing(self.filesystem.open(path)) as file:
                if file.size() > size_bytes:
                    file.truncate(size_bytes)
        except OSError:
            with suppress(FileNotFoundError):
                self.filesystem.remove(path)
        else:
            self._spares.append(first_sequence)


# A spare segment filled with zeros in advance, so that frames overwrite existing blocks instead of extending the file.
#
# Allocating blocks without writing them does not help: the file system still records metadata at the first write. The
# file keeps a `.spare` name until a segment uses it. After a crash, it is deleted when the journal opens.

# A spare is filled with zeros in pieces of this size, each with its own sync. A concurrent commit has to wait for that
# sync, so the pieces are small.
PIECE_BYTES = 256 * 1024


class ZeroFilledSpare:
    """Fills the first `size_bytes` of a spare segment with zeros. Only one thread may use it."""

    __slots__ = ("_file", "_filesystem", "_position", "_size_bytes", "path")

    def __init__(self, filesystem: Filesystem, path: str, size_bytes: int) -> None:
        self.path = path
        self._filesystem = filesystem
        self._size_bytes = size_bytes
        self._position = 0
        self._file: File | None = None

    def step(self) -> bool:
        """Write and sync the next piece. Returns True when the file is complete.

        Raises StorageError on failure, after deleting the file.
        """
        try:
            if self._file is None:
                self._file = self._filesystem.open(self.path, create=True)
            zeros = bytes(min(PIECE_BYTES, self._size_bytes - self._position))
            self._file.write_durably([zeros], self._position)
            self._position += len(zeros)
            if (descriptor := self._file.descriptor()) is not None:
                # Linux caches these writes in large folios, which would make each small commit slower.
                with suppress(OSError):
                    drop_cached_pages(descriptor)
            is_complete = self._position >= self._size_bytes
            if is_complete:
                self.close()
        except OSError as error:
            self.abandon()
            raise storage_error(error, "prepare a journal segment in", self.path) from error
        return is_complete

    def abandon(self) -> None:
        """Close and delete the file."""
        with suppress(OSError):
            self.close()
        with suppress(OSError):
            self._filesystem.remove(self.path)

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None
