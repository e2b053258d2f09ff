"""When a log is due for compaction, and up to which offset it can be compacted.

It is due when its share of uncompacted bytes reaches `min.cleanable.dirty.ratio`, when a record has waited for
`max.compaction.lag.ms`, when an erasure asks for it, or when its last compaction stopped early. With that lag set, it
is also due when tombstones have expired, so that a deleted key disappears without a further record.

Compaction stops before the first segment that is active, not completely below the high watermark, not yet checkpointed,
younger than `min.compaction.lag.ms`, or part of a transaction that is open or whose marker is not below the high
watermark.

A producer can set any timestamp, and one in the future must not delay the other keys. So a record's wait begins at its
timestamp, at the last write to its file, or when the cleaner first saw its segment, whichever is earliest.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass

from millstream.broker.log.log_config import LONG_MAX, LogConfig
from millstream.broker.log.replica.partition_log import PartitionLog
from millstream.broker.log.segments.batch_files import header_at
from millstream.broker.log.segments.segment import Segment
from millstream.broker.platform.clock import SET_SINCE_MS
from millstream.wal import StorageError

# `has_outgrown` leaves smaller segments alone: a compaction costs several syncs, and they load quickly.
OUTGROWN_BYTES_MIN = 512 * 1024


@dataclass(frozen=True, slots=True)
class Cleanable:
    """How much of a log could be compacted now. End offsets are exclusive."""

    log: PartitionLog
    first_dirty_offset: int
    end_offset: int
    clean_bytes: int
    dirty_bytes: int
    is_overdue: bool  # a record is uncompacted for longer than max.compaction.lag.ms, or an erasure waits
    is_unfinished: bool = False  # the last compaction stopped early, because its memory was used up
    horizon_ms: int | None = None  # the earliest delete horizon of the tombstones in the compacted part, if known
    may_drop_tombstones: bool = False

    @property
    def dirty_ratio(self) -> float:
        return self.dirty_bytes / max(1, self.clean_bytes + self.dirty_bytes)

    @property
    def is_due(self) -> bool:
        ratio_reached = self.dirty_ratio >= self.log.config.min_cleanable_dirty_ratio
        if self.may_drop_tombstones and self.clean_bytes:
            return True
        return self.dirty_bytes > 0 and (ratio_reached or self.is_overdue or self.is_unfinished)


def cleanable(
    log: PartitionLog,
    first_dirty_offset: int,
    now_ms: int,
    high_watermark: int,
    synced_end_offset: int,
    seen_ms: Mapping[int, int],
) -> Cleanable:
    """Returns how much of `log` could be compacted now.

    `first_dirty_offset` is the end of the last compaction. Segments after `synced_end_offset` cannot be cleaned.
    `seen_ms` has the times at which segments were first seen with records, by base offset."""
    first_dirty_offset = max(first_dirty_offset, log.segments[0].base_offset)
    limit = min(high_watermark, synced_end_offset, log.active.base_offset)
    unstable = log.producer_states.first_unstable_offset(high_watermark)
    if unstable is not None:
        limit = min(limit, unstable)
    if high_watermark < log.producer_snapshots.loaded_at:
        limit = 0  # any transaction may have its marker above the high watermark
    clean_bytes = dirty_bytes = 0
    end_offset = log.segments[0].base_offset
    overdue = False
    config = log.config
    for index, segment in enumerate(log.segments[:-1]):
        segment_end = log.segment_end_offset(index)
        if segment_end > limit or (segment_end > first_dirty_offset and _is_young(segment, config, now_ms)):
            break
        end_offset = segment_end
        if segment_end <= first_dirty_offset:
            clean_bytes += segment.size_bytes
            continue
        overdue_ms = now_ms - config.max_compaction_lag_ms
        if not overdue and overdue_ms > 0:
            overdue = segment.age_timestamp < overdue_ms or (
                not dirty_bytes and _begins_before(segment, overdue_ms, seen_ms)
            )
        dirty_bytes += segment.size_bytes
    return Cleanable(log, min(first_dirty_offset, end_offset), end_offset, clean_bytes, dirty_bytes, overdue)


def has_outgrown(log: PartitionLog) -> bool:
    """Whether the active segment is larger than the rest of the log.

    Coordinators read their whole log before they serve. A roll at this point keeps it at twice its compacted size."""
    return log.is_open and log.active.size_bytes >= max(OUTGROWN_BYTES_MIN, log.size_bytes - log.active.size_bytes)


def has_overdue_active(log: PartitionLog, now_ms: int, seen_ms: Mapping[int, int]) -> bool:
    """Whether a record of the active segment has waited for `max.compaction.lag.ms`. Raises StorageError."""
    active, overdue_ms = log.active, now_ms - log.config.max_compaction_lag_ms
    if overdue_ms <= 0 or not log.is_open or not active.size_bytes:
        return False
    return active.age_timestamp < overdue_ms or _begins_before(active, overdue_ms, seen_ms)


def first_timestamp(segment: Segment) -> int:
    """The largest timestamp of the first batch, or -1."""
    with suppress(StorageError):  # the compaction reads this segment too, and reports the error
        if (header := header_at(segment.disk, segment.log_path, 0)) is not None:
            return header.max_timestamp
    return -1


def _is_young(segment: Segment, config: LogConfig, now_ms: int) -> bool:
    young_ms = now_ms - config.min_compaction_lag_ms
    return config.min_compaction_lag_ms > 0 and segment.age_timestamp > young_ms and _written_ms(segment) > young_ms


def _begins_before(segment: Segment, timestamp: int, seen_ms: Mapping[int, int]) -> bool:
    if seen_ms.get(segment.base_offset, timestamp) < timestamp:
        return True
    return 0 <= first_timestamp(segment) < timestamp or _written_ms(segment) < timestamp


def _written_ms(segment: Segment) -> int:
    """The time of the last write to the file, or LONG_MAX if that is not known."""
    with suppress(StorageError):
        if (modified_ms := segment.disk.modified_ms(segment.log_path)) >= SET_SINCE_MS:
            return modified_ms
    return LONG_MAX
