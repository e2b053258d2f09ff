"""Saves the end of a log before a truncation, if it may be the only copy of acknowledged records.

<data>/<topic>-<partition>.<topic id>-<number>-diverged-stray      records that the leader lacks
<data>/<topic>-<partition>.<topic id>-<number>-uncompared-stray    records that it may have compacted or deleted
"""

from __future__ import annotations

from contextlib import closing, suppress
from itertools import count, filterfalse
from typing import NamedTuple

from millstream.broker.event_loop.background import in_interruptible_worker
from millstream.broker.log.files.background_disk import BackgroundDisk
from millstream.broker.log.files.disk import Disk, parent_of
from millstream.broker.log.files.leftovers import DIVERGED_SUFFIX, UNCOMPARED_SUFFIX
from millstream.broker.log.files.own_files import METADATA_FILE, remove_partition
from millstream.broker.log.files.partition_directory import encode_metadata, renamed
from millstream.broker.log.recovery.replaced_directories import UNFINISHED_SUFFIX
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.batch_files import VERIFY_CHUNK_BYTES
from millstream.broker.log.segments.log_segments import TruncationPoint
from millstream.broker.log.segments.segment import LOG_SUFFIX, segment_stem
from millstream.broker.platform.volume_budget import Work
from millstream.broker.text.printing import size_text
from millstream.wal import StorageError

OPEN_FILES_MAX = 4


class _Part(NamedTuple):
    path: str
    base_offset: int
    position: int
    end_position: int


class SavedRecords(NamedTuple):
    start_offset: int
    end_offset: int
    directory: str


async def save_records(
    log: PartitionLog, offset: int, diverged_offset: int
) -> tuple[SavedRecords | None, SavedRecords | None]:
    """Durably copy the batches from `offset` on into new directories. Raises StorageError.

    Returns those before `diverged_offset`, and those from there on. Each is None if there are none."""
    segments, parent, replacements = log.segments, parent_of(log.directory), log.segments.replacements
    end = TruncationPoint(len(segments) - 1, log.log_end_offset, segments.active.size_bytes)
    start = segments.truncation_point(max(offset, log.log_start_offset))
    diverged = end if diverged_offset >= end.offset else segments.truncation_point(max(diverged_offset, start.offset))

    def path_of(suffix: str) -> str:
        return f"{parent}/{renamed(log.topic, log.partition, log.topic_id, suffix)}"

    saved: dict[str, SavedRecords] = {}
    parts: dict[str, list[_Part]] = {}
    for suffix, first, last in ((UNCOMPARED_SUFFIX, start, diverged), (DIVERGED_SUFFIX, diverged, end)):
        if first.offset < last.offset:
            paths = (path_of(f"-{number}{suffix}") for number in count(1))
            saved[suffix] = SavedRecords(first.offset, last.offset, next(filterfalse(log.disk.exists, paths)))
            parts[suffix] = _parts_between(log, first, last)
    size_bytes = sum(each.end_position - each.position for some in parts.values() for each in some)
    if log.disk.space is not None and (needed_bytes := log.disk.space.needed_for_repair(size_bytes)):
        raise StorageError(f"it needs {size_text(needed_bytes)} of free space to save records before it drops them")
    unfinished = {suffix: path_of(suffix + UNFINISHED_SUFFIX) for suffix in saved}

    def save(disk: Disk) -> None:
        try:
            for suffix, path in unfinished.items():
                _copy(disk, parts[suffix], path)
                disk.write_atomically(f"{path}/{METADATA_FILE}", encode_metadata(log.topic_id))
            if segments.replacements != replacements or segments.is_swapping:
                raise StorageError(f"{log} was compacted while its records were saved")
            for suffix, path in unfinished.items():
                disk.rename(path, saved[suffix].directory)
            disk.sync_directory(parent)
        finally:
            for path in unfinished.values():
                with suppress(StorageError):
                    remove_partition(disk, path)

    try:
        with closing(BackgroundDisk(log.disk, Work.CHECK, OPEN_FILES_MAX)) as disk:
            await in_interruptible_worker(save, disk)
    finally:
        for each in saved.values():
            log.disk.leftovers.add(each.directory)  # a cancellation can come after the rename
    return saved.get(UNCOMPARED_SUFFIX), saved.get(DIVERGED_SUFFIX)


def _parts_between(log: PartitionLog, first: TruncationPoint, last: TruncationPoint) -> list[_Part]:
    segments = log.segments[first.segment_index : last.segment_index + 1]
    parts = [_Part(each.log_path, each.base_offset, 0, each.size_bytes) for each in segments]
    parts[0] = parts[0]._replace(base_offset=first.offset, position=first.position)
    parts[-1] = parts[-1]._replace(end_position=last.position)
    return parts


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
