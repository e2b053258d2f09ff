"""Leader epochs of a log and their start offsets (KIP-101, KIP-320). Replicas use them to find where their logs
diverge.

They are stored in Kafka's `leader-epoch-checkpoint`: version, count, then one `epoch start_offset` per line. The file
is written at checkpoints. Entries that a crash loses are restored by the recovery scan, because every batch has its
epoch. The node's checkpoint has a checksum of the others.

Invariant: epochs and start offsets both increase strictly.
"""

from __future__ import annotations

import logging
from bisect import bisect_right
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from itertools import zip_longest
from operator import itemgetter
from typing import final

from millstream.broker.log.files.disk import Disk
from millstream.broker.log.segments.batch_files import header_at
from millstream.broker.log.segments.log_segments import LogSegments
from millstream.checksum import crc32c
from millstream.wal import CorruptionError

logger = logging.getLogger(__name__)

FILE_NAME = "leader-epoch-checkpoint"
FORMAT_VERSION = 0
UNDEFINED_EPOCH = -1
UNDEFINED_OFFSET = -1
_EPOCH, _START_OFFSET = itemgetter(0), itemgetter(1)


class LeaderEpochs:
    """The epochs of one log. `dirty` is True if the file is out of date."""

    __slots__ = ("_entries", "dirty", "latest")

    def __init__(self, entries: Iterable[tuple[int, int]] = ()) -> None:
        # (epoch, start offset) pairs. New epochs are always appended, so the list stays sorted.
        self._entries: list[tuple[int, int]] = []
        self.latest = UNDEFINED_EPOCH
        self.dirty = False
        for epoch, start_offset in entries:
            self.assign(epoch, start_offset)

    @property
    def entries(self) -> list[tuple[int, int]]:
        """(epoch, start offset) pairs, oldest first."""
        return self._entries.copy()

    def entries_from(self, offset: int) -> list[tuple[int, int]]:
        """Returns the entries for the records from `offset` on."""
        return self._entries[max(0, self._index_of(offset)) :]

    def assign(self, epoch: int, start_offset: int) -> None:
        """Record that `epoch` starts at `start_offset`. Ignored if the epoch is not newer than the latest."""
        if epoch <= self.latest:
            return
        # Remove earlier epochs that start at or after this offset: they have no records, and so get no entry.
        self.truncate_from_end(start_offset)
        self._entries.append((epoch, start_offset))
        self.latest = epoch
        self.dirty = True

    def end_offset_for(self, epoch: int, log_end_offset: int) -> tuple[int, int]:
        """Returns the largest known epoch ≤ `epoch` and its exclusive end offset.

        The end is the start of the next epoch, or the log end offset. Returns (-1, -1) if `epoch` is newer than the
        latest."""
        if epoch == UNDEFINED_EPOCH or epoch > self.latest:
            return UNDEFINED_EPOCH, UNDEFINED_OFFSET
        if epoch == self.latest:
            return epoch, log_end_offset
        following = bisect_right(self._entries, epoch, key=_EPOCH)
        # If all known epochs are newer, the requested one ended at or before the first known start offset.
        known = self._entries[following - 1][0] if following else epoch
        return known, self._entries[following][1]

    def _index_of(self, offset: int) -> int:
        """Returns the index of the epoch in which `offset` was written, or -1 if it is before the first entry."""
        return bisect_right(self._entries, offset, key=_START_OFFSET) - 1

    def epoch_of(self, offset: int) -> int:
        """Returns the epoch in which `offset` was written, or -1 if it is before the first entry."""
        index = self._index_of(offset)
        return self._entries[index][0] if index >= 0 else UNDEFINED_EPOCH

    def truncate_from_end(self, end_offset: int) -> None:
        """Remove epochs that start at or after `end_offset`."""
        while self._entries and self._entries[-1][1] >= end_offset:
            self._entries.pop()
            self.dirty = True
        self.latest = self._entries[-1][0] if self._entries else UNDEFINED_EPOCH

    def truncate_from_start(self, start_offset: int) -> None:
        """Remove epochs that ended at or before `start_offset`. The epoch that contains it now starts there."""
        index = self._index_of(start_offset)
        if index < 0 or (index == 0 and self._entries[0][1] == start_offset):
            return
        self._entries[: index + 1] = [(self._entries[index][0], start_offset)]
        self.dirty = True

    def clear(self) -> None:
        self._entries.clear()
        self.latest = UNDEFINED_EPOCH
        self.dirty = True

    def checksum(self, start_offset: int, end_offset: int) -> int:
        """Returns a checksum of the epochs of the offsets in [start_offset, end_offset)."""
        entries = [(epoch, max(start, start_offset)) for epoch, start in self.entries_from(start_offset)]
        return crc32c(b"".join([b"%d %d\n" % entry for entry in entries if entry[1] < end_offset]))

    def encode(self) -> bytes:
        lines = [f"{FORMAT_VERSION}\n{len(self._entries)}\n"]
        lines += [f"{epoch} {start}\n" for epoch, start in self._entries]
        return "".join(lines).encode()

    @classmethod
    def decode(cls, data: bytes, path: str) -> LeaderEpochs:
        """Raises CorruptionError if `data` is not a leader epoch file."""
        epochs = cls()
        try:
            lines = data.decode().splitlines()
            version, count = int(lines[0]), int(lines[1])
            for line in lines[2:]:
                epoch, start = line.split(" ")
                epochs.assign(int(epoch), int(start))
        except (ValueError, IndexError) as error:
            raise CorruptionError(f"{path} is not a leader epoch file: {error}") from error
        if version != FORMAT_VERSION or count != len(epochs._entries):
            raise CorruptionError(
                f"{path} is not a leader epoch file: its header has version {version} and {count} entries"
            )
        epochs.dirty = False
        return epochs


