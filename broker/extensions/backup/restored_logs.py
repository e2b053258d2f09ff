"""The logs of a restored service that does not run yet, opened as its nodes would open them.

Of each partition, only the in-sync replica with the most records is changed. It becomes the leader and the only member
of the in-sync set, and the other replicas catch up with the changes after the start.
"""

from __future__ import annotations

import random
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import partial
from typing import TypeVar

from millstream.broker.coordination import batches
from millstream.broker.extensions.backup.manifest import JOURNAL
from millstream.broker.log import CREATION_ID_END, AppendOrigin, LogManager, PartitionLog, TopicIdPartition
from millstream.broker.metadata import EMPTY_REMOTE_LOG, MetadataImage, PartitionChangeRecord, PartitionImage, has_files
from millstream.broker.partition import HighWatermarkCheckpoint, WholeLog
from millstream.protocol.records import BatchHeader, iterate_batches
from millstream.wal import Journal, OsFilesystem, replace_journal

READ_BYTES = 1024 * 1024

R = TypeVar("R")


class RestoredLogs:
    """The open logs of all restored nodes.

    `leading` has the log of each partition's future leader, which is the only one to append to, and `leaders` has its
    node id. `offline` names the partitions that cannot be opened. If there are any, nothing may be changed: `save`
    would discard the journals, which those partitions still need."""

    def __init__(self, directories: Mapping[int, str], image: MetadataImage, now_ms: int) -> None:
        """`directories` are by node id. Raises StorageError."""
        self.image = image
        self.now_ms = now_ms
        self._nodes = {node_id: open_logs(directory) for node_id, directory in directories.items()}
        self.offline = [f"{topic}-{index}" for logs, _ in self._nodes.values() for topic, index in logs.offline]
        self.leading: dict[TopicIdPartition, PartitionLog] = {}
        self.leaders: dict[TopicIdPartition, int] = {}
        for topic in image.topics_by_id.values():
            for partition in topic.partitions:
                # Mirrored partitions are not changed: they have the offsets and the producers of another cluster.
                if not image.mirror_of(topic.topic_id, partition.partition):
                    self._choose(topic.topic_id, partition)

    def _choose(self, topic_id: bytes, partition: PartitionImage) -> None:
        key = (topic_id, partition.partition)
        in_sync = [node_id for node_id in partition.isr if has_files(self.image, partition, node_id)]
        logs = {node_id: log for node_id, log in self._replicas(key) if node_id in in_sync}
        if logs:
            leader = max(
                logs,
                key=lambda each: (logs[each].leader_epochs.latest, logs[each].log_end_offset, each == partition.leader),
            )
            self.leaders[key], self.leading[key] = leader, logs[leader]

    def _replicas(self, key: TopicIdPartition) -> Iterator[tuple[int, PartitionLog]]:
        for node_id, (logs, _) in self._nodes.items():
            if (log := logs.find(*key)) is not None:
                yield node_id, log

    def of_topic(self, name: str) -> list[PartitionLog]:
        return [log for log in self.leading.values() if log.topic == name]

    def end_offset(self, topic_id: bytes, index: int) -> int | None:
        """The offset of the next record. None if the partition does not exist, or if that is not certain."""
        topic = self.image.topics_by_id.get(topic_id)
        if topic is None or not 0 <= index < len(topic.partitions) or self.image.mirror_of(topic_id, index):
            return None
        remote_log = self.image.remote_logs.get((topic_id, index), EMPTY_REMOTE_LOG)
        if (log := self.leading.get((topic_id, index))) is not None:
            return WholeLog(log, remote_log).end_offset
        if len(topic.partitions[index].replicas) > 1:
            return None
        return remote_log.next_offset

    def cut_followers(self) -> None:
        """Truncate all replicas to their leader's end, so that none has records at the offsets of later appends."""
        for key, leader in self.leading.items():
            for _, log in self._replicas(key):
                log.truncate_to(leader.log_end_offset)

    def append(self, log: PartitionLog, batch: bytes) -> None:
        epoch = max(log.leader_epochs.latest, 0)
        log.appender.append_as_leader(batch, leader_epoch=epoch, now_ms=self.now_ms, origin=AppendOrigin.COORDINATOR)
        log.write_out()

    def append_records(
        self, log: PartitionLog, records: Iterable[R], encode: Callable[[R], tuple[bytes, bytes | None]]
    ) -> None:
        """Append records of a coordinator."""
        for batch, _ in batches(records, encode, self.now_ms, producer=None, may_be_split=True):
            self.append(log, batch)

    def elections(self) -> list[PartitionChangeRecord]:
        """The changes of the metadata that let the chosen replicas lead."""
        records = []
        for (topic_id, index), leader in self.leaders.items():
            partition = self.image.topics_by_id[topic_id].partitions[index]
            if len(partition.isr) > 1 or partition.eligible_replicas:
                records.append(
                    PartitionChangeRecord(topic_id, index, isr=[leader], leader=leader, eligible_replicas=[])
                )
        return records

    def save(self) -> None:
        """Make the changes durable, and close the logs. Raises StorageError."""
        filesystem = OsFilesystem()
        for logs, journal in self._nodes.values():
            checkpoint = HighWatermarkCheckpoint(filesystem, logs.data_directory)
            ends = {key: log.log_end_offset for key, log in logs.logs.items()}
            checkpoint.write({key: min(offset, ends.get(key, offset)) for key, offset in checkpoint.read().items()})
            logs.close()
            # Replace the journal, because a replay of its entries would undo the changes.
            replace_journal(journal, filesystem, f"{logs.data_directory}/{JOURNAL}").close()

    def abandon(self) -> None:
        """Close the files as a crash would."""
        for logs, journal in self._nodes.values():
            logs.disk.close()
            journal.close()


def open_logs(directory: str) -> tuple[LogManager, Journal]:
    """Open the logs in a restored data directory, and replay its journal. Raises StorageError."""
    filesystem = OsFilesystem()
    logs = LogManager(
        filesystem, directory, new_creation_id=partial(random.SystemRandom().randrange, 1, CREATION_ID_END)
    )
    journal = Journal.open(filesystem, f"{directory}/{JOURNAL}")
    logs.find_synced(journal)
    logs.load_all()
    logs.replay_journal(journal)
    return logs, journal


def headers(log: PartitionLog, offset: int = 0) -> Iterator[BatchHeader]:
    """The headers of all batches on the disk, from the one that contains `offset`. Raises KafkaError."""
    offset = max(offset, log.log_start_offset, log.segments[0].base_offset)
    while records := log.read(offset, max_bytes=READ_BYTES, max_offset=log.log_end_offset).records:
        assert isinstance(records, bytes | memoryview), "no stored slice was asked for"
        for _, header in iterate_batches(records):
            offset = header.next_offset
            yield header
