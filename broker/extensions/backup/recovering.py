"""Begins a new cluster with the partitions in a data directory whose metadata log is lost for good.

The names of directories and the topic ids in them are enough to create the topics again. What only the metadata log had
is lost (`left_out.py`). Where a value is unknown, the new metadata has one that cannot harm the records:

| value | chosen |
|---|---|
| retention of a topic | unlimited, so that no record is deleted before an operator has set it again |
| settings of groups and queues | those in `queue-settings` |
| settings of internal topics | those that the broker gives them |
| leader epoch of a partition | from the clock, and unclean: other nodes may have used any lower one |
| remote segments | none. The topics in `object-lineage` are tiered, so that `tiering/lost_segments.py` finds them |
| users | none. Those in `first-users` may have been deleted since, or have got other passwords |
| next producer id | far above those in all records, so that no new producer is taken for an old one |
| replicas of a partition | the processes of `serve --processes` that have it. Only the most complete one is in sync |

Each process gets the new metadata log. A log that it still has is moved aside: it may be older than the partitions.
"""

from __future__ import annotations

import os
import time
from collections import defaultdict
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from millstream.broker.cluster import read_first_users, read_queue_settings, write_first_users
from millstream.broker.config import BrokerConfig
from millstream.broker.config.node_settings import NODE_ID_STEP, PROCESSES_DIRECTORY
from millstream.broker.controller import internal_topic, newest_levels
from millstream.broker.extensions.backup.completeness import read_journal
from millstream.broker.extensions.backup.left_out import left_out_of_recovery
from millstream.broker.extensions.backup.lineages import find_lineages
from millstream.broker.extensions.backup.manifest import ReadOnlyFilesystem
from millstream.broker.extensions.object_lineage import Lineages, write_lineages
from millstream.broker.log import (
    METADATA_FILE,
    REWIND_GROUPS,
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
    RECOVERED_EPOCH_MAX,
    RESOURCE_TOPIC,
    ClusterIdRecord,
    ConfigRecord,
    FeatureLevelRecord,
    MetadataDelta,
    MetadataImage,
    MetadataRecord,
    PartitionRecord,
    ProducerIdsRecord,
    TopicRecord,
    is_internal,
    is_rebuilt,
    new_owner_records,
    rebuilt_record,
    recovered_end_record,
    recovered_record,
    restored_record,
)
from millstream.broker.metadata_log import (
    MetaProperties,
    WrongDirectory,
    append_as_only_voter,
    create_first_log,
    find_meta_properties,
    is_metadata_log_file,
    is_only_voter,
    new_uuid,
    read_metadata,
    uuid_text,
    write_meta_properties,
)
from millstream.broker.platform.data_directory import LOCK_FILE, DirectoryLock
from millstream.broker.platform.trial_filesystem import TrialFilesystem
from millstream.broker.replication import DoubtCause, UnverifiedReplicas
from millstream.protocol.records import CHOSEN_PRODUCER_ID_MIN, BatchHeader, iterate_batches
from millstream.wal import CorruptionError, OsFilesystem, StorageError, remove_own_files, write_atomically

KEEP_EVERYTHING = {"retention.ms": "-1", "retention.bytes": "-1"}
# How far the next producer id is set above the highest known one. A running producer can have a higher id than any that
# is known, for example if its records were deleted, and no new producer may get the same id.
PRODUCER_IDS_SKIPPED = 1_000_000
# The new leader epoch is the number of seconds since this time, 2024-01-01. Leaders change less often than once a
# second, so it is also above the epochs of an earlier recovery of which this node knows nothing.
EPOCH_ORIGIN_S = 1_704_067_200
# How far the leader epoch is set above the highest known one if the clock is wrong.
EPOCHS_SKIPPED = 100_000


