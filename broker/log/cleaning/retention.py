"""Retention: which local segments can be deleted, by Kafka's rules in `wire/segment_expiry.py`.

A segment is deleted if it is too old, if the log is too large, or if it ends before the log start offset. Deletion
starts with the oldest segment and stops at the high watermark. The age of a segment is that of its newest record, or
of its file if no record has a timestamp. It counts only after batches with a verified checksum have confirmed it.

Unlike in Kafka, an active segment goes, too, if it ends at the log start offset. And only the leader decides that
records are too old. A follower deletes an old segment when the leader's log start offset has passed it. Otherwise a
follower with a wrong clock could later lead without the records.

A segment with records that an outgoing mirror has not sent is never too old. The limit on the size still applies.

With tiered storage (KIP-405), `local.retention.*` replaces `retention.*`, and only segments that the remote log has are
deleted. Expired remote segments are deleted by `extensions/tiering`.

The files stay until a checkpoint has made the new log start offset durable. Otherwise a crash could restore some of
them and leave a gap. Unless these logs are many, the node runs a checkpoint for them directly after the retention
check. The files are then renamed to `.deleted`, and a worker thread removes them after `file.delete.delay.ms`.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import partial
from itertools import islice

from millstream.broker.log.files.own_files import METADATA_FILE
from millstream.broker.log.log_config import LONG_MAX, LogConfig
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.segment import Segment
from millstream.broker.platform.clock import Dated, as_written
from millstream.broker.wire.segment_expiry import count_expired
from millstream.wal import StorageError

# Compaction merges only segments whose newest records are within the same such part of `roll_age_ms`.
PERIODS_PER_SEGMENT = 4


def apply_retention(
    log: PartitionLog,
    now_ms: int,
    high_watermark: int,
    remote_end_offset: int | None = None,
    *,
    is_leader: bool = True,
    dated: Dated = as_written,
    aged_end_offset: int = LONG_MAX,
) -> int:
    """Delete segments below the high watermark by time, size and log start offset. Returns their number.

    `remote_end_offset` is the end of the records in remote segments, or None if tiered storage is off.
    Records from `aged_end_offset` on do not expire by time."""
    may_expire = log.written_end_offset <= aged_end_offset
    if remote_end_offset is not None and may_expire and _has_expired_locally(log.active, log.config, now_ms):
        # Close the expired active segment, so that it can be uploaded and then deleted.
        log.roll()
    if now_ms > log.appender.pending.roll_timestamp and log.active.size_bytes and log.active.max_timestamp < 0:
        # Apply `segment.ms` by the clock, because appends of records without timestamps never trigger it.
        log.roll()
    old_end_offset = min(aged_end_offset, high_watermark if is_leader else log.log_start_offset)
    expired, _ = _expired(log, now_ms, high_watermark, remote_end_offset, old_end_offset, dated)
    if expired:
        log.delete_oldest_segments(expired)
    return expired


def read_retention_timestamps(
    log: PartitionLog,
    now_ms: int,
    high_watermark: int,
    remote_end_offset: int | None,
    dated: Dated,
    aged_end_offset: int = LONG_MAX,
) -> Segment | None:
    """Read the timestamps that `apply_retention` needs. The segments keep them in memory.

    Returns the first segment that looks too old, but stays until `check_segment` has confirmed its age.
    Unlike `apply_retention`, this can be abandoned at any read, so it may run in `log.without_blocking`."""
    if not log.is_open:
        return None
    if remote_end_offset is not None:
        _has_expired_locally(log.active, log.config, now_ms)
    return _expired(log, now_ms, high_watermark, remote_end_offset, min(aged_end_offset, high_watermark), dated)[1]


def dated_segment(timestamp: int, later_timestamps: Iterable[int], dated: Dated) -> int:
    """The time from which the age of a segment counts. `later_timestamps` are those of the segments after it.

    A device may start with the same wrong time every day, and `dated` then takes an old segment for a new one. So a
    segment is never younger than the next one with a right time."""
    corrected = dated(timestamp)
    if corrected == timestamp:
        return timestamp
    return min(corrected, next((each for each in later_timestamps if dated(each) == each > timestamp), corrected))


def earliest_begin_ms(log: PartitionLog) -> int:
    """Estimates when an active segment of an earlier run got its first record.

    That was after the previous segment or the log itself was written, and usually at that record's timestamp."""
    previous = log.segments[-2].log_path if len(log.segments) > 1 else f"{log.directory}/{METADATA_FILE}"
    began_ms = 0
    with suppress(StorageError):  # a damaged file must not prevent appends
        began_ms = log.disk.modified_ms(previous)
        for _, header in islice(log.active.scan(), 1):
            began_ms = max(began_ms, min(header.max_timestamp, log.disk.modified_ms(log.active.log_path)))
    return began_ms