@final
@dataclass(frozen=True, slots=True)
class StoredEpochs:
    """The leader epochs of the synced offsets of a log, before their file is read. `crc` is None if it is not known."""

    start_offset: int
    end_offset: int
    crc: int | None = None

    def checksum(self, start_offset: int, end_offset: int) -> int | None:
        return self.crc if (start_offset, end_offset) == (self.start_offset, self.end_offset) else None

    def load(self, segments: LogSegments) -> LeaderEpochs:
        """Read the file. If it is damaged, outdated or missing, restore the epochs from the batches.

        Raises StorageError."""
        path = f"{segments.directory}/{FILE_NAME}"
        if (data := segments.disk.read_if_exists(path)) is not None:
            try:
                return self._checked(LeaderEpochs.decode(data, path), segments, path)
            except CorruptionError as error:
                logger.warning("%s; the leader epochs are restored from the batches", error)
        return _of_batches(segments, self.start_offset, self.end_offset)

    def _checked(self, epochs: LeaderEpochs, segments: LogSegments, path: str) -> LeaderEpochs:
        epochs.truncate_from_end(self.end_offset)
        known_from = next((start for _, start in epochs.entries), self.end_offset)
        if known_from > self.start_offset and epochs.checksum(self.start_offset, self.end_offset) != self.crc:
            # A checkpoint replaces this file before it records the new log start offset. After a crash in between, the
            # deleted records are back, but the file no longer has their epochs.
            with suppress(CorruptionError):
                later, epochs = epochs, _of_batches(segments, self.start_offset, known_from)
                for epoch, start in later.entries:
                    epochs.assign(epoch, start)
        if self.crc not in (None, epochs.checksum(self.start_offset, self.end_offset)):
            raise CorruptionError(f"{path} is damaged or outdated")
        return epochs


def stored_start_offset(disk: Disk, directory: str) -> int:
    """Returns the offset at which the file's first epoch starts, or UNDEFINED_OFFSET. Raises StorageError."""
    path = f"{directory}/{FILE_NAME}"
    try:
        entries = LeaderEpochs.decode(disk.read_if_exists(path) or b"", path).entries
    except CorruptionError:
        return UNDEFINED_OFFSET
    return entries[0][1] if entries else UNDEFINED_OFFSET


def _of_batches(segments: LogSegments, start_offset: int, end_offset: int) -> LeaderEpochs:
    epochs = LeaderEpochs()
    wanted = [each for each in segments[segments.index_of(start_offset) :] if each.base_offset < end_offset]
    for segment, following in zip_longest(wanted, wanted[1:]):
        after = None if following is None else header_at(segments.disk, following.log_path, 0)
        for _, header in segment.scan_below(end_offset):
            epochs.assign(header.partition_leader_epoch, header.base_offset)
            if after is not None and after.partition_leader_epoch == epochs.latest:
                break  # epochs never decrease, so the rest of the segment has this one
    epochs.truncate_from_start(start_offset)
    return epochs
