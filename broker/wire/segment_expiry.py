"""The rules of retention: where a segment ends, and which segments expire.

A node applies them to its local and its remote segments. Commands apply them to a `SegmentReport`, to say what a change
would delete. A limit that is negative or infinite means none.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable

# Retention deletes whole segments. So a segment takes only this part of a limit, unless that is below its minimum.
SEGMENTS_PER_RETENTION = 4
ROLL_AGE_MS_MIN = 1000
ROLL_BYTES_MIN = 1024 * 1024
# The minimums for the local limits of a tiered topic. Its segments stay in the object store and in the metadata.
LOCAL_ROLL_AGE_MS_MIN = 10 * 60_000
LOCAL_ROLL_BYTES_MIN = 64 * 1024 * 1024

_LONG_MAX = 2**63 - 1


def count_expired(
    segments: Iterable[tuple[int, int]],
    age_ms_of: Callable[[int], float],
    *,
    retention_ms: float,
    excess_bytes: float,
    aged_end_offset: int | None = None,
    start_offset: int = 0,
) -> int:
    """Returns how many segments retention deletes. It begins with the oldest, and stops at the first that must stay.

    `segments` are the end offset and the size of each. `age_ms_of` gets an index, and is called only where it matters.
    A segment goes for one of three reasons:

    - It is older than `retention_ms`, and has no record from `aged_end_offset` on.
    - It fits into `excess_bytes`, by which the partition exceeds its `retention.bytes`.
    - It has no record from `start_offset` on."""
    count = 0
    for end_offset, size_bytes in segments:
        may_age = 0 <= retention_ms < math.inf and (aged_end_offset is None or end_offset <= aged_end_offset)
        is_too_old = may_age and age_ms_of(count) > retention_ms
        if not (is_too_old or 0 < size_bytes <= excess_bytes or end_offset <= start_offset):
            break
        excess_bytes -= size_bytes
        count += 1
    return count


def roll_bytes_of(segment_bytes: float, retention_bytes: float, local_retention_bytes: float) -> int:
    """The size at which a segment ends. Only a tiered topic has a local limit."""
    by_total = segment_share(retention_bytes, ROLL_BYTES_MIN)
    return int(min(segment_bytes, by_total, segment_share(local_retention_bytes, LOCAL_ROLL_BYTES_MIN)))


def segment_share(limit: float, minimum: int) -> int:
    """What one segment may take of a limit of time or size. Kafka's largest number if there is no limit."""
    if not 0 <= limit < math.inf:
        return _LONG_MAX
    return max(minimum, int(limit) // SEGMENTS_PER_RETENTION)
