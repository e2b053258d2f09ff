"""Begins a new cluster with the partitions in a data directory whose metadata log is lost for good.

The names of directories and the topic ids in them are enough to create the topics again. What only the metadata log had
is lost: the settings of topics, users that were added later, permissions and quotas. Where a value is unknown, the new
metadata has one that cannot harm the records:

| value | chosen |
|---|---|
| retention of a topic | unlimited, so that no record is deleted before an operator has set it again |
| settings of internal topics | those that the broker gives them |
| leader epoch of a partition | the highest in its files; its first leader gets the next one |
| remote segments | none. A leader takes them back when its topic is tiered again, see `tiering/lost_segments.py` |
| next producer id | far above those in all records, so that no new producer is taken for an old one |
"""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from millstream.broker.cluster import read_first_users
from millstream.broker.config import BrokerConfig
from millstream.broker.controller import internal_topic, newest_levels
from millstream.broker.extensions.backup.manifest import ReadOnlyFilesystem
from millstream.broker.log import (
    METADATA_FILE,
    Disk,
    LeaderEpochs,
    decode_metadata,
    find_partitions,
    journal_entries,
    partition_files,
    verified_batches,
)
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    NO_LEADER,
    RESOURCE_TOPIC,
    ClusterIdRecord,
    ConfigRecord,
    MetadataDelta,
    MetadataImage,
    MetadataRecord,
    PartitionRecord,
    ProducerIdsRecord,
    TopicRecord,
    is_internal,
    new_owner_records,
    recovered_end_record,
    recovered_record,
)
from millstream.broker.metadata_log import (
    MetaProperties,
    WrongDirectory,
    create_first_log,
    find_meta_properties,
    is_metadata_log_file,
    new_uuid,
    read_metadata,
    uuid_text,
    write_meta_properties,
)
from millstream.broker.platform.data_directory import DirectoryLock
from millstream.broker.platform.trial_filesystem import TrialFilesystem
from millstream.protocol.records import CHOSEN_PRODUCER_ID_MIN, BatchHeader, iterate_batches
from millstream.wal import CorruptionError, Journal, OsFilesystem, StorageError, remove_own_files

KEEP_EVERYTHING = {"retention.ms": "-1", "retention.bytes": "-1"}
# How far the next producer id is set above the highest known one. A running producer can have a higher id than any that
# is known, for example if its records were deleted, and no new producer may get the same id.
PRODUCER_IDS_SKIPPED = 1_000_000


@dataclass(slots=True)
class FoundPartition:
    """What the files of a partition, and the journal, say about it."""

    topic: str
    index: int
    topic_id: bytes
    start_offset: int = 0
    end_offset: int = 0
    records: int = 0
    leader_epoch: int = 0
    producer_id: int = -1

    @property
    def may_have_remote_records(self) -> bool:
        return self.start_offset > 0 and not is_internal(self.topic)

    def add(self, batch: BatchHeader) -> None:
        if batch.next_offset <= self.end_offset:
            # The batch was already counted: it is both in a segment and in the journal.
            return
        self.end_offset = batch.next_offset
        self.records += batch.record_count
        self.leader_epoch = max(self.leader_epoch, batch.partition_leader_epoch)
        # Ignore the very high producer ids that programs may choose for themselves. The result decides which ids the
        # brokers assign next, and those must stay below that range.
        if batch.producer_id < CHOSEN_PRODUCER_ID_MIN:
            self.producer_id = max(self.producer_id, batch.producer_id)


@dataclass(frozen=True, slots=True)
class Recovered:
    """The result of `recover_partitions`.

    `cluster_id` is "" if the directory was only checked. `missing` are partitions that are empty in the cluster."""

    node_id: int
    cluster_id: str
    partitions: Sequence[FoundPartition]
    missing: Sequence[str]


def recover_partitions(
    data: str,
    on_read: Callable[[int], None] = lambda size: None,
    *,
    node_id: int | None = None,
    only_check: bool = False,
) -> Recovered:
    """Create a metadata log and `meta.properties` for the partitions in `data`. Nothing else changes.

    `node_id` is needed if `meta.properties` is lost.
    Raises DirectoryInUse, WrongDirectory, StorageError, and CorruptionError if files that name partitions are damaged.
    """
    lock = DirectoryLock(data)
    try:
        properties = find_meta_properties(ReadOnlyFilesystem(), data)
        node_id = _node_id(data, properties, node_id)
        _require_lost_metadata(data)
        partitions = _find_partitions(data, on_read)
        counts = _partition_counts(partitions)
        names = {f"{found.topic}-{found.index}" for found in partitions}
        wanted = [f"{topic}-{index}" for topic, count in counts.items() for index in range(count)]
        missing = [name for name in wanted if name not in names]
        if only_check:
            return Recovered(node_id, "", partitions, missing)
        lock.claim()
        cluster_id = uuid_text(new_uuid())
        image = _new_metadata(data, cluster_id, node_id, partitions, counts)
        _write(data, image, properties or MetaProperties("", node_id, uuid_text(new_uuid())))
        return Recovered(node_id, cluster_id, partitions, missing)
    finally:
        lock.release()


