"""Copies the newest segments of a log whose files another program has removed. An open file stays readable.

The copy has no creation id, so an operator can rename it to the partition's directory, and go on with what is left.

    <data>/<topic>-<partition>.<topic id>-<time in ms>-failed-stray
"""

from __future__ import annotations

import logging
from contextlib import closing
from itertools import takewhile

from millstream.broker.event_loop.background import in_worker
from millstream.broker.log.cleaning.segment_repair import FREE_BYTES_KEPT
from millstream.broker.log.files.disk import Disk, parent_of
from millstream.broker.log.files.leftovers import FORMER_SUFFIX
from millstream.broker.log.files.own_files import METADATA_FILE
from millstream.broker.log.files.partition_directory import UNKNOWN_CREATION, encode_metadata, renamed
from millstream.broker.log.recovery.replaced_directories import UNFINISHED_SUFFIX
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.batch_files import VERIFY_CHUNK_BYTES
from millstream.broker.log.segments.segment import LOG_SUFFIX, Segment, segment_stem
from millstream.wal import Filesystem, StorageError

logger = logging.getLogger(__name__)


async def rescue_segments(log: PartitionLog, filesystem: Filesystem, now_ms: int) -> None:
    """Copy the readable segments from the recovery point on, and log the result. The log must have failed."""
    name = renamed(log.topic, log.partition, log.topic_id, f"-{max(0, now_ms)}{FORMER_SUFFIX}")
    directory = f"{parent_of(log.directory)}/{name}"
    unsynced = log.segments[log.segments.index_of(log.recovery_point) :]
    segments = list(takewhile(lambda each: log.disk.exists(each.log_path), reversed(unsynced)))
    try:
        if not any(each.size_bytes for each in segments):
            logger.warning("%s: the node has no records to save, because its newest segment is empty or closed", log)
            return
        with closing(Disk(filesystem, 1)) as disk:
            await _copy(log, segments, disk, directory)
    except StorageError as error:
        logger.error("%s: its newest records could not be saved: %s", log, error)
        log.disk.leftovers.add(directory + UNFINISHED_SUFFIX)  # it may have the only copy of some records
    else:
        logger.warning("%s: its records from offset %d on are saved in %s", log, segments[-1].base_offset, directory)
    log.disk.leftovers.add(directory)


async def _copy(log: PartitionLog, segments: list[Segment], disk: Disk, directory: str) -> None:
    parent, unfinished = parent_of(directory), directory + UNFINISHED_SUFFIX
    if disk.free_bytes(parent) - sum(each.size_bytes for each in segments) < FREE_BYTES_KEPT:
        raise StorageError(f"{parent} has no space for a copy")
    await in_worker(disk.make_directory, unfinished)
    for segment in segments:
        path = segment_stem(unfinished, segment.base_offset) + LOG_SUFFIX
        for position in range(0, segment.size_bytes, VERIFY_CHUNK_BYTES):
            length = min(VERIFY_CHUNK_BYTES, segment.size_bytes - position)
            data = log.disk.pread(segment.log_path, length, position)  # only the event loop has this file open
            if len(data) < length:
                raise StorageError(f"{segment.log_path} was truncated")
            await in_worker(disk.append, path, [data])
        await in_worker(disk.sync, path)
    metadata = encode_metadata(log.topic_id, UNKNOWN_CREATION)
    await in_worker(disk.write_atomically, f"{unfinished}/{METADATA_FILE}", metadata)
    await in_worker(disk.rename, unfinished, directory)
    await in_worker(disk.sync_directory, parent)
