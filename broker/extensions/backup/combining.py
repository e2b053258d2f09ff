"""Combines the backups of several nodes or processes of one cluster into the data directory of a single node.

1. Choose one replica of each partition: the latest copy that was in sync, or else the longest one.
2. Copy the chosen replicas of a backup to a directory of their own, and replay its journal onto them. Their segments
   then have all records, and need neither that journal nor the checkpoint files of that node.
3. Move them to the data directory. It gets a checkpoint with their start and end offsets.
4. Open them there, and check that each has the same offsets as before.

The backups were copied at different moments, so `reconciling.py` must make the partitions fit together afterwards.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass

from millstream.broker.extensions.backup.completeness import CopiedNode, is_complete_on
from millstream.broker.extensions.backup.manifest import METADATA, Manifest
from millstream.broker.extensions.backup.node_backup import copy_files
from millstream.broker.extensions.backup.restored_logs import open_logs
from millstream.broker.extensions.object_lineage import LINEAGE_FILE
from millstream.broker.log import (
    LOG_START_OFFSETS,
    RECOVERY_POINTS,
    Disk,
    LogManager,
    parse_directory_name,
    write_checkpoint,
)
from millstream.broker.metadata import MetadataImage, name_partitions
from millstream.protocol import TopicPartition
from millstream.wal import CorruptionError, OsFilesystem

# The directory of step 2, inside the data directory.
INCOMPLETE_PARTITIONS = "partitions.incomplete"
# The files of a node that do not describe its partitions.
OF_THE_NODE = ("meta.properties", "first-users", "applied-setup", "metadata-offset-checkpoint", LINEAGE_FILE)

Ranges = dict[TopicPartition, tuple[int, int]]


@dataclass(frozen=True, slots=True)
class Source:
    """The backup of one node."""

    directory: str
    manifest: Manifest
    node: CopiedNode


def choose_replicas(
    image: MetadataImage, sources: Sequence[Source], segment_ends: Mapping[tuple[int, str], int]
) -> dict[str, int]:
    """The node id of the best replica, by the name of each partition that a backup has.

    `segment_ends` has the end offset of each replica's segments, by node id and name."""
    chosen = {}
    for topic in image.topics_by_id.values():
        for partition in topic.partitions:
            name, index = f"{topic.name}-{partition.partition}", partition.partition
            ranks = []
            for each in sources:
                node = each.node
                # The processes of one backup have the same time, so their roles decide between them.
                role = (node.node_id == partition.leader, node.node_id in partition.isr)
                if is_complete_on(node, topic, partition):
                    ranks.append((True, each.manifest.moment_ms or each.manifest.created_ms, role, node.node_id))
                elif node.has_directory(topic, index):
                    ranks.append((False, segment_ends[node.node_id, name], role, node.node_id))
            if ranks:
                chosen[name] = max(ranks)[-1]
    return chosen


def combine(
    sources: Sequence[Source], chosen: Mapping[str, int], data: str, metadata: str, on_copied: Callable[[int], None]
) -> None:
    """Copy the `chosen` replicas and the newest metadata log to `data`. That log gets the name `metadata`.

    Raises StorageError."""
    newest = max(sources, key=lambda each: each.node.image.metadata_offset)
    names = [name for name in newest.manifest.files if name in OF_THE_NODE or name.startswith(f"{METADATA}/")]
    copy_files(newest.directory, data, {name: newest.manifest.files[name] for name in names}, metadata, on_copied)
    ranges: Ranges = {}
    for source in sources:
        if wanted := {name for name, node_id in chosen.items() if node_id == source.node.node_id}:
            ranges |= _take_replicas(source, wanted, data, on_copied)
    disk = Disk(OsFilesystem(), 1)
    write_checkpoint(disk, f"{data}/{LOG_START_OFFSETS}", {key: start for key, (start, _) in ranges.items()})
    # Above the recovery point, the gaps that compaction leaves would count as the end of a log.
    write_checkpoint(disk, f"{data}/{RECOVERY_POINTS}", {key: end for key, (_, end) in ranges.items()})
    disk.close()
    found = _recover(data)
    if changed := [f"{key[0]}-{key[1]}" for key in sorted(ranges) if found.get(key) != ranges[key]]:
        raise CorruptionError(f"the backups cannot be combined, because {name_partitions(changed)} would lose records")


def _take_replicas(source: Source, wanted: Collection[str], data: str, on_copied: Callable[[int], None]) -> Ranges:
    """Steps 2 and 3 for the replicas of one backup. Returns their start and end offsets."""
    directory = f"{data}/{INCOMPLETE_PARTITIONS}"
    files = {}
    for name, size_and_crc in source.manifest.files.items():
        first, is_nested, _ = name.partition("/")
        is_partition = is_nested and parse_directory_name(first) is not None
        if first in wanted or not (is_partition or first == METADATA):
            files[name] = size_and_crc
    copy_files(source.directory, directory, files, METADATA, on_copied)
    ranges = _recover(directory)
    if failed := sorted(name for name in wanted if parse_directory_name(name) not in ranges):
        raise CorruptionError(
            f"{name_partitions(failed)} in {source.directory} cannot be opened: leave this backup out"
        )
    for name in wanted:
        os.rename(f"{directory}/{name}", f"{data}/{name}")
    shutil.rmtree(directory)
    return ranges


def _recover(directory: str) -> Ranges:
    """Replay the journal, and sync the segments. Returns the start and end offsets of the logs that could be opened."""
    logs, journal = open_logs(directory)
    try:
        ranges = _ranges(logs)
        logs.close()
    finally:
        journal.close()
    return ranges


def _ranges(logs: LogManager) -> Ranges:
    return {(log.topic, log.partition): (log.log_start_offset, log.log_end_offset) for log in logs.logs.values()}