@dataclass(slots=True)
class FoundPartition:
    """What the files of a partition, and the journal, say about it. `replicas` begins with the node of these files."""

    topic: str
    index: int
    topic_id: bytes
    directory: str
    replicas: list[int]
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

    `cluster_id` is "" if the directory was only checked. `missing` are partitions that are empty in the cluster.
    `former_logs` are the places of the metadata logs that other processes still had.
    `lineage_problem` says why the owners of remote segments are unknown, or is empty.
    `unverified` are partitions that the node had brought into its last cluster, and never compared with a leader."""

    node_id: int
    cluster_id: str
    partitions: Sequence[FoundPartition]
    missing: Sequence[str]
    former_logs: Sequence[str]
    tiered: Sequence[str]
    lineage_problem: str
    unverified: Sequence[str]
    queue_settings: Sequence[ConfigRecord]

    @property
    def left_out(self) -> list[str]:
        topics = (found.topic for found in self.partitions)
        return left_out_of_recovery(topics, self.missing, has_group_settings=bool(self.queue_settings))


def recover_partitions(
    data: str,
    on_read: Callable[[int], None] = lambda size: None,
    *,
    node_id: int | None = None,
    only_check: bool = False,
    now_ms: int | None = None,
) -> Recovered:
    """Create a metadata log and `meta.properties` for the partitions in `data`, which do not change.

    `node_id` is needed if `meta.properties` is lost. `now_ms` replaces the machine's clock.
    Raises DirectoryInUse, WrongDirectory, StorageError, and CorruptionError if files that name partitions are damaged.
    """
    with ExitStack() as releases:
        locks = [_lock(data, releases)]
        main = _identity(data, node_id)
        _require_lost_metadata(data)
        if not only_check:
            _require_main_directory(data)
        others = _other_processes(data, main.node_id)
        locks += [_lock(directory, releases) for directory in others]
        # The main process is written last: until then, the node does not start, and the command can be repeated.
        nodes = others | {data: main}
        partitions = _best_replicas(
            [found for directory, node in nodes.items() for found in _find_partitions(directory, node.node_id, on_read)]
        )
        if not partitions:
            raise StorageError(f"{data} has no partitions: start the node, or restore a backup")
        lineages, problem = find_lineages({each: nodes[each].cluster_id for each in (data, *others)})
        lineages = _settled(lineages, partitions)
        counts = _partition_counts(partitions, lineages)
        features = [each for each in read_first_users(ReadOnlyFilesystem(), data) if type(each) is FeatureLevelRecord]
        checked = Recovered(
            main.node_id,
            "",
            partitions,
            missing=_missing(partitions, counts),
            former_logs=[log for directory in others if os.path.isdir(log := f"{directory}/metadata")],
            tiered=sorted({found.topic for found in partitions if found.topic_id in lineages}),
            lineage_problem=problem,
            unverified=sorted(name for directory in nodes for name in _unverified(directory, partitions)),
            queue_settings=_queue_settings(data, counts),
        )
        if only_check:
            return checked
        cluster_id = uuid_text(new_uuid())
        recovered = replace(checked, cluster_id=cluster_id)
        now_ms = time.time_ns() // 1_000_000 if now_ms is None else now_ms
        image = _new_metadata(recovered, features, counts, now_ms)
        for directory, node in nodes.items() if lineages else ():  # before `claim` hides that a file was outdated
            write_lineages(OsFilesystem(), directory, lineages, node.cluster_id, cluster_id)
        for lock in locks:
            lock.claim()
        _remove_unused_log(f"{data}/metadata")  # `_require_lost_metadata` has checked that it has no cluster id
        former_logs = [_move_aside(log, cluster_id) for log in checked.former_logs]
        for directory, node in nodes.items():
            _write(directory, image, node, voter_id=main.node_id)
        return replace(recovered, former_logs=former_logs)


def set_recovered_user(data: str, user: str, password: str, mechanisms: Sequence[str], iterations: int) -> None:
    """Give a stopped, recovered node a user, or a new password. Without one, nobody may be able to log in.

    Raises DirectoryInUse, StorageError, and WrongDirectory unless the node is a recovered cluster's only voter."""
    log, trial = f"{data}/metadata", TrialFilesystem(ReadOnlyFilesystem())
    refusal = WrongDirectory(f"{data} belongs to a cluster already: leave out --data, and start the node")
    node = find_meta_properties(ReadOnlyFilesystem(), data)
    if node is None or not is_rebuilt(read_metadata(trial, log)):
        raise refusal
    with ExitStack() as releases:
        _lock(data, releases)
        if not is_only_voter(OsFilesystem(), log, node.node_id):
            raise refusal
        records = write_first_users(OsFilesystem(), data, {user: password}, mechanisms, iterations=iterations)
        append_as_only_voter(OsFilesystem(), log, node.node_id, records)


def _require_main_directory(data: str) -> None:
    """A process that is recovered alone would be a cluster of its own, and could not run with the others."""
    parent = Path(os.path.abspath(data)).parent
    if parent.name == PROCESSES_DIRECTORY and (parent.parent / LOCK_FILE).exists():
        raise WrongDirectory(f"{data} belongs to one of several processes: recover them with --data {parent.parent}")


def _lock(directory: str, releases: ExitStack) -> DirectoryLock:
    lock = DirectoryLock(directory)
    releases.callback(lock.release)
    return lock


