"""What topics lose by a change of their own settings, or of the defaults that they inherit from nodes."""

from __future__ import annotations

import math
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import available_offsets, found_or_end, offset_ranges, segment_reports
from millstream.broker.client.sizes import partition_sizes
from millstream.broker.operations.retention import (
    POLICY,
    RETENTION,
    RETENTION_BYTES,
    UNLIMITED,
    Limits,
    kept_offset,
    limit_of,
)
from millstream.broker.text.printing import count_text, duration_text, size_text
from millstream.broker.wire.segment_reports import SegmentReport
from millstream.protocol import KafkaError, TopicPartition

# What expires within this time counts as lost by the change. It is the usual interval of the checks of retention.
SOON_MS = 300_000
TIERING = "remote.storage.enable"

_FLUSH = "With flush=interval or os, a power failure loses more acknowledged messages."
# What is at risk if a setting gets a lower or a higher value. False is lower than true.
_IF_LOWER = {
    "min.insync.replicas": "Messages with acks=all are acknowledged with fewer copies, and are lost if those fail.",
    TIERING: "The messages that only the object store has are deleted.",
}
_IF_HIGHER = {
    "min.insync.replicas": "Producers with acks=all are refused while fewer replicas than this are in sync.",
    "unclean.leader.election.enable": (
        "A replica that is not in sync can become leader, at once where a partition has none. "
        "The messages that it lacks are lost."
    ),
    "flush.messages": _FLUSH,
    "flush.ms": _FLUSH,
}
_IF_LOWER_AND_COMPACTED = {
    "delete.retention.ms": "Tombstones are removed sooner. A slower consumer misses the deletion of their keys.",
    "min.compaction.lag.ms": "The earlier messages of a key are deleted sooner.",
}
WATCHED = frozenset({POLICY, RETENTION, RETENTION_BYTES, *_IF_LOWER, *_IF_HIGHER, *_IF_LOWER_AND_COMPACTED})


@dataclass(frozen=True, slots=True)
class Comparison:
    """The valid texts of the `WATCHED` settings that apply to a topic, before and after a change."""

    before: Mapping[str, str]
    after: Mapping[str, str]

    def losses(self) -> Iterator[str]:
        age_ms, size_bytes = self.lowered_limits()
        if age_ms < math.inf:
            age = f"{age_ms} ms" if age_ms < 1000 else duration_text(age_ms / 1000)
            yield f"Messages that are older than {age} are deleted."
        if size_bytes < math.inf:
            yield f"The oldest messages are deleted while a partition has more than {size_text(int(size_bytes))}."
        if self._adds("compact"):
            yield "Only the newest message of each key stays. Messages without a key are deleted, and new ones refused."
        yield from (risk for name, risk in _IF_LOWER.items() if self.lowers(name))
        yield from (_IF_LOWER_AND_COMPACTED[name] for name in self._lowered_lags())
        yield from (risk for name, risk in _IF_HIGHER.items() if Comparison(self.after, self.before).lowers(name))

    def deleting_names(self) -> list[str]:
        """The settings whose new values can delete records that the former ones keep."""
        limits = [RETENTION, RETENTION_BYTES] if "delete" in self.after[POLICY] else []
        names = [name for name in (*limits, TIERING) if self.lowers(name)] + self._lowered_lags()
        return [POLICY, *names] if self._adds("compact") or self._adds("delete") else names

    def lowered_limits(self) -> Limits:
        """The new limits. Infinite where a limit is not lowered."""
        pairs = zip(Limits.of(self.before), Limits.of(self.after), strict=True)
        return Limits(*[new if new < old else math.inf for old, new in pairs])

    def compacted_age_ms(self) -> float:
        """From which age on compaction can delete records that it has kept so far."""
        if self._adds("compact"):
            return -math.inf
        return min((int(self.after[name]) for name in self._lowered_lags()), default=math.inf)

    def lowers(self, name: str) -> bool:
        before, after = (_number(texts.get(name, "")) for texts in (self.before, self.after))
        return after < before

    def _lowered_lags(self) -> list[str]:
        return [name for name in _IF_LOWER_AND_COMPACTED if "compact" in self.after[POLICY] and self.lowers(name)]

    def _adds(self, policy: str) -> bool:
        return policy in self.after[POLICY] and policy not in self.before[POLICY]


