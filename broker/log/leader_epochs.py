"""Leader epochs of a log and their start offsets (KIP-101, KIP-320). Replicas use them to find where their logs
diverge.

They are stored in Kafka's `leader-epoch-checkpoint`: version, count, then one `epoch start_offset` per line. The file
is written at checkpoints. Entries that a crash loses are restored by the recovery scan, because every batch has its
epoch.

Invariant: epochs and start offsets both increase strictly.
"""

from __future__ import annotations

import logging
from bisect import bisect_right
from collections.abc import Iterable
from operator import itemgetter

from millstream.broker.log.disk import Disk
from millstream.broker.log.segment import Segment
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

    def __init__(self) -> None:
        # (epoch, start offset) pairs. New epochs are always appended, so the list stays sorted.
        self._entries: list[tuple[int, int]] = []
        self.latest = UNDEFINED_EPOCH
        self.dirty = False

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


def load_leader_epochs(disk: Disk, directory: str, segments: Iterable[Segment], end_offset: int) -> LeaderEpochs:
    """Read the file of a log. If it is damaged or missing, restore the epochs of the batches before `end_offset`.

    Without the epochs, replicas could not find out where their logs diverge."""
    path = f"{directory}/{FILE_NAME}"
    data = disk.read_if_exists(path)
    if data is not None:
        try:
            return LeaderEpochs.decode(data, path)
        except CorruptionError as error:
            logger.warning("%s; the leader epochs are restored from the batches", error)
    epochs = LeaderEpochs()
    for segment in segments:
        if segment.base_offset >= end_offset:
            break
        for _, header in segment.scan():
            if header.base_offset >= end_offset:
                break
            epochs.assign(header.partition_leader_epoch, header.base_offset)
            if header.next_offset >= end_offset:
                break  # the rest may be incomplete after a crash
    return epochs
