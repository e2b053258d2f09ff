"""Entries that outlast the trimming of their segment, because their owner could not store them elsewhere yet.

    <sequence of the segment's first entry, 20 digits>.kept

    4 CRC-32C of the entries | 4 their bytes
    8 sequence | 1 kind | 4 payload bytes | payload             for each entry; big-endian

A file is durable before its segment is removed, and counts only after that. Entries are dropped oldest first, so those
of one owner never have a gap. Files are read and written in pieces, and a failed write leaves no temporary file.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from contextlib import closing, suppress

from millstream.checksum import crc32c
from millstream.wal.directory import KEPT_SUFFIX, TEMPORARY_SUFFIX, segment_first_sequence
from millstream.wal.entry_format import Entry
from millstream.wal.errors import CorruptionError, StorageError, storage_error, sync_error
from millstream.wal.filesystem import File, Filesystem

_ENVELOPE = struct.Struct(">II")
_HEADER = struct.Struct(">QBI")
COPY_PIECE_BYTES = 1024 * 1024
# A copy leaves as much space free as it takes, up to this size.
_MARGIN_BYTES_MAX = 16 * 1024 * 1024


class KeptEntries:
    """The kept entries of one journal. An owner is a prefix of payloads, and all have one length.

    The methods raise StorageError. Only the trimming thread may change the entries."""

    def __init__(self, filesystem: Filesystem, directory: str) -> None:
        self._filesystem = filesystem
        self._directory = directory
        try:
            found = [segment_first_sequence(name, KEPT_SUFFIX) for name in filesystem.list(directory)]
        except OSError as error:
            raise storage_error(error, "list", directory) from error
        # The first sequences of the segments that have a file, ascending. It is replaced, never changed.
        self.segments = sorted(each for each in found if each is not None)
        # The files have entries of no other owners. None until they were read.
        self._owners: frozenset[bytes] | None = None

    def path(self, segment: int) -> str:
        return f"{self._directory}/{segment:020d}{KEPT_SUFFIX}"

    def before(self, first_sequence: int) -> Iterator[Entry]:
        """The entries of the segments before the one that begins with `first_sequence`."""
        for segment in self.segments:
            if segment < first_sequence:
                yield from self.read(segment)

    def read(self, segment: int) -> Iterator[Entry]:
        """Verifies the whole file before the first entry."""
        path = self.path(segment)
        try:
            with closing(self._filesystem.open(path)) as file:
                position, end, crc = _ENVELOPE.size, file.size(), 0
                for start in range(position, end, COPY_PIECE_BYTES):
                    crc = crc32c(file.pread(COPY_PIECE_BYTES, start), crc)
                if end < position or _ENVELOPE.unpack(file.pread(position, 0)) != (crc, end - position):
                    raise CorruptionError(f"{path} is damaged: its checksum does not match; restore it from a copy")
                while position < end:
                    sequence, kind, size_bytes = _HEADER.unpack(file.pread(_HEADER.size, position))
                    position += _HEADER.size + size_bytes
                    yield Entry(sequence, kind, memoryview(file.pread(size_bytes, position - size_bytes)))
        except FileNotFoundError:
            raise CorruptionError(f"{path} was removed; restore it from a copy") from None
        except OSError as error:
            raise storage_error(error, "read", path) from error

    def has_room(self, size_bytes: int) -> bool:
        """A single piece is always tried, because the trim that it allows may be what ends a full disk."""
        try:
            needed_bytes = size_bytes + min(size_bytes, _MARGIN_BYTES_MAX)
            return size_bytes <= COPY_PIECE_BYTES or self._filesystem.free_bytes(self._directory) >= needed_bytes
        except OSError as error:
            raise storage_error(error, "determine the free space in", self._directory) from error

    def limit_to(self, owners: frozenset[bytes]) -> bool:
        """Durably drop the entries of all other owners. Returns False if the disk has no room for that."""
        known, self._owners = self._owners, None
        for segment in self.segments if known is None or not known <= owners else ():
            is_needed = bool(owners) and self._filesystem.exists(self.path(segment))
            size_bytes = owned_bytes(self.read(segment), owners) if is_needed else 0
            if not size_bytes:
                self._remove(segment)
            elif _ENVELOPE.size + size_bytes != self._file_bytes(segment):
                if not self.has_room(size_bytes):
                    return False
                self.store(segment, self.read(segment), owners)
        self._owners = owners
        return True

    def store(self, segment: int, entries: Iterable[Entry], owners: frozenset[bytes]) -> None:
        """Durably keep those `entries` of a segment that belong to the `owners` of the last `limit_to`."""
        path = self.path(segment)
        try:
            with closing(self._filesystem.open(path + TEMPORARY_SUFFIX, create=True)) as file:
                _write(file, _owned(entries, owners))
            self._filesystem.rename(path + TEMPORARY_SUFFIX, path)
        except (OSError, StorageError) as error:
            with suppress(OSError):  # then the next attempt or start removes it
                self._filesystem.remove(path + TEMPORARY_SUFFIX)
            if isinstance(error, OSError):
                raise storage_error(error, "write", path) from error
            raise
        self.segments = sorted({*self.segments, segment})
        try:
            self._filesystem.sync_directory(self._directory)
        except OSError as error:
            raise sync_error(error, "sync the directory of", path) from error

    def size_bytes(self) -> int:
        return sum(map(self._file_bytes, self.segments))

    def _file_bytes(self, segment: int) -> int:
        with suppress(OSError):  # a read reports it
            return self._filesystem.size(self.path(segment))
        return 0

    def _remove(self, segment: int) -> None:
        try:
            with suppress(FileNotFoundError):
                self._filesystem.remove(self.path(segment))
            self._filesystem.sync_directory(self._directory)
        except OSError as error:
            raise storage_error(error, "remove", self.path(segment)) from error
        self.segments = [each for each in self.segments if each != segment]


def owned_bytes(entries: Iterable[Entry], owners: frozenset[bytes]) -> int:
    """The space that the entries of these owners would take."""
    return sum(_HEADER.size + len(entry.payload) for entry in _owned(entries, owners))


def _owned(entries: Iterable[Entry], owners: frozenset[bytes]) -> Iterator[Entry]:
    length = len(next(iter(owners), b""))
    return (entry for entry in entries if bytes(entry.payload[:length]) in owners)


def _write(file: File, entries: Iterable[Entry]) -> None:
    """Each piece has its own sync, so that no commit waits behind the whole file."""
    file.truncate(0)
    file.append([bytes(_ENVELOPE.size)])
    piece, crc = bytearray(), 0
    for entry in entries:
        piece += _HEADER.pack(entry.sequence, entry.kind, len(entry.payload))
        piece += entry.payload
        if len(piece) >= COPY_PIECE_BYTES:
            file.append([piece])
            file.datasync()
            piece, crc = bytearray(), crc32c(piece, crc)
    if piece:
        file.append([piece])
    file.pwrite(_ENVELOPE.pack(crc32c(piece, crc), file.size() - _ENVELOPE.size), 0)
    file.datasync()
