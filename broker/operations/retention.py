"""What retention deletes, by the rule of the brokers in `log/cleaning/retention.py`, with or without tiered storage.

It deletes whole segments, from the oldest one until one must stay. A segment is as old as its newest record. Its age
comes from timestamps, and not from the arrival of records. So retention can delete a copy within minutes.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import first_offsets, offsets_at
from millstream.broker.client.segment_reports import SegmentReport
from millstream.protocol import KafkaError

POLICY, RETENTION, RETENTION_BYTES = "cleanup.policy", "retention.ms", "retention.bytes"
TIMESTAMP_TYPE = "message.timestamp.type"
# Kafka's default. It is assumed if the user may not read the settings.
DEFAULT_RETENTION_MS = 7 * 24 * 3600 * 1000
NAMED_MAX = 10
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
    kept, excess_bytes = report.start_offset, sum(each.size_bytes for each in report.segments) - limits.size_bytes
    for each in report.segments:
        is_sent = report.unsent_offset is None or each.end_offset <= report.unsent_offset
        if not ((is_sent and limits.expires(each.age_ms + in_ms)) or excess_bytes >= each.size_bytes):
            break
        kept, excess_bytes = max(kept, each.end_offset), excess_bytes - each.size_bytes
    return kept


class RetentionCheck:
    """Checks the timestamps that a producer gives to the records of a topic. It reads the settings when needed."""

    def __init__(self, client: Client, topic: str) -> None:
        self._client, self._topic = client, topic
        self._kept_from_ms: int | None = None
        self._refusal = old_timestamp_refusal(topic)

    def refusal(self, timestamp: int) -> str:
        """Why a record with this timestamp must not be written, and how to keep it. "" if retention keeps it."""
        if self._kept_from_ms is None:
            self._kept_from_ms = self._read()
        return self._refusal if 0 <= timestamp < self._kept_from_ms else ""

    def refused_among(self, numbers: Sequence[int], timestamps: Sequence[int | None]) -> tuple[int, str] | None:
        """The number of the first record that must not be written, and the reason. None if there is none."""
        given = [each for each in timestamps if each is not None and each >= 0]
        if given and self.refusal(min(given)):
            for number, timestamp in zip(numbers, timestamps, strict=True):
                if timestamp is not None and (reason := self.refusal(timestamp)):
                    return number, reason
        return None

    def _read(self) -> int:
        try:
            settings = _settings(self._client, [self._topic]).get(self._topic, {})
        except (ClientError, KafkaError):
            self._refusal = (
                f"the timestamp is older than the default retention, and retention.ms of {self._topic} cannot be read, "
                "so the record could be deleted within minutes. Ask for DESCRIBE_CONFIGS on the topic, or remove the "
                "timestamps"
            )
            return _now_ms() - DEFAULT_RETENTION_MS
        return oldest_writable_ms(settings, _now_ms())


def oldest_writable_ms(settings: Mapping[str, str | None], now_ms: int) -> int:
    """The oldest timestamp that a new record may have in a topic with these settings. 0 if any will do."""
    return 0 if (settings.get(TIMESTAMP_TYPE) or "").strip() == "LogAppendTime" else kept_from_ms(settings, now_ms)


def old_timestamp_refusal(topic: str) -> str:
    return (
        f"the timestamp is older than retention.ms of {topic}, so the record would be deleted within minutes. Remove "
        f"the timestamps, or first run `millstream configs alter topic {topic} --set retention.ms=-1`"
    )


def stored_records_warning(client: Client, topics: Sequence[str]) -> str:
    """A sentence about the topics that begin with records older than their retention. Empty if there are none."""
    try:
        old = sorted(set(_with_old_records(client, topics))) if topics else []
    except (ClientError, KafkaError) as error:
        return f"it is not known whether retention deletes copied records: {error}"
    return old_records_warning(old) if old else ""


def old_records_warning(topics: Sequence[str]) -> str:
    names = ", ".join(topics[:NAMED_MAX]) + (f" and {len(topics) - NAMED_MAX} more" if topics[NAMED_MAX:] else "")
    return (
        f"records of {names} are older than retention.ms, so retention may delete them within minutes. To "
        f"keep them: `millstream configs alter topic {topics[0]} --set retention.ms=-1`"
    )


def _with_old_records(client: Client, topics: Sequence[str]) -> Iterator[str]:
    by_time: dict[int, list[str]] = {}
    now_ms = _now_ms()
    for topic, settings in _settings(client, topics).items():
        if time_ms := kept_from_ms(settings, now_ms):
            by_time.setdefault(time_ms, []).append(topic)
    for time_ms, names in by_time.items():
        described = client.metadata(names).topics
        led = client.with_leader((one.name or "", each.partition_index) for one in described for each in one.partitions)
        first, kept = first_offsets(client, led), offsets_at(client, led, time_ms)
        yield from (one[0] for one in led if first[one] < kept[one])


def _settings(client: Client, topics: Sequence[str]) -> dict[str, dict[str, str]]:
    described = describe_topics_configs(client, topics, keys=[POLICY, RETENTION, TIMESTAMP_TYPE])
    return {topic: {name: each.value or "" for name, each in configs.items()} for topic, configs in described.items()}


def kept_from_ms(settings: Mapping[str, str | None], now_ms: int) -> int:
    """The oldest timestamp that retention keeps. 0 if records never expire."""
    return int(max(0, now_ms - Limits.of(settings).age_ms))


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