def _identity(data: str, node_id: int | None) -> MetaProperties:
    """The content of `meta.properties`, or a new one for `node_id` if the file is lost."""
    properties = find_meta_properties(ReadOnlyFilesystem(), data)
    if properties is None:
        if node_id is None:
            raise WrongDirectory(f"{data}/meta.properties is missing: say which node this is, with --node-id")
        return MetaProperties("", node_id, uuid_text(new_uuid()))
    if node_id not in (None, properties.node_id):
        raise WrongDirectory(f"{data} is the data directory of node {properties.node_id}, not of node {node_id}")
    return properties


def _other_processes(data: str, node_id: int) -> dict[str, MetaProperties]:
    """The identities of the additional processes, by directory. These may have lost `meta.properties`, too."""
    return {
        str(path): _identity(str(path), node_id + NODE_ID_STEP * int(path.name))
        for path in sorted(Path(data, PROCESSES_DIRECTORY).glob("[1-9]*/"))
        if path.name.isdecimal() and _has_node_data(path)
    }


def _has_node_data(path: Path) -> bool:
    has_identity = (path / "meta.properties").exists() or (path / "metadata").exists()
    return has_identity or bool(find_partitions(ReadOnlyFilesystem(), str(path)))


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


def _find_partitions(data: str, node_id: int, on_read: Callable[[int], None]) -> list[FoundPartition]:
    disk = Disk(ReadOnlyFilesystem(), 1)
    found = []
    try:
        for name, key in find_partitions(disk.filesystem, data).items() if os.path.isdir(data) else ():
            topic_id = _topic_id(disk, f"{data}/{name}")
            if topic_id is None:
                continue
            partition = FoundPartition(*key, topic_id, f"{data}/{name}", [node_id])
            found.append(partition)
            _read_start(disk, f"{data}/{name}", partition)
            for batch in _batches(disk, f"{data}/{name}", on_read):
                partition.add(batch)
    finally:
        disk.close()
    _add_journal(data, {(each.topic_id, each.index): each for each in found})
    return found


def _best_replicas(replicas: Sequence[FoundPartition]) -> list[FoundPartition]:
    """The most complete replica of each partition. Raises CorruptionError if names and topic ids do not fit."""
    best: dict[tuple[bytes, int], FoundPartition] = {}
    by_topic: dict[str, FoundPartition] = {}
    for replica in sorted(replicas, key=lambda each: (each.leader_epoch, each.end_offset), reverse=True):
        first = by_topic.setdefault(replica.topic, replica)
        if first.topic_id != replica.topic_id:
            raise CorruptionError(
                f"{replica.directory} belongs to another topic than {first.directory}: move the directories of one of "
                "them to another place"
            )
        chosen = best.setdefault((replica.topic_id, replica.index), replica)
        if chosen.topic != replica.topic:
            raise CorruptionError(
                f"{replica.directory} and {chosen.directory} are copies of the same partition: move one of them to "
                "another place"
            )
        if chosen is not replica:
            chosen.replicas += replica.replicas
    return sorted(best.values(), key=lambda partition: (partition.topic, partition.index))


def _unverified(data: str, partitions: Sequence[FoundPartition]) -> list[str]:
    names = [found.directory.removeprefix(f"{data}/") for found in partitions if found.end_offset]
    doubts = UnverifiedReplicas(ReadOnlyFilesystem(), data, names).doubts
    return [name for name, cause in doubts.items() if cause is DoubtCause.UNKNOWN_CLUSTER]


def _queue_settings(data: str, topics: Container[str]) -> list[ConfigRecord]:
    """A damaged file must not prevent the recovery of the records. The command then says that it found no settings."""
    with suppress(CorruptionError):
        found = read_queue_settings(ReadOnlyFilesystem(), data)
        return [each for each in found if each.resource_type != RESOURCE_TOPIC or each.resource_name in topics]
    return []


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
    for appended in read_journal(data, journal_entries.APPEND):
        partition = found.get((appended.topic_id, appended.partition))
        if partition is not None:
            for _, header in iterate_batches(appended.records):
                partition.add(header)


# --- the new metadata --------------------------------------------------------------------------------------------


def _settled(lineages: Lineages, partitions: Sequence[FoundPartition]) -> Lineages:
    """The lineages of the topics that were found, as they count for these replicas."""
    starts = {(found.topic_id, found.index): found.start_offset for found in partitions}
    return {
        topic_id: tuple(each.settled(starts.get((topic_id, index), 0)) for index, each in enumerate(lineages[topic_id]))
        for topic_id in sorted(lineages.keys() & {found.topic_id for found in partitions})
    }


