"""Erases a key from a compacted topic: finds it in every partition, writes tombstones, and awaits their compaction.

Clients differ in the partition that they choose for a key, so the whole topic is read, also its aborted records. Kafka
has no request that starts a compaction. So `max.compaction.lag.ms` is lowered until no replica returns a value.
Apache Kafka ends a segment only when it gets a further record, so there the tombstones are repeated meanwhile.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

from millstream.broker.client.client import Client
from millstream.broker.client.configs import Alterations, alter_configs, describe_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.releases import release_of
from millstream.broker.operations.plan import Plan
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.text.printing import count_text, duration_text
from millstream.protocol import KafkaError
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.records import Header, Record, RecordColumns

POLICY, MIN_LAG, MAX_LAG = "cleanup.policy", "min.compaction.lag.ms", "max.compaction.lag.ms"
SHORT_LAG_MS = 1000
WAIT_S_MAX, POLL_S, REPEAT_S = 600.0, 0.5, 10.0
# A consumer needs this header to read the key of the tombstone. Other headers may be what must be erased.
KEY_SCHEMA_HEADER = "__key_schema_id"

# Returns the records that have the key. With a schema, it can have several encodings.
Select = Callable[[RecordColumns], RecordColumns]


@dataclass(slots=True)
class Found:
    """The key in one partition: where its values are, and the headers for the tombstone of each encoding.

    If the leader has only a tombstone, a follower can still have values anywhere before it."""

    first_offset: int = 0
    last_offset: int = 0
    values: int = 0
    keys: dict[bytes, list[Header]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class Erasure(Plan):
    topic: str
    found: Mapping[int, Found]
    select: Select

    def apply(self, client: Client, report: Callable[[str], None], wait_s: float = WAIT_S_MAX) -> None:
        """Returns when no replica has a value of `found`. Later values of the key stay.

        `report` gets a sentence before a setting changes. Raises ClientError or KafkaError."""
        written = self._write_tombstones(client, self.found)
        repeat_at_s = math.inf if release_of(client.retry(client.any)) else monotonic_s() + REPEAT_S
        lag, deadline_s = _Lag(client, self.topic), monotonic_s() + wait_s
        [described] = client.topics([self.topic])
        waiting = [
            (each.partition_index, node_id)
            for each in described.partitions
            if each.partition_index in self.found
            for node_id in each.replica_nodes
        ]
        try:
            while waiting := [each for each in waiting if not self._is_erased(client, *each)]:
                if monotonic_s() > deadline_s:
                    index, node_id = waiting[0]
                    raise ClientError(
                        f"the tombstones are written, but node {node_id} may have values in {self.topic}-{index}. "
                        f"A node that is down, an open transaction or {MIN_LAG} delays a compaction. "
                        "Run this again later"
                    )
                lag.shorten(report)  # each time, because another erasure may have ended
                time.sleep(POLL_S)
                if monotonic_s() > repeat_at_s:
                    self.repeat_tombstones(client, {index: written[index] for index, _ in waiting if index in written})
                    repeat_at_s = monotonic_s() + REPEAT_S
        finally:
            lag.restore()

    def repeat_tombstones(self, client: Client, written: Mapping[int, int]) -> None:
        """`written` has the offset of the tombstone in each partition. One with a later value of the key gets none."""
        starts = {(self.topic, index): offset for index, offset in written.items()}
        later = _read(client, Progress(starts, end_offsets(client, starts)), self.select)
        self._write_tombstones(client, written.keys() - {index for index, each in later if each.value is not None})

    def _write_tombstones(self, client: Client, partitions: Iterable[int]) -> dict[int, int]:
        producer = Producer(client, self.topic)
        for index in partitions:
            for key, headers in self.found[index].keys.items():
                producer.add(key, None, headers, partition=index)
        producer.flush()
        return producer.last_offsets

    def _is_erased(self, client: Client, index: int, node_id: int) -> bool:
        """False if the replica does not answer. The last value goes last, so it is checked first."""
        one, found = (self.topic, index), self.found[index]
        with suppress(ClientError, KafkaError):
            if node_id in client.brokers():
                start, ends = first_offsets(client, [one])[one], {one: found.last_offset + 1}
                return not any(
                    each.value is not None
                    for offset in (max(start, found.last_offset), max(start, found.first_offset))
                    for _, each in _read(client, Progress({one: offset}, ends, replica=node_id), self.select)
                )
        return False


def plan_erasure(client: Client, topic: str, select: Select) -> Erasure:
    """Reads the whole topic. Raises ClientError if it is not compacted."""
    settings = {each.name: each.value or "" for each in describe_configs(client, ResourceType.TOPIC, topic)}
    if "compact" not in settings[POLICY]:
        raise ClientError(
            f"{topic} is not compacted, so a tombstone erases nothing. Find the key's last offsets with `millstream "
            "consume --key KEY --format full`, and delete all records up to there with `millstream records delete`. "
            f"Or set {POLICY}=compact,delete, which keeps only the newest record of every key"
        )
    partitions = [(topic, index) for index in client.partitions(topic)]
    progress = Progress(first_offsets(client, partitions), end_offsets(client, partitions))
    found: dict[int, Found] = {}
    for index, each in _read(client, progress, select):
        place = found.setdefault(index, Found())
        if each.key is not None and each.value is not None:
            place.first_offset = place.first_offset if place.values else each.offset
            place.last_offset, place.values = each.offset, place.values + 1
            place.keys[each.key] = [header for header in each.headers if header[0] == KEY_SCHEMA_HEADER]
        elif not place.values:
            place.last_offset = each.offset
    plan = Erasure(title=f"Erase a key from {topic}", topic=topic, found=found, select=select)
    if not (counts := [each.values for each in found.values() if each.values]):
        return plan
    _Lag(client, topic).require_permission()
    min_lag_s = int(settings[MIN_LAG]) / 1000
    return replace(
        plan,
        losses=["The values of the key cannot be restored. Other keys keep only their newest value."],
        counts=[f"The key has {count_text(sum(counts), 'value')} in {count_text(len(counts), 'partition')}."],
        notes=[f"{MIN_LAG} keeps each value for {duration_text(min_lag_s)}."] if min_lag_s else [],
    )


def _read(client: Client, progress: Progress, select: Select) -> Iterator[tuple[int, Record]]:
    """The records with the key, and their partitions. Raises ClientError unless it reads to the end."""
    progress.idle_s_max = client.bootstrap.timeout_s
    for (_, index), records in consume(client, progress):
        yield from ((index, each) for each in select(records))
    if progress.has_timed_out:
        raise ClientError("the topic cannot be read to its end: no records have arrived in time")


class _Lag:
    """Lowers `max.compaction.lag.ms` of a topic, and restores it."""

    def __init__(self, client: Client, topic: str) -> None:
        self._client, self._topic = client, topic
        self._undoing: Alterations | None = None

    def require_permission(self) -> None:
        if changes := self._changes():
            self._alter(changes[0], validate_only=True)

    def shorten(self, report: Callable[[str], None]) -> None:
        if changes := self._changes():
            change, undoing = changes
            option = f"--set {MAX_LAG}={undoing.set[MAX_LAG]}" if undoing.set else f"--delete {MAX_LAG}"
            report(
                f"Waiting for the compaction, with a lower {MAX_LAG}. If this process is killed, run: millstream "
                f"configs alter topic {self._topic} {option}"
            )
            self._undoing = undoing
            self._alter(change)

    def restore(self) -> None:
        if self._undoing is not None:
            self._client.disconnect()  # Ctrl-C may have interrupted a request
            self._alter(self._undoing)

    def _changes(self) -> tuple[Alterations, Alterations] | None:
        """The change and its undoing. None if the lag is short enough."""
        described = describe_configs(self._client, ResourceType.TOPIC, self._topic, keys=[MIN_LAG, MAX_LAG])
        shortest, longest = (next(each for each in described if each.name == name) for name in (MIN_LAG, MAX_LAG))
        wanted_ms = max(SHORT_LAG_MS, int(shortest.value or 0))
        if int(longest.value or 0) <= wanted_ms:
            return None
        is_own = longest.config_source == ConfigSource.TOPIC
        undoing = Alterations(set={MAX_LAG: longest.value or ""}) if is_own else Alterations(delete=[MAX_LAG])
        return Alterations(set={MAX_LAG: str(wanted_ms)}), undoing

    def _alter(self, change: Alterations, *, validate_only: bool = False) -> None:
        alter_configs(self._client, ResourceType.TOPIC, self._topic, change, validate_only=validate_only)
