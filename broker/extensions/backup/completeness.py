"""Compares the metadata in a backup with the partitions that it has.

The nodes of `serve --processes` are copied at different moments, and each node's metadata is copied after its records.
A partition that moves in between may be in no node's backup, or only in part. So a replica in the backup only counts if
its node was in sync both when it was copied and in the newest metadata. In the table, a trace is a mention of the
partition in a checkpoint file or in the journal:

| the newest metadata has | the backup has | result |
|---|---|---|
| no replica on these nodes | | `elsewhere` |
| no in-sync replica on these nodes | | `behind` |
| an in-sync replica | its directory, and the node was in sync when it was copied | complete |
| an in-sync replica | no directory, and no trace of one. The partition is new, or has never changed | `new` |
| an in-sync replica | anything else | `lost` |
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from functools import cached_property

from millstream.broker.config.node_settings import NODE_ID_STEP
from millstream.broker.extensions.backup.manifest import JOURNAL, METADATA, ReadOnlyFilesystem
from millstream.broker.log import (
    CREATION_IDS,
    METADATA_FILE,
    Disk,
    TopicIdPartition,
    decode_metadata,
    journal_entries,
    read_by_topic_id,
)
from millstream.broker.metadata import EMPTY_IMAGE, MetadataImage, PartitionImage, TopicImage, has_files
from millstream.broker.metadata_log import read_metadata
from millstream.broker.partition import HIGH_WATERMARKS
from millstream.broker.platform.trial_filesystem import TrialFilesystem
from millstream.wal import CorruptionError, Journal


@dataclass(slots=True)
class Completeness:
    """Partition names by how completely a backup has them. The module's docstring defines each field.

    `moving` has the partitions that were being reassigned, and have a replica on a node outside the backup."""

    lost: list[str] = field(default_factory=list)
    behind: list[str] = field(default_factory=list)
    moving: list[str] = field(default_factory=list)
    new: list[str] = field(default_factory=list)
    elsewhere: list[str] = field(default_factory=list)

    @property
    def lacking(self) -> list[str]:
        """The partitions that may have had more records than the backup has."""
        return [*self.elsewhere, *self.behind, *self.lost]


class CopiedNode:
    """The files of one node in a backup. `image` is its metadata from the time when its records were copied."""

    def __init__(self, directory: str, node_id: int, files: Iterable[str], image: MetadataImage) -> None:
        self.node_id = node_id
        self.image = image
        self._directory = directory
        self._files = set(files)
        self._with_segments = {name.partition("/")[0] for name in self._files if name.endswith(".log")}
        self._disk = Disk(ReadOnlyFilesystem(), 1)

    def replica(self, topic: TopicImage, index: int) -> PartitionImage | None:
        """The partition in this node's own metadata."""
        known = self.image.topics_by_id.get(topic.topic_id)
        return None if known is None or index >= len(known.partitions) else known.partitions[index]

    def has_directory(self, topic: TopicImage, index: int) -> bool:
        """Whether the backup has this partition's directory, and not that of a former topic with the same name."""
        name = f"{topic.name}-{index}"
        if name not in self._with_segments or f"{name}/{METADATA_FILE}" not in self._files:
            return False
        path = f"{self._directory}/{name}/{METADATA_FILE}"
        try:
            return decode_metadata(self._disk.read_if_exists(path) or b"", path) == topic.topic_id
        except CorruptionError:
            return False

    @cached_property
    def traces(self) -> set[TopicIdPartition]:
        """The partitions that the checkpoint files or the journal mention.

        Such a partition once had a directory on this node. If the backup lacks that directory, it was lost."""
        found: set[TopicIdPartition] = set()
        for name in (HIGH_WATERMARKS, CREATION_IDS):
            with suppress(CorruptionError):  # a damaged checkpoint file is ignored, as it is when a node starts
                found.update(read_by_topic_id(self._disk, f"{self._directory}/{name}"))
        if any(name.startswith(f"{JOURNAL}/") for name in self._files):
            entries = read_journal(self._directory, journal_entries.APPEND, journal_entries.SYNCED)
            found.update((each.topic_id, each.partition) for each in entries)
        return found