def retention_period(segment: Segment, config: LogConfig) -> int:
    """A number that is equal for segments which expire at about the same time. Raises StorageError."""
    if config.roll_age_ms == LONG_MAX:
        return 0
    return segment.age_timestamp // (config.roll_age_ms // PERIODS_PER_SEGMENT)


def _has_expired_locally(active: Segment, config: LogConfig, now_ms: int) -> bool:
    """Whether the active segment has expired, so that it may be deleted as soon as the remote log has it."""
    return active.size_bytes > 0 and 0 <= config.effective_local_retention_ms < now_ms - active.age_timestamp


def _expired(
    log: PartitionLog,
    now_ms: int,
    high_watermark: int,
    remote_end_offset: int | None,
    old_end_offset: int,
    dated: Dated,
) -> tuple[int, Segment | None]:
    """Returns how many of the oldest segments can be deleted, and the next one if only its age is not confirmed.

    This may include the active one. Only records before `old_end_offset` are deleted for their age."""
    segments = log.segments
    retention_ms, retention_bytes = _local_limits(log.config, is_uploaded=remote_end_offset is not None)
    # The age of records that are deleted or uploaded needs no proof.
    dispensable_end_offset = max(log.log_start_offset, remote_end_offset or 0)
    end_offset = high_watermark if remote_end_offset is None else min(high_watermark, dispensable_end_offset)

    def age_ms(index: int) -> float:
        later = (segment.age_timestamp for segment in islice(segments, index + 1, None))
        return now_ms - dated_segment(segments[index].age_timestamp, later, dated)

    def proven_age_ms(index: int) -> float:
        apparent_ms = age_ms(index)  # first, because reading it can confirm it
        is_proven = segments[index].is_age_confirmed or log.segment_end_offset(index) <= dispensable_end_offset
        return apparent_ms if is_proven else -math.inf

    count = partial(
        count_expired,
        retention_ms=retention_ms,
        excess_bytes=log.size_bytes - retention_bytes if retention_bytes >= 0 else 0,
        aged_end_offset=old_end_offset,
        start_offset=log.log_start_offset,
    )
    expired = count(_deletable(log, end_offset), proven_age_ms)
    if expired == len(segments) or segments[expired].is_age_confirmed:
        return expired, None
    next_looks_expired = count(islice(_deletable(log, end_offset), expired + 1), age_ms) > expired
    return expired, segments[expired] if next_looks_expired else None


def _local_limits(config: LogConfig, *, is_uploaded: bool) -> tuple[int, int]:
    """The time and the size that this disk keeps. -1: no limit."""
    if is_uploaded:
        # As in Kafka, local retention applies even if cleanup.policy is empty and remote segments never expire.
        return config.effective_local_retention_ms, config.effective_local_retention_bytes
    return (config.retention_ms, config.retention_bytes) if config.delete else (-1, -1)


def _deletable(log: PartitionLog, end_offset: int) -> Iterator[tuple[int, int]]:
    """Yields the end offset and the size of each segment that has no record from `end_offset` on."""
    has_pending = log.log_end_offset > log.written_end_offset
    for index, segment in enumerate(log.segments):
        if log.segment_end_offset(index) > end_offset:
            return
        # Pending batches will be written to the active segment, so it must not be deleted before.
        if segment is log.active and (has_pending or not segment.size_bytes):
            return
        yield log.segment_end_offset(index), segment.size_bytes
