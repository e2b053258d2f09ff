"""What retention sees of a partition. Its leader sends that as JSON in a tagged field of ListOffsets.

    request                   10000: empty
    partition of the response 10000: a `SegmentReport`

Apache Kafka ignores the unknown tag.
"""

from __future__ import annotations

import msgspec

SEGMENTS_TAG = 10_000
# A response reports further partitions only until it has so many segments.
REPORTED_SEGMENTS_MAX = 200_000


class ReportedSegment(msgspec.Struct, frozen=True, array_like=True):
    """`age_ms` is the age of the newest record, by the leader's clock."""

    end_offset: int
    size_bytes: int
    age_ms: int


class SegmentReport(msgspec.Struct, frozen=True):
    """`segments` are the remote and the local ones, oldest first. One that is in both places counts once.

    Records from `unsent_offset` on wait for an outgoing mirror. The copy of an incoming mirror has no own retention."""

    start_offset: int
    segments: list[ReportedSegment]
    local_start_offset: int = 0
    unsent_offset: int | None = None
    is_copy: bool = False
