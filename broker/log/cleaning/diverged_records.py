"""Saves the end of a log before a truncation, if it may be the only copy of acknowledged records.

<data>/<topic>-<partition>.<topic id>-<number>-diverged-stray
"""

from __future__ import annotations

from contextlib import closing, suppress
from itertools import count
from typing import NamedTuple

from millstream.broker.event_loop.background import in_interruptible_worker
from millstream.broker.log.files.background_disk import BackgroundDisk
from millstream.broker.log.files.disk import Disk, parent_of
from millstream.broker.log.files.leftovers import DIVERGED_SUFFIX
from millstream.broker.log.files.own_files import METADATA_FILE, remove_partition
from millstream.broker.log.files.partition_directory import encode_metadata, renamed
from millstream.broker.log.recovery.replaced_directories import UNFINISHED_SUFFIX
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.batch_files import VERIFY_CHUNK_BYTES
from millstream.broker.log.segments.segment import LOG_SUFFIX, segment_stem
from millstream.broker.platform.volume_budget import Work
from millstream.broker.text import size_text
from millstream.wal import StorageError

OPEN_FILES_MAX = 4


class _Part(NamedTuple):
    path: str
    base_offset: int
    position: int
    end_position: int


async def save_diverged(log: PartitionLog, offset: int) -> str:
    """Durably copy the batches from `offset` on into a new directory, and return its path. Raises StorageError."""
    segments, parent = log.segments, parent_of(log.directory)
    point, replacements = segments.truncation_point(max(offset, log.log_start_offset)), segments.replacements
    parts = [_Part(each.log_path, each.base_offset, 0, each.size_bytes) for each in segments[point.segment_index :]]
    parts[0] = parts[0]._replace(base_offset=point.offset, position=point.position)
    size_bytes = sum(each.end_position - each.position for each in parts)
    if log.disk.space is not None and (needed_bytes := log.disk.space.needed_for_repair(size_bytes)):
        raise StorageError(f"it needs {size_text(needed_bytes)} of free space to save records that its leader lacks")

    def path_of(suffix: str) -> str:
        return f"{parent}/{renamed(log.topic, log.partition, log.topic_id, suffix)}"

    paths = (path_of(f"-{number}{DIVERGED_SUFFIX}") for number in count(1))
    directory = next(each for each in paths if not log.disk.exists(each))
    unfinished = path_of(DIVERGED_SUFFIX + UNFINISHED_SUFFIX)

    def save(disk: Disk) -> None:
        try:
            _copy(disk, parts, unfinished)
            if segments.replacements != replacements or segments.is_swapping:
                raise StorageError(f"{log} was compacted while its records were saved")
            disk.write_atomically(f"{unfinished}/{METADATA_FILE}", encode_metadata(log.topic_id))
            disk.rename(unfinished, directory)
            disk.sync_directory(parent)
        finally:
            with suppress(StorageError):
                remove_partition(disk, unfinished)

    try:
        with closing(BackgroundDisk(log.disk, Work.CHECK, OPEN_FILES_MAX)) as disk:
            await in_interruptible_worker(save, disk)
    finally:
        log.disk.leftovers.add(directory)  # a cancellation can come after the rename
    return directory


def _copy(disk: Disk, parts: list[_Part], directory: str) -> None:
    remove_partition(disk, directory)  # left by a crash, before which the log was not truncated
    disk.make_directory(directory)
    for part in parts:
        target = segment_stem(directory, part.base_offset) + LOG_SUFFIX
        disk.write_new(target, [])
        for position in range(part.position, part.end_position, VERIFY_CHUNK_BYTES):
            length = min(VERIFY_CHUNK_BYTES, part.end_position - position)
            disk.append(target, [disk.pread(part.path, length, position)])
        disk.sync(target)
