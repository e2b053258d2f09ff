"""Entries that outlast the trimming of their segment, because their owner could not store them elsewhere yet.

    <sequence of the segment's first entry, 20 digits>.kept     with the checksum of `write_checked`

    8 sequence | 1 kind | 4 payload bytes | payload             for each entry; big-endian

A file is durable before its segment is removed, and counts only after that. Entries are dropped oldest first, so those
of one owner never have a gap.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress

from millstream.wal.atomic_file import read_checked, write_checked
from millstream.wal.directory import KEPT_SUFFIX, segment_first_sequence
from millstream.wal.entry_format import Entry
from millstream.wal.errors import CorruptionError, storage_error
from millstream.wal.filesystem import Buffer, Filesystem

_HEADER = struct.Struct(">QBI")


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
        data = read_checked(self._filesystem, self.path(segment))
        if data is None:
            raise CorruptionError(f"{self.path(segment)} was removed; restore it from a copy")
        view, position = memoryview(data), 0
        while position < len(view):
            sequence, kind, size_bytes = _HEADER.unpack_from(view, position)
            position += _HEADER.size + size_bytes
            yield Entry(sequence, kind, view[position - size_bytes : position])

    def limit_to(self, owners: frozenset[bytes]) -> None:
        """Durably drop the entries of all other owners."""
        known, self._owners = self._owners, None
        if known is None or not known <= owners:
            for segment in self.segments:
                is_needed = bool(owners) and self._filesystem.exists(self.path(segment))
                self.store(segment, self.read(segment) if is_needed else (), owners)
        self._owners = owners

    def store(self, segment: int, entries: Iterable[Entry], owners: frozenset[bytes]) -> None:
        """Durably keep those `entries` of a segment that belong to the `owners` of the last `limit_to`."""
        length = len(next(iter(owners), b""))
        parts: list[Buffer] = []
        for entry in entries:
            if bytes(entry.payload[:length]) in owners:
                parts += _HEADER.pack(entry.sequence, entry.kind, len(entry.payload)), bytes(entry.payload)
        if parts:
            self.segments = sorted({*self.segments, segment})  # first, because a failed write may leave the file
            write_checked(self._filesystem, self.path(segment), b"".join(parts))
        elif segment in self.segments:
            self._remove(segment)

    def _remove(self, segment: int) -> None:
        try:
            with suppress(FileNotFoundError):
                self._filesystem.remove(self.path(segment))
            self._filesystem.sync_directory(self._directory)
        except OSError as error:
            raise storage_error(error, "remove", self.path(segment)) from error
        self.segments = [each for each in self.segments if each != segment]