def _partition_counts(partitions: Sequence[FoundPartition], lineages: Lineages) -> dict[str, int]:
    """The number of partitions by topic, as far as this node knows: it may have had no replica of some."""
    found: dict[str, set[int]] = defaultdict(set)
    for partition in partitions:
        found[partition.topic].add(partition.index)
    counts = {topic: max(indexes) + 1 for topic, indexes in found.items()}
    for partition in partitions:
        counts[partition.topic] = max(counts[partition.topic], len(lineages.get(partition.topic_id, ())))
    for topic, indexes in found.items():
        internal = internal_topic(topic, BrokerConfig.from_properties({}), EMPTY_IMAGE)
        if internal is not None and len(indexes) < counts[topic]:
            # Some partitions of an internal topic are missing, so assume the default count. The count must be right,
            # because it decides which partition has the state of a group or transaction.
            counts[topic] = max(counts[topic], internal.num_partitions)
    return counts


def _missing(partitions: Sequence[FoundPartition], counts: Mapping[str, int]) -> list[str]:
    names = {f"{found.topic}-{found.index}" for found in partitions}
    wanted = [f"{topic}-{index}" for topic, count in counts.items() for index in range(count)]
    return [name for name in wanted if name not in names]


def _new_epoch(partitions: Sequence[FoundPartition], now_ms: int) -> int:
    """No checksum covers the epoch of a batch, so an absurd one must not count for the other partitions."""
    limit = RECOVERED_EPOCH_MAX - 2 * EPOCHS_SKIPPED
    highest = max((found.leader_epoch for found in partitions if found.leader_epoch < limit), default=0)
    seconds = now_ms // 1000 - EPOCH_ORIGIN_S
    is_plausible = max(EPOCHS_SKIPPED, highest - EPOCHS_SKIPPED) < seconds < limit
    return max(seconds, highest + 1) if is_plausible else highest + EPOCHS_SKIPPED


def _new_metadata(
    recovered: Recovered, features: Sequence[MetadataRecord], counts: Mapping[str, int], now_ms: int
) -> MetadataImage:
    cluster_id, node_id, partitions = recovered.cluster_id, recovered.node_id, recovered.partitions
    records = [ClusterIdRecord(cluster_id), *newest_levels([]), *features, rebuilt_record(cluster_id)]
    records.append(restored_record(now_ms))
    new_epoch = _new_epoch(partitions, now_ms)
    known = {(found.topic, found.index): (found.replicas, found.leader_epoch) for found in partitions}
    for topic, topic_id in {found.topic: found.topic_id for found in partitions}.items():
        records.append(TopicRecord(topic, topic_id))
        for index in range(counts[topic]):
            replicas, stored_epoch = known.get((topic, index), ([node_id], 0))
            epoch = max(stored_epoch, new_epoch)
            records.append(
                PartitionRecord(topic_id, index, replicas, replicas[:1], NO_LEADER, epoch, unclean_leader_epoch=epoch)
            )
        internal = internal_topic(topic, BrokerConfig.from_properties({}), EMPTY_IMAGE)
        configs = KEEP_EVERYTHING if internal is None else internal.configs
        records += [ConfigRecord(RESOURCE_TOPIC, topic, key, value) for key, value in configs.items()]
    records += recovered.queue_settings
    records += [ConfigRecord(RESOURCE_TOPIC, topic, "remote.storage.enable", "true") for topic in recovered.tiered]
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


def _remove_unused_log(directory: str) -> None:
    if left := remove_own_files(OsFilesystem(), directory, is_metadata_log_file):
        raise StorageError(f"{directory}/{left[0]} does not belong to a metadata log: move it to another place")


def _move_aside(log: str, cluster_id: str) -> str:
    """Rename the metadata log of an additional process. Returns its new path, which no earlier recovery has used."""
    target = f"{log}.before.{cluster_id}.old"
    os.rename(log, target)
    return target


def _write(data: str, image: MetadataImage, properties: MetaProperties, *, voter_id: int) -> None:
    """Write the new metadata log and `meta.properties`.

    The log is written under a temporary name and renamed last. After an interruption, the node does not start, and the
    command can be repeated."""
    filesystem = OsFilesystem()
    incomplete = f"{data}/metadata.incomplete"
    _remove_unused_log(incomplete)
    create_first_log(filesystem, incomplete, image, voter_id)
    write_meta_properties(filesystem, data, replace(properties, cluster_id=image.cluster_id))
    write_atomically(filesystem, f"{data}/{REWIND_GROUPS}", b"")
    filesystem.rename(incomplete, f"{data}/metadata")
    filesystem.sync_directory(data)
