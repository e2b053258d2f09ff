"""Offset index and time index of a segment: files of fixed-size, increasing entries with binary search.

Kafka's `.index` file maps offsets to positions in the segment file:

     0      4      8
     ┌──────┬──────┐
     │ last │ posi │   int32 last offset of a batch, relative to the segment's base offset
     │offset│ tion │   int32 position of that batch in the segment file
     └──────┴──────┘   one entry every `index.interval.bytes`; both fields increase

An entry has the last offset of its batch. The entry at or below a wanted offset therefore leads to a batch at or before
that offset.

Kafka's `.timeindex` file maps timestamps to offsets:

     0          8      12
     ┌──────────┬──────┐
     │ timestamp│offset│   int64 largest timestamp (ms) in the segment up to this entry
     └──────────┴──────┘   int32 last offset of the batch that has it, relative to the segment's base offset

Both fields increase. The last entry of a sealed segment has the segment's largest timestamp.

The index of an active segment is in memory. `flush` writes it to its file, at a checkpoint or when the segment is
sealed. The index of a sealed segment is searched in the file, with about twenty reads of one entry, so that a node with
many segments needs little memory.

As in Kafka, indexes have no checksum. Code that follows an entry verifies the batch at that position, and rebuilds the
index from the segment if it is wrong.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable
from itertools import takewhile
from struct import Struct
from typing import ClassVar, NamedTuple

from millstream.broker.log.files.disk import Disk
from millstream.checksum import crc32c
from millstream.wal import StorageError

OFFSET_ENTRY = Struct(">ii")
_unpack_entry = OFFSET_ENTRY.unpack_from

# How many index entries a lookup reads around the place where it expects the wanted one. Reading 1 KB costs as much as
# reading a single entry.
GUESSED_ENTRIES = 128
# How many times a lookup estimates the place of an entry before it falls back to a binary search. Only very uneven
# batch sizes need more than one estimate.
GUESSES_MAX = 4

TIME_ENTRY = Struct(">qi")
# A timestamp, and the last offset of the first batch that has it.
TimeEntry = tuple[int, int]

NO_TIMESTAMP = -1

NO_FILE = -1


class IndexFile:
    """An index file with entries of `entry.size` bytes. If `path` does not exist, the index has no entries."""

    __slots__ = ("_entries", "_flushed", "_path_size", "base_offset", "disk", "needs_sync", "path")
    entry: ClassVar[Struct]

    def __init__(self, disk: Disk, path: str, base_offset: int) -> None:
        self.disk = disk
        self.path = path
        self.base_offset = base_offset
        self.needs_sync = False
        self._entries: bytearray | None = None
        self._flushed = NO_FILE  # number of bytes of _entries that are in the file
        self._path_size: int | None = None  # size of a sealed index, read when first needed

    def expect_no_file(self) -> None:
        """Mark the index of a new segment as empty. It has no file yet, so its size need not be read from the disk."""
        self._path_size = 0

    def load(self) -> bytearray:
        """Read the entries into memory, where new ones are appended."""
        if self._entries is None:
            found = self.disk.read_if_exists(self.path)
            data = found or b""
            whole = len(data) - len(data) % self.entry.size
            if whole < len(data):
                # Remove a torn entry, so that the next entry is aligned.
                self.disk.truncate(self.path, whole)
            self._entries = bytearray(data[:whole])
            self._flushed = whole if found is not None else NO_FILE
        return self._entries

    def flush(self) -> None:
        """Write new entries to the file without a sync, and create the file if necessary."""
        if self._entries is None and self.disk.exists(self.path):
            return
        entries = self.load()
        if self._flushed != len(entries):
            self.needs_sync = True
            self.disk.append(self.path, [bytes(entries[max(self._flushed, 0) :])])
            self._flushed = len(entries)

    def seal(self) -> None:
        """Flush and release the memory. No entries follow."""
        self.flush()
        self._entries = None
        self._path_size = None

    def content(self, disk: Disk) -> bytes:
        """Returns all whole entries. Any thread may call this, with its own `disk`."""
        entries = self._entries
        data = (disk.read_if_exists(self.path) or b"") if entries is None else bytes(entries.copy())
        return data[: len(data) - len(data) % self.entry.size]

    def entry_count(self) -> int:
        return self.size_bytes() // self.entry.size

    def size_bytes(self) -> int:
        if self._entries is not None:
            return len(self._entries)
        if self._path_size is None:
            self._path_size = self.disk.size(self.path) if self.disk.exists(self.path) else 0
        return self._path_size

    def read_entry(self, slot: int) -> tuple[int, ...]:
        size = self.entry.size
        if self._entries is not None:
            return self.entry.unpack_from(self._entries, slot * size)
        data = self.disk.pread(self.path, size, slot * size)
        if len(data) < size:
            return (0,) * len(self.entry.unpack(bytes(size)))
        return self.entry.unpack(data)

    def read_entries(self, slot: int, count: int) -> bytes:
        start, end = slot * self.entry.size, (slot + count) * self.entry.size
        if self._entries is not None:
            return bytes(self._entries[start:end])
        return self.disk.pread(self.path, end - start, start)

    def floor_slot(self, field: int, target: int) -> int:
        """Returns the last slot whose `field` is at most `target`, or -1 if there is none."""
        return bisect_right(range(self.entry_count()), target, key=lambda slot: self.read_entry(slot)[field]) - 1

    def keep_entries(self, count: int) -> None:
        """Remove all entries from slot `count` on, in memory and in the file."""
        entries = self.load()
        kept = count * self.entry.size
        if kept >= len(entries):
            return
        del entries[kept:]
        if self._flushed > kept:
            self.needs_sync = True
            self.disk.truncate(self.path, kept)
            self._flushed = kept

    def replace(self, entries: bytes) -> None:
        """Replace all entries, in memory and in the file. Used when the index is rebuilt from its segment."""
        self.needs_sync = True
        self.disk.write_new(self.path, [entries])
        self._flushed = len(entries)
        self._path_size = None
        if self._entries is not None:
            self._entries = bytearray(entries)


class OffsetIndex(IndexFile):
    __slots__ = ()
    entry = OFFSET_ENTRY

    def append(self, last_offset: int, position: int) -> None:
        entries = self._entries or self.load()
        entries += OFFSET_ENTRY.pack(last_offset - self.base_offset, position)

    def floor(self, offset: int) -> tuple[int, int]:
        """Returns (last offset, position) of the last indexed batch that ends at or before `offset`, or (base offset,
        0)."""
        slot = self.floor_slot(0, offset - self.base_offset)
        if slot < 0:
            return self.base_offset, 0
        relative, position = self.read_entry(slot)
        return self.base_offset + relative, position

    def last_at(self, position: int, file_bytes: int) -> tuple[int, int]:
        """Returns (last offset, position) of the last indexed batch that begins at or before `position`, or (base
        offset, 0).

        Entries are spread almost evenly over the file of `file_bytes`, so one read at the estimated slot usually finds
        it."""
        low, low_position = 0, 0
        high, high_position = self.entry_count(), max(file_bytes, position + 1)
        for _ in range(GUESSES_MAX if high else 0):
            guess = low + (high - low) * (position - low_position) // (high_position - low_position)
            first = max(low, min(guess - GUESSED_ENTRIES // 2, high - GUESSED_ENTRIES))
            entries = self.read_entries(first, min(GUESSED_ENTRIES, high - first))
            found = self._last_in(entries, position)
            if found < 0 and first > low:
                high, high_position = first, _unpack_entry(entries)[1]
            elif 0 <= found == len(entries) // OFFSET_ENTRY.size - 1 and first + found + 1 < high:
                low, low_position = first + found, _unpack_entry(entries, found * OFFSET_ENTRY.size)[1]
            else:
                return self._absolute(entries, found)
        slot = self.floor_slot(1, position)
        return self._absolute(self.read_entries(slot, 1) if slot >= 0 else b"", 0)

    def _last_in(self, entries: bytes, position: int) -> int:
        slots = range(0, len(entries) - OFFSET_ENTRY.size + 1, OFFSET_ENTRY.size)
        return bisect_right(slots, position, key=lambda at: _unpack_entry(entries, at)[1]) - 1

    def _absolute(self, entries: bytes, place: int) -> tuple[int, int]:
        if place < 0 or len(entries) < OFFSET_ENTRY.size:
            return self.base_offset, 0
        relative, position = _unpack_entry(entries, place * OFFSET_ENTRY.size)
        return self.base_offset + relative, position

    def truncate_to(self, offset: int) -> None:
        """Keep entries of batches that end before `offset`."""
        self.load()
        self.keep_entries(self.floor_slot(0, offset - self.base_offset - 1) + 1)


class TimeIndex(IndexFile):
    __slots__ = ()
    entry = TIME_ENTRY

    def append_if_later(self, timestamp: int, offset: int) -> None:
        """Add an entry: records up to `offset` have at most this timestamp. Ignored unless both values increase."""
        last_timestamp, last_offset = self.last()
        if timestamp > last_timestamp and (offset > last_offset or not self.entry_count()):
            entries = self._entries or self.load()
            entries += TIME_ENTRY.pack(timestamp, offset - self.base_offset)

    def last(self) -> tuple[int, int]:
        """Returns (timestamp, offset) of the last entry, or (-1, base offset)."""
        if self._entries:  # the active segment has them in memory, and calls this for each new entry
            timestamp, relative = TIME_ENTRY.unpack_from(self._entries, -TIME_ENTRY.size)
            return timestamp, self.base_offset + relative
        return self._entry_at(self.entry_count() - 1)

    def last_two(self, field: int, target: int) -> tuple[TimeEntry, TimeEntry]:
        """Returns the last two entries whose `field` is at most `target`. A missing one is (-1, base offset)."""
        slot = self.floor_slot(field, target)
        return self._entry_at(slot - 1), self._entry_at(slot)

    def _entry_at(self, slot: int) -> tuple[int, int]:
        if slot < 0:
            return NO_TIMESTAMP, self.base_offset
        found, relative = self.read_entry(slot)
        return found, self.base_offset + relative

    def truncate_to(self, offset: int) -> None:
        """Keep entries of batches that end before `offset`."""
        self.load()
        self.keep_entries(self.floor_slot(1, offset - self.base_offset - 1) + 1)


# Kafka's `.txnindex` file: the aborted transactions of a segment, for read_committed consumers.
#
#      0     2            10             18            26                  34
#      ┌─────┬────────────┬──────────────┬─────────────┬───────────────────┐
#      │ver 0│ producer id│ first offset │ last offset │ last stable offset│
#      └─────┴────────────┴──────────────┴─────────────┴───────────────────┘
#
# An entry is in the segment that contains the abort marker (its last offset). `last stable offset` is that of the log
# after this transaction ended. It tells a reader that no later entry can affect earlier records.
#
# Most segments have no such file. Entries are written immediately. The recovery scan restores entries that a crash
# lost.

TRANSACTION_ENTRY = Struct(">hqqqq")
ENTRY_VERSION = 0


class AbortedTransaction(NamedTuple):
    producer_id: int
    first_offset: int
    last_offset: int  # offset of the marker
    last_stable_offset: int


def encode_aborted(entries: Iterable[AbortedTransaction]) -> bytes:
    return b"".join([TRANSACTION_ENTRY.pack(ENTRY_VERSION, *entry) for entry in entries])


def aborted_crc(entries: Iterable[AbortedTransaction]) -> int:
    return crc32c(encode_aborted(entries))


def decode_aborted(entries: bytes) -> list[AbortedTransaction]:
    """Decode entries of a transaction index. `entries` must not end with a partial one."""
    return [AbortedTransaction(*row[1:]) for row in TRANSACTION_ENTRY.iter_unpack(entries)]


class TransactionIndex:
    """The aborted transactions of one segment. The file is read when first needed.

    Its entries may be used once it `is_checked`, see aborted_transactions.py."""

    __slots__ = ("_entries", "disk", "is_checked", "needs_sync", "path")

    def __init__(self, disk: Disk, path: str, *, is_checked: bool) -> None:
        self.is_checked = is_checked
        self.needs_sync = False
        self.disk = disk
        self.path = path
        self._entries: list[AbortedTransaction] | None = None

    def entries(self) -> list[AbortedTransaction]:
        if self._entries is None:
            self._entries = self._read() if self.disk.exists(self.path) else []
        return self._entries

    def _read(self) -> list[AbortedTransaction]:
        data = self.disk.read_all(self.path)
        self.needs_sync = True  # a killed process may have truncated the file, and a power failure would undo that
        size = TRANSACTION_ENTRY.size
        whole = len(data) - len(data) % size
        if whole < len(data):
            self.disk.truncate(self.path, whole)
        return decode_aborted(data[:whole])

    def append(self, entry: AbortedTransaction) -> None:
        """Add an entry, in the file and in memory. Raises StorageError."""
        entries = self.entries()
        try:
            self.disk.append(self.path, [encode_aborted([entry])])
        except StorageError:
            self.forget()  # a part of the entry may be in the file
            raise
        entries.append(entry)

    def replace(self, entries: list[AbortedTransaction]) -> None:
        """Replace the file atomically and durably. Raises StorageError."""
        self.forget()
        self.disk.write_atomically(self.path, encode_aborted(entries))

    def below(self, offset: int) -> list[AbortedTransaction]:
        """Returns the entries whose marker is before `offset`, up to the first impossible one, such as zeros."""
        return list(takewhile(lambda entry: 0 <= entry.first_offset < entry.last_offset < offset, self.entries()))

    def truncate_to(self, offset: int) -> None:
        """Keep only the entries `below` this offset."""
        kept = self.below(offset)
        if len(kept) < len(self.entries()):
            self.needs_sync = True
            self.disk.truncate(self.path, len(kept) * TRANSACTION_ENTRY.size)
            self._entries = kept

    def clear(self) -> None:
        self.truncate_to(0)
        self.is_checked = True

    def forget(self) -> None:
        """Drop the cached entries, because the file may have changed."""
        self._entries = None