def read_journal(data: str, *kinds: int) -> Iterator[journal_entries.LogEntry]:
    """The entries of these kinds in the journal of a data directory. Changes nothing. Raises StorageError."""
    with closing(Journal.open(TrialFilesystem(ReadOnlyFilesystem()), f"{data}/{JOURNAL}")) as journal:
        yield from (journal_entries.decode(each.kind, each.payload) for each in journal.replay() if each.kind in kinds)


def copied_metadata(directory: str, files: Iterable[str]) -> MetadataImage:
    """The metadata in the backup of a node. Changes nothing. Raises StorageError and UnknownMetadata."""
    if not any(name.startswith(f"{METADATA}/") for name in files):
        return EMPTY_IMAGE
    return read_metadata(TrialFilesystem(ReadOnlyFilesystem()), f"{directory}/{METADATA}")


def newest_metadata(nodes: Iterable[CopiedNode]) -> MetadataImage:
    return max((node.image for node in nodes), key=lambda image: image.metadata_offset)


def compare(image: MetadataImage, copied: Sequence[CopiedNode]) -> Completeness:
    """Compare the partitions in the metadata with those in the backup.

    `image` is the newest metadata. The first of `copied` is the main node, which is the only one unless it runs with
    `serve --processes`."""
    nodes: dict[int, CopiedNode | None] = dict.fromkeys(_processes_of(image, copied))
    nodes |= {node.node_id: node for node in copied}
    found = Completeness()
    for topic in sorted(image.topics_by_id.values(), key=lambda topic: topic.name):
        for partition in topic.partitions:
            name = f"{topic.name}-{partition.partition}"
            if (partition.adding_replicas or partition.removing_replicas) and not nodes.keys() >= {*partition.replicas}:
                found.moving.append(name)
            here = {node_id: nodes[node_id] for node_id in partition.replicas if node_id in nodes}
            in_sync = {node_id: node for node_id, node in here.items() if _is_in_sync(image, partition, node_id)}
            if not here:
                found.elsewhere.append(name)
            elif not in_sync:
                found.behind.append(name)
            elif _is_complete(topic, partition, in_sync):
                continue
            elif all(node is not None and _is_new(topic, partition, node) for node in in_sync.values()):
                found.new.append(name)
            else:
                found.lost.append(name)
    return found


def _processes_of(image: MetadataImage, copied: Sequence[CopiedNode]) -> list[int]:
    """The node ids of the additional processes that `serve --processes` runs beside the first node of `copied`.

    The backup must have them, even if their directories are gone."""
    node_id = copied[0].node_id
    machine = image.machines_of([node_id])
    if len(copied) == 1 and machine != {f"node-{node_id}"}:
        # `serve --processes` sets `broker.machine` to node-ID by default. With any other value, assume a single
        # process: separate nodes can also share a `broker.machine`, and have ids like those of processes.
        return []
    return [
        other
        for other in image.brokers
        if other > node_id and (other - node_id) % NODE_ID_STEP == 0 and image.machines_of([other]) == machine
    ]


def _is_in_sync(image: MetadataImage, partition: PartitionImage, node_id: int) -> bool:
    return node_id in partition.eligible_replicas or (node_id in partition.isr and has_files(image, partition, node_id))


def _is_complete(topic: TopicImage, partition: PartitionImage, in_sync: Mapping[int, CopiedNode | None]) -> bool:
    return any(node is not None and is_complete_on(node, topic, partition) for node in in_sync.values())


def is_complete_on(node: CopiedNode, topic: TopicImage, partition: PartitionImage) -> bool:
    """Whether the backup of this node has the partition, and the node was in sync when it was copied."""
    earlier = node.replica(topic, partition.partition)
    is_in_sync = earlier is None or _is_in_sync(node.image, earlier, node.node_id)
    return is_in_sync and node.has_directory(topic, partition.partition)


def _is_new(topic: TopicImage, partition: PartitionImage, node: CopiedNode) -> bool:
    is_young = partition.partition_epoch == 0 or node.replica(topic, partition.partition) is None
    return is_young and (topic.topic_id, partition.partition) not in node.traces