def _node_id(data: str, properties: MetaProperties | None, node_id: int | None) -> int:
    if properties is None:
        if node_id is None:
            raise WrongDirectory(f"{data}/meta.properties is missing: say which node this is, with --node-id")
        return node_id
    if node_id not in (None, properties.node_id):
        raise WrongDirectory(f"{data} is the data directory of node {properties.node_id}, not of node {node_id}")
    return properties.node_id


def _require_lost_metadata(data: str) -> None:
    names = os.listdir(data) if os.path.isdir(data) else []
    if "metadata" not in names:
        if "__cluster_metadata-0" in names:
            raise WrongDirectory(f"{data} is a data directory of Apache Kafka, and its metadata log is not lost")
        return
    cluster_id = read_metadata(TrialFilesystem(ReadOnlyFilesystem()), f"{data}/metadata").cluster_id
    if cluster_id:
        raise WrongDirectory(f"{data} has the metadata log of cluster {cluster_id}, so there is nothing to recover")


# --- reading -----------------------------------------------------------------------------------------------------


def _find_partitions(data: str, on_read: Callable[[int], None]) -> list[FoundPartition]:
    disk = Disk(ReadOnlyFilesystem(), 1)
    found: dict[tuple[bytes, int], FoundPartition] = {}
    ids: dict[str, bytes] = {}
    try:
        for name, key in find_partitions(disk.filesystem, data).items() if os.path.isdir(data) else ():
            topic_id = _topic_id(disk, f"{data}/{name}")
            if topic_id is None:
                continue
            if ids.setdefault(key[0], topic_id) != topic_id:
                raise CorruptionError(
                    f"{data}/{name} belongs to another topic than the first partition of {key[0]}: move the "
                    "directories of one of them to another place"
                )
            if copied := found.get((topic_id, key[1])):
                raise CorruptionError(
                    f"{data}/{name} and {data}/{copied.topic}-{copied.index} are copies of the same partition: "
                    "move one of them to another place"
                )
            partition = found[topic_id, key[1]] = FoundPartition(*key, topic_id)
            _read_start(disk, f"{data}/{name}", partition)
            for batch in _batches(disk, f"{data}/{name}", on_read):
                partition.add(batch)
    finally:
        disk.close()
    if not found:
        raise StorageError(f"{data} has no partitions: start the node, or restore a backup")
    _add_journal(data, found)
    return sorted(found.values(), key=lambda partition: (partition.topic, partition.index))


def _topic_id(disk: Disk, directory: str) -> bytes | None:
    """Returns the topic id of a directory. None if its creation was interrupted before it had records."""
    path = f"{directory}/{METADATA_FILE}"
    has_records = any(
        name.endswith(".log") and disk.size(f"{directory}/{name}") for name in partition_files(disk, directory)
    )
    content = disk.read_if_exists(path) or b""
    return decode_metadata(content, path) if content or has_records else None


def _read_start(disk: Disk, directory: str, partition: FoundPartition) -> None:
    """Note the offset and the leader epoch that a partition has even if all its records are remote."""
    offsets = [int(name[:-4]) for name in partition_files(disk, directory) if name.endswith(".log")]
    partition.start_offset = partition.end_offset = min(offsets, default=0)
    path = f"{directory}/leader-epoch-checkpoint"
    with suppress(CorruptionError):
        partition.leader_epoch = max(0, LeaderEpochs.decode(disk.read_if_exists(path) or b"", path).latest)


def _batches(disk: Disk, directory: str, on_read: Callable[[int], None]) -> Iterator[BatchHeader]:
    """Yields the headers of all intact batches in a partition's directory.

    Damage is not reported here: the node's next start repairs an incomplete end, and refuses a damaged partition."""
    for name in partition_files(disk, directory):
        if name.endswith(".log"):
            path = f"{directory}/{name}"
            for _, batch, header in verified_batches(disk, path, 0, os.path.getsize(path)):
                on_read(len(batch))
                yield header