def _number(text: str) -> float:
    return {"false": 0, "true": 1}[word] if (word := text.strip().lower()).isalpha() else limit_of(text)


@dataclass(slots=True)
class Loss:
    """The offsets that a topic loses under its new settings: from `certain` to `possible`, of all its `offsets`.

    `next_offsets` expire in `next_ms`, unless their segments get newer records. `excess_bytes` are beyond the new size,
    and stay only until producers write more.

    A plan assumes that producers go on, so that every segment ends. `is_caused` is therefore False only if no record
    is beyond the new limits, except those that the former limits delete, too."""

    topic: str
    offsets: int = 0
    certain: int = 0
    possible: int = 0
    next_offsets: int = 0
    next_ms: float = math.inf
    excess_bytes: int = 0
    unknown_partitions: int = 0
    is_caused: bool = False

    def sentence(self) -> str:
        total = f"of its {count_text(self.offsets, 'offset')}"
        if self.unknown_partitions and not self.offsets:
            return f"How many messages {self.topic} loses is unknown, because its offsets cannot be read."
        if self.certain < self.possible:
            text = f"How many messages {self.topic} loses is unknown: {self.certain:,} to {self.possible:,} {total}."
        else:
            text = f"{self.topic} loses {f'{self.certain:,}' if self.certain else 'none'} {total} now."
        if self.next_offsets:
            next_go = "one goes" if self.next_offsets == 1 else f"{self.next_offsets:,} go"
            text += (
                f" Retention deletes whole segments, so the next {next_go} in "
                f"{duration_text(self.next_ms / 1000)} at the earliest."
            )
        if self.excess_bytes:
            text += f" It is then {size_text(self.excess_bytes)} above the limit, and loses more when producers go on."
        if self.unknown_partitions:
            text += f" The loss in {count_text(self.unknown_partitions, 'more partition')} is unknown."
        return text


def count_losses(client: Client, changes: Mapping[str, Comparison]) -> list[Loss]:
    """What each topic loses. Millstream reports its segments, so that the count of retention is exact.

    There are only bounds for compaction, and on Apache Kafka."""
    described = client.retry(lambda: client.metadata(list(changes))).topics if changes else []
    partitions = {
        one.name: [(one.name, each.partition_index) for each in one.partitions] for one in described if one.name
    }
    ranges = offset_ranges(client, [one for each in partitions.values() for one in each])
    reports = segment_reports(client, [one for one in ranges if ranges[one]])
    losses = []
    for topic, change in changes.items():
        known = {one: ranges[one] for one in partitions.get(topic, ()) if one in ranges}
        loss = Loss(topic, sum(map(len, known.values())))
        loss.unknown_partitions = len(partitions.get(topic, ())) - len(known)
        loss.is_caused = bool(loss.unknown_partitions) or not known
        _count(client, loss, change, {one: offsets for one, offsets in known.items() if offsets}, reports)
        losses.append(loss)
    return losses


