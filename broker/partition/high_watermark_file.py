"""Checkpoint file with the high watermark of every partition, so that a replica elected after a restart knows it.

    <data>/replication-offset-checkpoint     Kafka's name and format, but with topic ids (hex) instead of names

A topic that is deleted and created again has a new id, so it never gets the high watermarks of its predecessor. The
file is written periodically, not with each commit. A value that is too low does no harm: the next fetches of the
followers raise it. The only replica of a partition needs no such value at all, if each commit is synced. So a small
advance of such partitions can wait, which spares the flash memory of a quiet node.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping

from millstream.broker.log import Disk, PartitionLog, TopicIdPartition, read_by_topic_id, write_by_topic_id
from millstream.broker.partition.partition import Partition
from millstream.wal import CorruptionError, Filesystem, StorageError

logger = logging.getLogger(__name__)

HIGH_WATERMARKS = "replication-offset-checkpoint"
# An advance by fewer records, in all partitions together, may wait for so many checkpoint intervals.
SMALL_ADVANCE_RECORDS = 1000
SMALL_ADVANCE_INTERVALS = 12


class HighWatermarkCheckpoint:
    def __init__(self, filesystem: Filesystem, data_directory: str) -> None:
        self._filesystem = filesystem
        self._path = f"{data_directory}/{HIGH_WATERMARKS}"
        self._written: dict[TopicIdPartition, int] = {}
        self._postponed_count = 0

    def read(self) -> dict[TopicIdPartition, int]:
        """Return the high watermarks. Empty if the file is missing or damaged. Raises StorageError."""
        try:
            self._written = read_by_topic_id(Disk(self._filesystem, 1), self._path)
        except CorruptionError as error:
            logger.warning("%s: the high watermarks are rebuilt from the followers' fetches", error)
        return dict(self._written)

    def is_written(self, offsets: Mapping[TopicIdPartition, int]) -> bool:
        """Whether the file already has these high watermarks."""
        return offsets == self._written

    def postpone(
        self, offsets: Mapping[TopicIdPartition, int], is_only_replica: Callable[[TopicIdPartition], bool]
    ) -> bool:
        """Returns whether the write of these high watermarks can wait for another interval.

        The first records of a partition never wait, because they show that its directory must exist."""
        if self._postponed_count + 1 >= SMALL_ADVANCE_INTERVALS or offsets.keys() != self._written.keys():
            return False
        advance = 0
        for key, offset in offsets.items():
            written = self._written[key]
            if offset != written:
                advance += offset - written
                if advance >= SMALL_ADVANCE_RECORDS or not (0 < written < offset and is_only_replica(key)):
                    return False
        if advance:
            self._postponed_count += 1
        return True

    def write(self, offsets: dict[TopicIdPartition, int]) -> None:
        """Write and sync the file. Blocks, so call it on a worker thread. Raises StorageError."""
        write_by_topic_id(Disk(self._filesystem, 1), self._path, offsets, has_checksum=True)
        self._written, self._postponed_count = offsets, 0

    def store_losses(self, lost: Mapping[TopicIdPartition, int]) -> None:
        """Add `ReplicaFiles.lost` to the file at the start, for losses that the next start could not detect again."""
        try:
            self.write({**self._written, **lost})
        except StorageError as error:
            logger.warning("%s; the next checkpoint tries again", error)


def high_watermarks_of(partitions: Iterable[Partition]) -> dict[TopicIdPartition, int]:
    """The current high watermarks, as the checkpoint stores them.

    That of a replica outside the ISR can be above its durable records. A start would take the difference for a loss."""
    return {(each.topic_id, each.index): min(each.high_watermark, each.durable_end_offset) for each in partitions}


def incomplete_partitions(
    logs: Mapping[TopicIdPartition, PartitionLog], high_watermarks: Mapping[TopicIdPartition, int]
) -> frozenset[TopicIdPartition]:
    """Return the partitions that lost committed records: their log is missing, or ends before its high watermark.

    Some may have been deleted or moved to other brokers while this node was down."""
    found = set()
    for key, high_watermark in high_watermarks.items():
        log = logs.get(key)
        if log is not None and log.log_end_offset < high_watermark:
            logger.error(
                "%s lost the committed records %d to %d: it does not lead while another replica has them. "
                "Check this node's disk",
                log,
                log.log_end_offset,
                high_watermark - 1,
            )
        if high_watermark > (0 if log is None else log.log_end_offset):
            found.add(key)
    return frozenset(found)
