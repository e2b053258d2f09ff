"""What retention deletes, by the rule of the brokers in `wire/segment_expiry.py`, with or without tiered storage.

It deletes whole segments, from the oldest one until one must stay. A segment is as old as its newest record. Its age
comes from timestamps, and not from the arrival of records. So retention can delete a copy within minutes.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from millstream.broker.client.client import Client, partitions_in
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import segment_reports
from millstream.broker.text.topic_names import name_some
from millstream.broker.wire.segment_expiry import count_expired
from millstream.broker.wire.segment_reports import SegmentReport
from millstream.protocol import KafkaError

POLICY, RETENTION, RETENTION_BYTES = "cleanup.policy", "retention.ms", "retention.bytes"
DEFAULT_RETENTION_MS = 7 * 24 * 3600 * 1000
# Tools write numbers from here on for "no limit".
UNLIMITED = 2**62


class Limits(NamedTuple):
    """The age and the size beyond which a partition loses segments. Infinite without a limit."""

    age_ms: float
    size_bytes: float

    @classmethod
    def of(cls, settings: Mapping[str, str | None]) -> Limits:
        if "delete" not in (settings.get(POLICY, "delete") or ""):
            return cls(math.inf, math.inf)
        return cls(limit_of(settings.get(RETENTION)), limit_of(settings.get(RETENTION_BYTES)))

    def expires(self, age_ms: float) -> bool:
        return age_ms > self.age_ms


def limit_of(text: str | None) -> float:
    """The value of a valid setting for which -1 means no limit."""
    return int(text) if text and 0 <= int(text) < UNLIMITED else math.inf


def kept_offset(report: SegmentReport, limits: Limits, in_ms: float = 0) -> int:
    """The first offset that retention leaves in a partition, `in_ms` from now and without further writes."""
    segments = report.segments
    count = count_expired(
        ((segment.end_offset, segment.size_bytes) for segment in segments),
        lambda index: segments[index].age_ms + in_ms,
        retention_ms=limits.age_ms,
        excess_bytes=sum(segment.size_bytes for segment in segments) - limits.size_bytes,
        aged_end_offset=report.unsent_offset,
        start_offset=report.start_offset,
    )
    return max(report.start_offset, segments[count - 1].end_offset) if count else report.start_offset


def stored_records_warning(client: Client, topics: Sequence[str]) -> str:
    """A sentence about the copies of a mirror that lose records to their own retention.ms. Empty if there are none."""
    try:
        described = describe_topics_configs(client, topics, keys=[POLICY, RETENTION])
        limits = {topic: Limits.of({name: it.value for name, it in each.items()}) for topic, each in described.items()}
        limited = [topic for topic in limits if limits[topic].age_ms < math.inf]
        partitions = partitions_in(client.topics(limited) if limited else [])
        reports = segment_reports(client, partitions)
    except (ClientError, KafkaError) as error:
        return f"it is not known whether retention deletes copied records: {error}"
    old = {one[0] for one, each in reports.items() if kept_offset(each, limits[one[0]]) > each.start_offset}
    if old:
        return (
            f"records of {name_some(sorted(old))} are older than retention.ms, so retention deletes them within "
            f"minutes. To keep them: `millstream configs alter topic {min(old)} --set retention.ms=-1`"
        )
    unknown = sorted({one[0] for one in partitions if one not in reports})
    return f"it is not known whether retention deletes copied records of {name_some(unknown)}" if unknown else ""