def _count(
    client: Client,
    loss: Loss,
    change: Comparison,
    ranges: Mapping[TopicPartition, range],
    reports: Mapping[TopicPartition, SegmentReport],
) -> None:
    before, after = Limits.of(change.before), Limits.of(change.after)
    bounds = _bounds(client, change, {one: ranges[one] for one in ranges if one not in reports})
    compacted = _older_until(client, ranges, change.compacted_age_ms())
    own = {one: reports[one] for one in ranges if one in reports and not reports[one].is_copy}
    for one, offsets in ranges.items():
        kept = offsets.start
        if report := own.get(one):
            floor = report.local_start_offset if change.lowers(TIERING) else 0
            kept = min(offsets.stop, max(kept, floor, kept_offset(report, after)))
            loss.is_caused |= any(
                max(floor, kept_offset(report, after, in_ms)) > kept_offset(report, before, in_ms)
                for in_ms in (0, SOON_MS)
            )
        bound = max(bounds.get(one, 0), compacted[one])
        loss.is_caused |= bound > offsets.start
        loss.certain += kept - offsets.start
        loss.possible += max(kept, bound) - offsets.start
    lowered = change.lowered_limits()
    if lowered.age_ms < math.inf:
        _count_next(loss, after, list(own.values()))
        if not loss.is_caused:
            loss.is_caused = _has_records_between(client, {one: ranges[one] for one in own}, before, after)
    for report in own.values():
        loss.excess_bytes += _excess_bytes(report, kept_offset(report, after), lowered)
        loss.is_caused |= _excess_bytes(report, kept_offset(report, before, SOON_MS), lowered) > 0


def _has_records_between(client: Client, ranges: Mapping[TopicPartition, range], before: Limits, after: Limits) -> bool:
    """Whether records are too old only by the new limit. Newer records in their segment merely delay their loss."""
    # Without a former limit, this finds the first record, which a compaction may have left after the first offset.
    expired_before = _older_until(client, ranges, min(before.age_ms, UNLIMITED))
    return any(offset > expired_before[one] for one, offset in _older_until(client, ranges, after.age_ms).items())


def _excess_bytes(report: SegmentReport, first_offset: int, limits: Limits) -> int:
    """By how much the segments from `first_offset` on exceed the size limit."""
    size_bytes = sum(segment.size_bytes for segment in report.segments if segment.end_offset > first_offset)
    return int(max(0, size_bytes - limits.size_bytes))


def _count_next(loss: Loss, limits: Limits, reports: Sequence[SegmentReport]) -> None:
    kept = [kept_offset(report, limits) for report in reports]
    for report, offset in zip(reports, kept, strict=True):
        oldest = next((each for each in report.segments if each.end_offset > offset), None)
        if oldest is not None and oldest.age_ms <= limits.age_ms:  # an older one waits for an outgoing mirror
            loss.next_ms = min(loss.next_ms, limits.age_ms - oldest.age_ms + 1)
    if loss.next_ms < math.inf:
        loss.next_offsets = sum(kept_offset(report, limits, loss.next_ms) for report in reports) - sum(kept)


def _bounds(client: Client, change: Comparison, ranges: Mapping[TopicPartition, range]) -> dict[TopicPartition, int]:
    """Up to which offsets retention may delete, in partitions whose segments are unknown."""
    age_ms, size_bytes = change.lowered_limits()
    sizes: dict[TopicPartition, int] = {}
    if size_bytes < math.inf and change.after.get(TIERING, "").strip().lower() != "true":
        with suppress(ClientError, KafkaError):
            sizes = partition_sizes(client, client.topics(sorted({topic for topic, _ in ranges})), lambda _: None)
    return {
        one: ranges[one].stop if change.lowers(TIERING) or sizes.get(one, math.inf) > size_bytes else offset
        for one, offset in _older_until(client, ranges, age_ms).items()
    }


def _older_until(client: Client, ranges: Mapping[TopicPartition, range], age_ms: float) -> dict[TopicPartition, int]:
    """Where the records end that reach this age within `SOON_MS`. If that is unknown, where the partition ends."""
    if math.isinf(age_ms):
        return {one: offsets.start if age_ms > 0 else offsets.stop for one, offsets in ranges.items()}
    found = available_offsets(client, ranges, max(0, time.time_ns() // 1_000_000 + SOON_MS - int(age_ms)))
    return {one: min(each.stop, found_or_end(found.get(one, -1), each.stop)) for one, each in ranges.items()}
