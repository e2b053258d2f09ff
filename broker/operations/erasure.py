"""Erases keys from a compacted topic: finds them in every partition, writes tombstones, and awaits their compaction.

Clients differ in the partition and the bytes that they choose for a key, so the whole topic is read, also its aborted
records. If one key cannot be compared, there is no plan. `apply` returns only when no replica returns a value.

Apache Kafka ends a segment only when it gets a further record, so there the tombstones are repeated meanwhile.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Protocol

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError, InvalidArgument, UnclearKey
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.operations.forced_compaction import MIN_LAG, ShortLag, request_compaction, takes_requests
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text.printing import count_text, duration_text
from millstream.protocol import KafkaError, TopicPartition
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.records import Header, Record

POLICY = "cleanup.policy"
WAIT_S_MAX, POLL_S, REPEAT_S = 600.0, 0.2, 10.0
# A consumer needs this header to read the key of the tombstone. Other headers may be what must be erased.
KEY_SCHEMA_HEADER = "__key_schema_id"
NOT_FOUND = "No record with this key was found."

# The index of a partition, and the id of a node that has it.
Replica = tuple[int, int]


class Keys(Protocol):
    """The keys to erase, as `schemas/values/key_comparison.py` compares them."""

    texts: list[str]

    def include(self, key: bytes, headers: Sequence[Header]) -> bool:
        """Raises UnclearKey."""


class UnclearKeys(InvalidArgument):
    """The front end adds how to skip such keys."""


@dataclass(slots=True)
class Found:
    """The keys in one partition: where their records are, and the headers for the tombstone of each encoding.

    If the leader has only a tombstone of a key, a follower can still have values anywhere before it."""

    last_offset: int = 0
    last_value_offset: int = 0
    values: int = 0
    keys: dict[bytes, list[Header]] = field(default_factory=dict)
    with_values: set[bytes] = field(default_factory=set)

    def add(self, key: bytes, record: Record) -> None:
        self.last_offset = record.offset
        self.keys[key] = [header for header in record.headers if header[0] == KEY_SCHEMA_HEADER]
        if record.value is not None:
            self.last_value_offset = record.offset
            self.values += 1
            self.with_values.add(key)


@dataclass(frozen=True, slots=True, kw_only=True)
class Erasure(Plan):
    """`skipped` counts the records whose keys were unclear. `needs_short_lag`: a broker takes no request to compact."""

    topic: str
    found: Mapping[int, Found]
    skipped: int = 0
    needs_short_lag: bool = False
    wait_s: float = WAIT_S_MAX

    @property
    def consent(self) -> Consent:
        return Consent.ACCEPTANCE if self.losses else Consent.NONE

    @property
    def phrase(self) -> str:
        return "erase"

    @property
    def name(self) -> str:
        return self.topic if self.losses else ""

    def apply(self, client: Client, report: Report = SILENT) -> Result[str]:
        """Returns a sentence when no replica has a value of `found`. Later values of the keys stay."""
        if not self.found:
            return Result(NOT_FOUND)
        written = self._write_tombstones(client, self.found)
        if not self.needs_short_lag:
            report.say("Waiting for the compaction of all replicas.")
        lag = ShortLag(client, self.topic)
        try:
            self._await_compaction(client, written, lag, report)
        finally:
            lag.restore()
        if self.skipped:
            return Result(f"The values are erased, except in {count_text(self.skipped, 'record')} with unclear keys.")
        return Result("The values are erased.")

    def _await_compaction(self, client: Client, written: Mapping[int, int], lag: ShortLag, report: Report) -> None:
        deadline_s, repeat_at_s = monotonic_s() + self.wait_s, monotonic_s() + REPEAT_S
        erased: set[Replica] = set()
        # The replicas are listed each time, because a partition may move.
        while waiting := sorted(_replicas(client, self.topic, self.found) - erased):
            erased.update(replica for replica in waiting if self._is_erased(client, *replica))
            if not (waiting := [replica for replica in waiting if replica not in erased]):
                continue
            if monotonic_s() > deadline_s:
                index, node_id = waiting[0]
                raise ClientError(
                    f"the tombstones are written, but node {node_id} may have values in {self.topic}-{index}. A large "
                    f"partition, a node that is down, an open transaction or {MIN_LAG} delays a compaction. "
                    "Erase the key again later"
                )
            if not self.needs_short_lag:
                for index, node_id in waiting:
                    end_offset = written.get(index, self.found[index].last_offset) + 1
                    with suppress(ClientError, KafkaError):  # it is repeated until the deadline
                        request_compaction(client, node_id, (self.topic, index), end_offset)
            else:
                lag.shorten(report.say)  # each time, because another erasure may have ended
                if monotonic_s() > repeat_at_s:
                    self.repeat_tombstones(client, {index: written[index] for index, _ in waiting if index in written})
                    repeat_at_s = monotonic_s() + REPEAT_S
            time.sleep(POLL_S)

    def repeat_tombstones(self, client: Client, written: Mapping[int, int]) -> None:
        """`written` has the offset of the tombstone in each partition. One with a later value of a key gets none."""
        starts = {(self.topic, index): self.found[index].last_offset + 1 for index in written}
        later = {index for index, _ in self._values(client, Progress(starts, end_offsets(client, starts)))}
        self._write_tombstones(client, written.keys() - later)

    def _write_tombstones(self, client: Client, partitions: Iterable[int]) -> dict[int, int]:
        producer = Producer(client, self.topic)
        for index in partitions:
            for key in sorted(self.found[index].with_values):
                producer.add(key, None, self.found[index].keys[key], partition=index)
        producer.flush()
        return producer.last_offsets

    def _is_erased(self, client: Client, index: int, node_id: int) -> bool:
        """False if the replica does not answer. The last value goes last, so it is checked first."""
        partition, place = (self.topic, index), self.found[index]
        with suppress(ClientError, KafkaError):
            if node_id in client.brokers():
                start, ends = first_offsets(client, [partition])[partition], {partition: place.last_offset + 1}
                for offset in sorted({start, max(start, place.last_value_offset)}, reverse=True):
                    if any(self._values(client, Progress({partition: offset}, ends, replica=node_id))):
                        return False
                return True
        return False

    def _values(self, client: Client, progress: Progress) -> Iterator[tuple[int, Record]]:
        for index, record in _read(client, progress):
            if record.value is not None and record.key in self.found[index].keys:
                yield index, record


def plan_erasure(
    client: Client, topic: str, keys: Keys, *, skips_unclear: bool = False, read_s_max: float = math.inf
) -> Erasure:
    """Reads the whole topic. Raises UnclearKeys, or ClientError if the topic or a node would not compact."""
    settings = {each.name: each.value or "" for each in describe_configs(client, ResourceType.TOPIC, topic)}
    if "compact" not in settings[POLICY]:
        raise ClientError(
            f"{topic} is not compacted, so a tombstone erases nothing. Find the key's last offsets with `millstream "
            "consume --key KEY --format full`, and delete all records up to there with `millstream records delete`. "
            f"Or set {POLICY}=compact,delete, which keeps only the newest record of every key"
        )
    found, skipped = _search(client, topic, keys, skips_unclear, read_s_max)
    has_several = len(keys.texts) > 1
    plan = Erasure(
        title=f"Erase {count_text(len(keys.texts), 'key') if has_several else 'a key'} from {topic}",
        notes=[f"The unclear keys of {count_text(skipped, 'record')} are skipped."] if skipped else [],
        topic=topic,
        found=found,
        skipped=skipped,
        needs_short_lag=bool(found) and _needs_short_lag(client, topic, found),
    )
    if not (counts := [place.values for place in found.values() if place.values]):
        return plan
    subject, verb = ("keys", "have") if has_several else ("key", "has")
    min_lag_s = int(settings[MIN_LAG]) / 1000
    return replace(
        plan,
        losses=[f"The values of the {subject} cannot be restored. Other keys keep only their newest value."],
        counts=[f"The {subject} {verb} {count_text(sum(counts), 'value')} in {count_text(len(counts), 'partition')}."],
        notes=[*plan.notes, f"{MIN_LAG} keeps each value for {duration_text(min_lag_s)}."] if min_lag_s else plan.notes,
    )


def _search(
    client: Client, topic: str, keys: Keys, skips_unclear: bool, read_s_max: float
) -> tuple[dict[int, Found], int]:
    """The keys in each partition, and the number of skipped records."""
    partitions: list[TopicPartition] = [(topic, index) for index in client.partitions(topic)]
    progress = Progress(first_offsets(client, partitions), end_offsets(client, partitions))
    found: dict[int, Found] = {}
    skipped = 0
    for index, record in _read(client, progress, read_s_max):
        try:
            if record.key is not None and keys.include(record.key, record.headers):
                found.setdefault(index, Found()).add(record.key, record)
        except UnclearKey as reason:
            if not skips_unclear:
                place = f"offset {record.offset} of {topic}-{index}"
                raise UnclearKeys(f"nothing was erased, because the key at {place} {reason}") from None
            skipped += 1
    return found, skipped


def _needs_short_lag(client: Client, topic: str, partitions: Iterable[int]) -> bool:
    """Raises KafkaError if the user or a node could not cause the compaction, before any tombstone is written."""
    available = client.brokers()
    index_on = {node_id: index for index, node_id in _replicas(client, topic, partitions) if node_id in available}
    if not all(takes_requests(client, node_id) for node_id in index_on):
        ShortLag(client, topic).require_permission()
        return True
    for node_id, index in index_on.items():
        client.retry(partial(request_compaction, client, node_id, (topic, index), 0))
    return False


def _replicas(client: Client, topic: str, partitions: Iterable[int]) -> set[Replica]:
    [described] = client.topics([topic])
    nodes = {partition.partition_index: partition.replica_nodes for partition in described.partitions}
    return {(index, node_id) for index in partitions for node_id in nodes[index]}


def _read(client: Client, progress: Progress, read_s_max: float = math.inf) -> Iterator[tuple[int, Record]]:
    """The records, and their partitions. Raises ClientError unless it reads to the end."""
    progress.idle_s_max, deadline_s = client.bootstrap.timeout_s, monotonic_s() + read_s_max
    for (topic, index), records in consume(client, progress):
        if monotonic_s() > deadline_s:
            raise ClientError(
                f"nothing was erased, because {topic} cannot be read in {duration_text(read_s_max)}. "
                "`millstream records erase` has no such limit"
            )
        yield from ((index, record) for record in records)
    if progress.has_timed_out:
        raise ClientError("the topic cannot be read to its end: no records have arrived in time")