def _add_journal(data: str, found: Mapping[tuple[bytes, int], FoundPartition]) -> None:
    if not os.path.isdir(f"{data}/journal"):
        return
    journal = Journal.open(TrialFilesystem(ReadOnlyFilesystem()), f"{data}/journal")
    try:
        for entry in journal.replay():
            if entry.kind != journal_entries.APPEND:
                continue
            appended = journal_entries.decode(entry.kind, entry.payload)
            partition = found.get((appended.topic_id, appended.partition))
            if partition is not None:
                for _, header in iterate_batches(appended.records):
                    partition.add(header)
    finally:
        journal.close()


# --- the new metadata --------------------------------------------------------------------------------------------


def _partition_counts(partitions: Sequence[FoundPartition]) -> dict[str, int]:
    """The number of partitions by topic, as far as this node knows: it may have had no replica of some."""
    found: dict[str, set[int]] = defaultdict(set)
    for partition in partitions:
        found[partition.topic].add(partition.index)
    counts = {topic: max(indexes) + 1 for topic, indexes in found.items()}
    for topic, indexes in found.items():
        internal = internal_topic(topic, BrokerConfig.from_properties({}), EMPTY_IMAGE)
        if internal is not None and len(indexes) < counts[topic]:
            # Some partitions of an internal topic are missing, so assume the default count. The count must be right,
            # because it decides which partition has the state of a group or transaction.
            counts[topic] = max(counts[topic], internal.num_partitions)
    return counts


def _new_metadata(
    data: str, cluster_id: str, node_id: int, partitions: Sequence[FoundPartition], counts: Mapping[str, int]
) -> MetadataImage:
    records: list[MetadataRecord] = [
        ClusterIdRecord(cluster_id),
        *newest_levels([]),
        *read_first_users(ReadOnlyFilesystem(), data),
    ]
    epochs = {(found.topic, found.index): found.leader_epoch for found in partitions}
    for topic, topic_id in {found.topic: found.topic_id for found in partitions}.items():
        records.append(TopicRecord(topic, topic_id))
        records += [
            PartitionRecord(topic_id, index, [node_id], [node_id], NO_LEADER, epochs.get((topic, index), 0))
            for index in range(counts[topic])
        ]
        internal = internal_topic(topic, BrokerConfig.from_properties({}), EMPTY_IMAGE)
        configs = KEEP_EVERYTHING if internal is None else internal.configs
        records += [ConfigRecord(RESOURCE_TOPIC, topic, key, value) for key, value in configs.items()]
    records += [*new_owner_records(EMPTY_IMAGE, cluster_id.encode()), *_remote_search_records(partitions)]
    next_producer_id = max(found.producer_id for found in partitions) + 1 + PRODUCER_IDS_SKIPPED
    records.append(ProducerIdsRecord(node_id, 0, next_producer_id))
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all(records)
    return delta.complete(1)


def _remote_search_records(partitions: Sequence[FoundPartition]) -> Iterator[ConfigRecord]:
    """Any topic may have been tiered, even if this node has all records of its own partitions."""
    ends = {(found.topic_id, found.index): found.end_offset for found in partitions if not is_internal(found.topic)}
    for topic_id in sorted({topic_id for topic_id, _ in ends}):
        ends.setdefault((topic_id, 0), 0)
        yield recovered_record(topic_id)
    for key, end_offset in ends.items():
        yield recovered_end_record(*key, end_offset)


def _write(data: str, image: MetadataImage, properties: MetaProperties) -> None:
    """Write the new metadata log and `meta.properties`.

    The log is written under a temporary name and renamed last. After an interruption, the node does not start, and the
    command can be repeated."""
    filesystem = OsFilesystem()
    incomplete = f"{data}/metadata.incomplete"
    for former in (
        incomplete,
        f"{data}/metadata",
    ):  # safe to remove: `_require_lost_metadata` has checked that an existing metadata log has no cluster id
        if left := remove_own_files(filesystem, former, is_metadata_log_file):
            raise StorageError(f"{former}/{left[0]} does not belong to a metadata log: move it to another place")
    create_first_log(filesystem, incomplete, image, properties.node_id)
    write_meta_properties(filesystem, data, replace(properties, cluster_id=image.cluster_id))
    filesystem.rename(incomplete, f"{data}/metadata")
    filesystem.sync_directory(data)
