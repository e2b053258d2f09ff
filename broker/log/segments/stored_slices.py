"""Whole batches that are sent to a consumer directly from the segment file, without copying them through this process.

A slice is created when a fetch is read, and used while its response is sent. With a slow client, that takes long. A
slice normally keeps no file open. Otherwise a thousand slow consumers would need a thousand descriptors.

    the log changes by                effect on its slices
    an append                         none: a slice ends at or before the written end
    removing or replacing a segment   they hold the old file open, if a descriptor is free (`Disk.hold`)
    truncating a segment              those that end after the cut are invalid

A slice outlives the check of its batches (trusted_ranges.py). It then verifies them again before it yields more bytes,
and is invalid if they have changed.

The client was already promised the length of an invalid slice. So its connection is closed, and it fetches again.

`sendfile` does not copy, so a truncation also changes bytes that wait in a socket. Consumers see this only after an
unclean election. As with Kafka, the checksum of such a batch is wrong.
"""

from __future__ import annotations

from collections.abc import Set
from dataclasses import dataclass
from weakref import WeakSet

from millstream.broker.log.files.disk import HeldFile, LogDisk
from millstream.broker.log.segments.batch_files import are_intact
from millstream.broker.log.segments.trusted_ranges import TRUSTED_S
from millstream.wal import CorruptionError, StorageError

# A value for `stored_bytes_min` that no read reaches. With it, a read always returns the bytes in memory.
NEVER_STORED = 1 << 62


@dataclass(slots=True)
class SliceCheck:
    """The batches that a read has checked, and until when that counts. A slice shares it with its rests."""

    position: int
    end_position: int
    first_header: bytes
    end_offset: int
    expires_s: float


class StoredSlices:
    """The slices of one log that are not sent yet. A slice leaves the set when nothing refers to it."""

    __slots__ = ("_unsent", "disk")

    def __init__(self, disk: LogDisk) -> None:
        self.disk = disk
        # Created on first use: most logs of a large node never have a slice.
        self._unsent: WeakSet[StoredSlice] | None = None

    def add(self, path: str, position: int, check: SliceCheck) -> StoredSlice:
        if self._unsent is None:
            self._unsent = WeakSet()
        stored = StoredSlice(self, path, position, check)
        self._unsent.add(stored)
        return stored

    def before_removal(self, paths: Set[str]) -> None:
        """Let the slices of these files hold them open, before they are removed or replaced.

        All slices of a file share one descriptor."""
        affected = [stored for stored in self._read_by_path() if stored.path in paths]
        held = {path: self.disk.hold(path) for path in sorted({stored.path for stored in affected})}
        for stored in affected:
            stored.held = held[stored.path]
            stored.is_lost = stored.held is None

    def before_truncation(self, path: str, size_bytes: int) -> None:
        for stored in self._read_by_path():
            if stored.path == path and stored.position + len(stored) > size_bytes:
                stored.is_lost = True

    def _read_by_path(self) -> list[StoredSlice]:
        """The valid slices that do not hold their file open."""
        return [stored for stored in self._unsent or () if stored.held is None and not stored.is_lost]


class StoredSlice:
    __slots__ = ("__weakref__", "_check", "_slices", "held", "is_lost", "path", "position")

    def __init__(self, slices: StoredSlices, path: str, position: int, check: SliceCheck) -> None:
        """Internal. Call `StoredSlices.add`."""
        self._slices = slices
        self.path = path
        self.position = position
        self._check = check
        # Only `StoredSlices` changes `held` and `is_lost`.
        self.held: HeldFile | None = None
        self.is_lost = False

    def __len__(self) -> int:
        return self._check.end_position - self.position

    @property
    def first_header(self) -> bytes:
        """The header of the first batch that was read, also in the rest of a slice."""
        return self._check.first_header

    def without(self, count: int) -> StoredSlice:
        """Returns the rest of the slice after the first `count` bytes."""
        rest = self._slices.add(self.path, self.position + count, self._check)
        rest.held, rest.is_lost = self.held, self.is_lost
        return rest

    def descriptor(self) -> int | None:
        """Returns the descriptor of the file for an immediate system call, or None if the file system has none.

        Raises StorageError if the slice is invalid or the file cannot be opened."""
        self._renew_check()
        return self.held.descriptor() if self.held is not None else self._disk().descriptor(self.path)

    def read(self, size_bytes_max: int = NEVER_STORED) -> bytes:
        """Returns the bytes of the slice, at most the first `size_bytes_max`.

        Raises StorageError if the slice is invalid, or if the file cannot be opened or is too short."""
        self._renew_check()
        return self._read(min(len(self), size_bytes_max), self.position)

    def _renew_check(self) -> None:
        check, now_s = self._check, self._slices.disk.volume.now_s()
        if now_s < check.expires_s:
            return
        has_header = self._read(len(check.first_header), check.position) == check.first_header
        if not has_header or not are_intact(self._read, check.position, check.end_position, check.end_offset):
            raise CorruptionError(f"{self.path} has changed since its check, after byte {check.position}")
        check.expires_s = now_s + TRUSTED_S

    def _read(self, length: int, position: int) -> bytes:
        if self.held is not None:
            data = self.held.pread(length, position)
        else:
            data = self._disk().pread(self.path, length, position)
        if len(data) < length:
            raise CorruptionError(f"{self.path} is shorter than the {self._check.end_position} bytes written to it")
        return data

    def _disk(self) -> LogDisk:
        disk = self._slices.disk
        if self.is_lost or disk.is_closed:
            raise StorageError(f"{self.path} was truncated meanwhile, or it was removed and could not be kept open")
        return disk
