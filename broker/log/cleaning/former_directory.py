"""Compares the former directory of a failed replica with its new copy, batch by batch.

| in the former directory | is no longer needed if |
|---|---|
| an intact batch | the copy has it intact, with the same offset, leader epoch and checksum |
| a batch before the copy's start | both have one history |
| a batch of a compacted topic | both have one history, and the copy has that leader epoch there, or has dropped it |
| bytes after a corrupt or torn batch | both have one history, and only compaction has left gaps in the copy |

They have one history if the topic id or an equal batch shows that the topic is the same, and no unclean election came
after the last former batch.

The copy can lack records after an unclean election, or if they were never committed. The directory then stays.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator
from contextlib import suppress

from millstream.broker.log.files.disk import Disk
from millstream.broker.log.files.own_files import METADATA_FILE, partition_files
from millstream.broker.log.files.partition_directory import decode_metadata
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.batch_files import unless_damaged, verified_batches
from millstream.broker.log.segments.leader_epochs import LeaderEpochs
from millstream.protocol.records import BatchHeader
from millstream.wal import CorruptionError, StorageError

# In place of an offset: the files do not show whether the copy has all records.
UNPROVEN = -1


class CopyComparison:
    """One comparison with the records of `copy` below `end_offset`. Create it on the event loop."""

    def __init__(self, copy: PartitionLog, end_offset: int, unclean_leader_epoch: int) -> None:
        self._topic_id = copy.topic_id
        self._is_compacted = copy.config.compact
        self._start_offset, self._end_offset = copy.log_start_offset, end_offset
        self._epochs = LeaderEpochs(copy.leader_epochs.entries)
        self._files = [(each.log_path, each.size_bytes) for each in copy.segments]
        self._unclean_leader_epoch = unclean_leader_epoch
        self._has_gap = self._has_unread_bytes = False

    def lacking_offset(self, disk: Disk, directory: str) -> int | None:
        """The first offset that only `directory` has, UNPROVEN, or None. For a worker thread. Raises StorageError."""
        copied = self._copied(disk)
        own, last_epoch, has_equal, has_dropped = next(copied, None), 0, False, False
        for former in self._former(disk, directory):
            last_epoch = former.partition_leader_epoch
            while own and own.base_offset < former.base_offset:
                own = next(copied, None)
            if own == former:
                has_equal = True
            elif former.next_offset <= self._start_offset or self._may_be_compacted(former, own):
                has_dropped = True
            else:
                return former.last_offset
        if self._has_unread_bytes or has_dropped:
            deque(copied, maxlen=0)  # verifies the rest of the copy, which has the records that replace these
        if self._has_unread_bytes and self._has_gap and not self._is_compacted:
            return UNPROVEN
        has_one_history = last_epoch >= self._unclean_leader_epoch and (has_equal or self._has_id(disk, directory))
        return None if has_one_history or not (has_dropped or self._has_unread_bytes) else UNPROVEN

    def _copied(self, disk: Disk) -> Iterator[BatchHeader]:
        next_offset = self._start_offset
        for path, size_bytes in self._files:
            position = 0
            for _, _, header in verified_batches(disk, path, 0, size_bytes):
                if header.next_offset > self._end_offset:
                    return
                self._has_gap |= header.next_offset - next_offset > header.record_count
                position, next_offset = position + header.size_bytes, max(next_offset, header.next_offset)
                yield header
            if position < size_bytes:
                raise CorruptionError(f"{path} has changed, or is damaged at byte {position}")

    def _former(self, disk: Disk, directory: str) -> Iterator[BatchHeader]:
        for path in record_files(disk, directory):
            position, size_bytes = 0, disk.size(path)
            with unless_damaged():
                for _, _, header in verified_batches(disk, path, 0, size_bytes):
                    position += header.size_bytes
                    yield header
            self._has_unread_bytes |= position < size_bytes

    def _may_be_compacted(self, batch: BatchHeader, following: BatchHeader | None) -> bool:
        """`following` is the copy's next batch. The copy knows an epoch only from its first batch that is left."""
        epoch, own_epoch = batch.partition_leader_epoch, self._epochs.epoch_of(batch.last_offset)
        fits_gap = (
            following is not None
            and batch.next_offset <= following.base_offset
            and own_epoch < epoch <= following.partition_leader_epoch
        )
        return self._is_compacted and (own_epoch == epoch or fits_gap) and batch.next_offset <= self._end_offset

    def _has_id(self, disk: Disk, directory: str) -> bool:
        with suppress(StorageError):
            return decode_metadata(disk.read_all(f"{directory}/{METADATA_FILE}"), directory) == self._topic_id
        return False


def record_files(disk: Disk, directory: str) -> list[str]:
    """The paths of the files that may have records which the log had not replaced or deleted. Raises StorageError."""
    paths = (f"{directory}/{name}" for name in partition_files(disk, directory))
    return [path for path in paths if path.endswith((".log", ".log.swap", ".set-aside")) and disk.size(path)]
