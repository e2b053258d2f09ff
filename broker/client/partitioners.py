"""The default partitioners of Java and librdkafka, and whether Java's fits the keys that a topic has.

A key in a second partition loses its order, keeps an old value after compaction, and survives its tombstone. A topic
does not store its partitioner, so a sample of its keys shows it:

| to write | Java's partitioner is refused if |
|---|---|
| a tombstone | it misplaces one of the oldest or newest keys, or these cannot be read |
| another key, to a compacted topic | it misplaces one of the newest keys |
| another key | it misplaces one of the newest keys, and librdkafka's misplaces none |

Keys that fit neither partitioner are usual in other topics: after more partitions, or if producers choose partitions.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable
from enum import StrEnum

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError
from millstream.broker.client.new_records import NewRecords
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.protocol import KafkaError
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.partitioner import partition_of

# A sample has the keys of so many offsets in each of so many partitions.
SAMPLE_OFFSETS = 50
SAMPLE_PARTITIONS_MAX = 16
SAMPLE_FETCH_BYTES = 64 * 1024

# Keys with their partitions.
Sample = set[tuple[bytes, int]]


class Partitioner(StrEnum):
    """Java's hash is murmur2, and librdkafka's is CRC32."""

    JAVA = "java"
    LIBRDKAFKA = "librdkafka"

    def partition_of(self, key: bytes, partition_count: int) -> int:
        return partition_of(key, partition_count) if self is Partitioner.JAVA else zlib.crc32(key) % partition_count

    def partitions_of(self, keys: Iterable[bytes | None], partition_count: int, without_key: int) -> list[int]:
        if self is Partitioner.JAVA:
            return [without_key if key is None else partition_of(key, partition_count) for key in keys]
        return [without_key if key is None else zlib.crc32(key) % partition_count for key in keys]


class PartitionerCheck:
    """Checks an existing topic for a user who has chosen neither a partitioner nor partitions."""

    def __init__(self, client: Client, topic: str) -> None:
        self._client, self._topic = client, topic
        self._refusals: dict[bool, str] = {}

    def refusal(self, *, is_tombstone: bool) -> str:
        """Why Java's partitioner must not place a record with a key, or "". The caller adds how to choose one.

        Only the first call for each kind of record reads the topic."""
        if is_tombstone not in self._refusals:
            self._refusals[is_tombstone] = self._check(is_tombstone=is_tombstone)
        return self._refusals[is_tombstone]

    def refused_among(self, records: NewRecords, *, as_tombstones: bool = False) -> tuple[int, str] | None:
        """The number of a record that Java's partitioner must not place, and the reason. None if there is none."""
        numbers, keys, values, _, partitions, _ = records
        if None not in partitions or (not any(keys) and keys.count(None) == len(keys)):
            return None
        for is_tombstone in [True] if as_tombstones else [False] if all(values) else [False, True]:
            for number, key, value, partition in zip(numbers, keys, values, partitions, strict=True):
                if key is not None and partition is None and (as_tombstones or is_tombstone == (value is None)):
                    if reason := self.refusal(is_tombstone=is_tombstone):
                        return number, reason
                    break
        return None

    def _check(self, *, is_tombstone: bool) -> str:
        topic, partitions = self._topic, self._client.partitions(self._topic)
        if len(partitions) == 1:
            return ""
        try:
            sample = self._sample(partitions, with_oldest=is_tombstone)
        except (ClientError, KafkaError) as error:
            reason = f"a tombstone could miss its key, because the keys of {topic} cannot be read ({error})"
            return reason if is_tombstone else ""
        fitting = [each for each in Partitioner if all(each.partition_of(k, len(partitions)) == at for k, at in sample)]
        if Partitioner.JAVA in fitting:
            return ""
        harm = "a tombstone could miss its key" if is_tombstone else "a key could get into a second partition"
        if fitting:
            return f"{harm}, because the keys of {topic} fit librdkafka's partitioner, and not Java's"
        if is_tombstone or _is_compacted(self._client, topic):
            return f"{harm}, because the keys of {topic} fit neither Java's nor librdkafka's partitioner"
        return ""

    def _sample(self, partitions: list[int], *, with_oldest: bool) -> Sample:
        led = self._client.with_leader((self._topic, index) for index in partitions)
        firsts, ends = first_offsets(self._client, led), end_offsets(self._client, led)
        filled = [one for one in led if firsts[one] < ends[one]][:SAMPLE_PARTITIONS_MAX]
        sample = self._keys(Progress({one: max(firsts[one], ends[one] - SAMPLE_OFFSETS) for one in filled}, ends))
        if with_oldest:
            early_ends = {one: min(ends[one], firsts[one] + SAMPLE_OFFSETS) for one in filled}
            sample |= self._keys(Progress({one: firsts[one] for one in filled}, early_ends))
        return sample

    def _keys(self, progress: Progress) -> Sample:
        """librdkafka sends an empty key to any partition, so these are left out."""
        progress.partition_bytes, progress.idle_s_max = SAMPLE_FETCH_BYTES, self._client.bootstrap.timeout_s
        batches = consume(self._client, progress)
        keys = {(key, index) for (_, index), records in batches for key in records.keys if key}
        if progress.has_timed_out:
            raise ClientError("no records have arrived in time")
        return keys


def is_filled_and_compacted(client: Client, topic: str) -> bool:
    """Whether more partitions would leave old values of keys behind for ever. True if that is unknown."""
    return _is_compacted(client, topic) and is_filled(client, topic)


def is_filled(client: Client, topic: str) -> bool:
    """Whether a topic has records. True if that is unknown."""
    partitions = [(topic, index) for index in client.partitions(topic)]
    led = client.with_leader(partitions)
    return led != partitions or first_offsets(client, led) != end_offsets(client, led)


def _is_compacted(client: Client, topic: str) -> bool:
    try:
        found = describe_configs(client, ResourceType.TOPIC, topic, keys=["cleanup.policy"])
    except (ClientError, KafkaError):
        return True  # the user may not read the settings, and a wrong refusal loses nothing
    return any("compact" in (each.value or "") for each in found)
