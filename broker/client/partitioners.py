"""The default partitioners of Java and librdkafka, and whether Java's fits the keys that a topic has.

A key in a second partition loses its order, keeps an old value after compaction, and survives its tombstone. A topic
does not store its partitioner, so a sample of its keys shows it:

| Java's partitioner must not place | if the newest keys, or for a tombstone also the oldest, |
|---|---|
| any key | all fit librdkafka's partitioner, and are too many for chance |
| a key that Java's would move | all fit librdkafka's partitioner |
| a tombstone, or any key of a compacted topic | include many that Java's misplaces with any former partition count |
| the same, if Java's would move this key | include the key |

Keys that fit neither partitioner are usual in other topics: after more partitions, or if producers choose partitions.
Keys that cannot be read prove nothing.
"""

from __future__ import annotations

import zlib
from collections.abc import Iterable
from contextlib import suppress
from enum import StrEnum
from typing import NamedTuple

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
# How long a consumer quota may hold back a fetch of the sample: for one window of the quota, with a margin.
THROTTLED_SAMPLE_S_MAX = 15.0
# Keys show librdkafka's partitioner if other keys would fit it only once in so many times.
CHANCE_ODDS_MIN = 1000
# So many keys show a partitioner of the producers' own. Fewer may have been written to a chosen partition.
FOREIGN_KEYS_MIN = 10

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


class _Refusal(NamedTuple):
    """`keys` is None if it concerns every key."""

    reason: str
    keys: set[bytes] | None


class PartitionerCheck:
    """Checks an existing topic for a user who has chosen neither a partitioner nor partitions."""

    def __init__(self, client: Client, topic: str) -> None:
        self._client, self._topic = client, topic
        self._refusals: dict[bool, list[_Refusal]] = {}

    def refused_among(self, records: NewRecords, *, as_tombstones: bool = False) -> tuple[int, str] | None:
        """The number of a record that Java's partitioner must not place, and the reason. None if there is none.

        The caller adds how to choose a partitioner. Only the first call for each kind of record reads the topic."""
        numbers, keys, values, _, partitions, _ = records
        if None not in partitions or (not any(keys) and keys.count(None) == len(keys)):
            return None
        for is_tombstone in [True] if as_tombstones else [False] if all(values) else [False, True]:
            for number, key, value, partition in zip(numbers, keys, values, partitions, strict=True):
                if key is not None and partition is None and (as_tombstones or is_tombstone == (value is None)):
                    if is_tombstone not in self._refusals:
                        self._refusals[is_tombstone] = self._check(is_tombstone=is_tombstone)
                    if not (refusals := self._refusals[is_tombstone]):
                        break
                    for reason, refused_keys in refusals:
                        if refused_keys is None or key in refused_keys:
                            return number, reason
        return None

    def _check(self, *, is_tombstone: bool) -> list[_Refusal]:
        partitions = self._client.partitions(self._topic)
        try:
            samples = self._samples(partitions, with_oldest=is_tombstone) if len(partitions) > 1 else []
        except (ClientError, KafkaError):
            return []
        return list(filter(None, [self._judge(each, len(partitions), is_tombstone=is_tombstone) for each in samples]))

    def _judge(self, sample: Sample, count: int, *, is_tombstone: bool) -> _Refusal | None:
        misplaced = {(key, at) for key, at in sample if partition_of(key, count) != at}
        if not is_tombstone:  # a key that is in both partitions already loses nothing by a further value
            misplaced = {(key, at) for key, at in misplaced if (key, partition_of(key, count)) not in sample}
        if not misplaced:
            return None
        moved = {key for key, _ in misplaced}
        harm = "a tombstone could miss its key" if is_tombstone else "a key could get into a second partition"
        because = f"{harm}, because the keys of {self._topic} fit"
        if all(Partitioner.LIBRDKAFKA.partition_of(key, count) == at for key, at in sample):
            is_proven = count ** len(sample) >= CHANCE_ODDS_MIN
            return _Refusal(f"{because} librdkafka's partitioner, and not Java's", None if is_proven else moved)
        if not (is_tombstone or _is_compacted(self._client, self._topic)):
            return None
        foreign = sum(all(partition_of(key, former) != at for former in range(at + 1, count)) for key, at in misplaced)
        reason = f"{because} neither Java's nor librdkafka's partitioner"
        return _Refusal(reason, None if foreign >= FOREIGN_KEYS_MIN else moved)

    def _samples(self, partitions: list[int], *, with_oldest: bool) -> list[Sample]:
        led = self._client.with_leader((self._topic, index) for index in partitions)
        firsts, ends = first_offsets(self._client, led), end_offsets(self._client, led)
        filled = [one for one in led if firsts[one] < ends[one]][:SAMPLE_PARTITIONS_MAX]
        samples = [self._keys(Progress({one: max(firsts[one], ends[one] - SAMPLE_OFFSETS) for one in filled}, ends))]
        if with_oldest:
            early_ends = {one: min(ends[one], firsts[one] + SAMPLE_OFFSETS) for one in filled}
            samples.append(self._keys(Progress({one: firsts[one] for one in filled}, early_ends)))
        return samples

    def _keys(self, progress: Progress) -> Sample:
        """librdkafka sends an empty key to any partition, so these are left out."""
        progress.partition_bytes, progress.idle_s_max = SAMPLE_FETCH_BYTES, self._client.bootstrap.timeout_s
        progress.throttled_s_max = THROTTLED_SAMPLE_S_MAX
        keys: Sample = set()
        with suppress(KafkaError):  # the keys that have arrived must do
            for (_, index), records in consume(self._client, progress):
                keys |= {(key, index) for key in records.keys if key}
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
