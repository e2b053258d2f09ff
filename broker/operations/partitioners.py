"""The default partitioners of Java and librdkafka, and which of them the keys of a topic follow.

A key in a second partition loses its order, keeps an old value after compaction, and survives its tombstone. A topic
does not store its partitioner, so a sample of its newest keys shows it. The first row that fits decides:

| the sample | a key goes |
|---|---|
| proves a partitioner, with the present or a former partition count | where that one places it |
| cannot be from Java's partitioner, and is of a compacted topic or fits librdkafka's | where the sample has it |
| is anything else, or cannot be read | where Java's partitioner places it |

A key that the sample lacks is refused if a larger compacted topic has many keys that fit no partitioner.
In a compacted topic, a tombstone also goes to each other partition whose newest or oldest records have its key.
"""

from __future__ import annotations

import math
import zlib
from contextlib import suppress
from enum import StrEnum
from functools import cached_property
from itertools import chain
from typing import NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.errors import ClientError, InvalidRecord
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.protocol import KafkaError
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.partitioner import murmur2

# A sample has the keys of so many offsets in each of so many partitions.
SAMPLE_OFFSETS = 50
SAMPLE_PARTITIONS_MAX = 16
SAMPLE_FETCH_BYTES = 64 * 1024
# How long a consumer quota may hold back a fetch of the sample: for one window of the quota, with a margin.
THROTTLED_SAMPLE_S_MAX = 15.0
# A proof needs so many keys, and other keys must fit as well only once in so many times.
KEYS_MIN, CHANCE_ODDS_MIN = 3, 1000
# It needs more if all are in partition 0. That may have been the only one, and similar keys have similar CRCs.
FIRST_PARTITION_KEYS_MIN = 100
# So many keys show a partitioner of the producers' own. Fewer may have been written to a chosen partition.
FOREIGN_KEYS_MIN = 10

# Keys with their partitions. librdkafka sends an empty key to any partition, so these are left out.
Sample = set[tuple[bytes, int]]


class Partitioner(StrEnum):
    """Java's hash is murmur2, and librdkafka's is CRC32."""

    JAVA = "java"
    LIBRDKAFKA = "librdkafka"

    def hash_of(self, key: bytes) -> int:
        return murmur2(key) & 0x7FFFFFFF if self is Partitioner.JAVA else zlib.crc32(key)

    def partition_of(self, key: bytes, partition_count: int) -> int:
        return self.hash_of(key) % partition_count

    def fits(self, sample: Sample, partition_count: int) -> bool:
        return all(self.partition_of(key, partition_count) == at for key, at in sample)

    def place(self, records: NewRecords, partition_count: int) -> NewRecords:
        """Place the keys without a partition. Java's partitioner leaves that to the producer, whose default it is."""
        if self is Partitioner.JAVA:
            return records
        pairs, crc32 = zip(records.keys, records.partitions, strict=True), zlib.crc32
        return records._replace(
            partitions=[crc32(key) % partition_count if at is None and key is not None else at for key, at in pairs]
        )


class Proof(NamedTuple):
    """`strength` is the logarithm of the odds against chance."""

    strength: float
    partitioner: Partitioner
    partition_count: int


class UnknownPartition(InvalidRecord):
    """The record with this `number` needs a partition or a partitioner. The front end adds how to choose one."""

    def __init__(self, number: int, topic: str) -> None:
        super().__init__(
            f"the key could get into a second partition, because the keys of the compacted topic {topic} fit neither "
            "Java's nor librdkafka's partitioner"
        )
        self.number = number


def proof_of(sample: Sample, partition_count: int) -> Proof | None:
    """The partitioner that has placed most keys, in a topic with this count or another one. None without a proof."""
    seen_count = 1 + max((at for _, at in sample), default=0)
    if len({key for key, _ in sample}) < (KEYS_MIN if seen_count > 1 else FIRST_PARTITION_KEYS_MIN):
        return None
    proofs = []
    for each in Partitioner:
        rests = [each.hash_of(key) - at for key, at in sample]
        # The highest count that all keys fit. One of them is needed to find it, and so proves nothing.
        common = math.gcd(*rests)
        for count, counted in ((partition_count, rests), (seen_count, rests), (common, rests[1:])):
            if count >= max(2, seen_count):
                share = sum(rest % count == 0 for rest in counted) / len(counted)
                proofs.append(Proof(len(counted) * _divergence(share, 1 / count), each, count))
    best = max(proofs, default=None)
    return best if best and best.strength >= math.log(CHANCE_ODDS_MIN) else None


def _divergence(share: float, by_chance: float) -> float:
    """By Chernoff's bound, so many of n keys fit by chance with a probability of at most exp(-n * result)."""
    pairs = ((share, by_chance), (1 - share, 1 - by_chance))
    return sum(found * math.log(found / expected) for found, expected in pairs if found) if share > by_chance else 0.0


def compacts(client: Client, topic: str) -> bool | None:
    """None if the settings of the topic cannot be read."""
    try:
        found = describe_configs(client, ResourceType.TOPIC, topic, keys=["cleanup.policy"])
    except (ClientError, KafkaError):
        return None
    return any("compact" in (each.value or "") for each in found)


class TopicKeys:
    """The keys of an existing topic. Each sample is read once, when it is first needed."""

    def __init__(self, client: Client, topic: str, partition_count: int) -> None:
        self._client, self._topic, self._count = client, topic, partition_count
        self._is_sampled_whole = self._is_sampled = False

    @cached_property
    def newest(self) -> Sample:
        return self._sample(is_newest=True) if self._count > 1 else set()

    @cached_property
    def proof(self) -> Proof | None:
        return proof_of(self.newest, self._count)

    @property
    def is_unknown(self) -> bool:
        """Whether the partitioner is unknown because the keys cannot be read."""
        return self.proof is None and not self._is_sampled

    def agrees_with(self, sample: Sample) -> bool:
        """Whether the topic has some of these keys, and each of them in the same partition."""
        shared = [at in self._places[key] for key, at in sample if key in self._places]
        return bool(shared) and all(shared)

    def place(self, records: NewRecords) -> NewRecords:
        """Place the keys that have no partition. Raises UnknownPartition."""
        has_tombstones = not all(records.values) and bool(self.newest) and self._is_compacted
        if (self._keeps_keys or has_tombstones) and (
            self._has_unknown_places or not self._strays.keys().isdisjoint(records.keys)
        ):
            records = NewRecords.of(chain.from_iterable(map(self._place_one, records.rows())))
        return self._partitioner.place(records, self._count)

    def _place_one(self, record: NewRecord) -> list[NewRecord]:
        if not record.key or record.partition is not None:
            return [record]
        if self._has_unknown_places and record.key not in self._places:
            raise UnknownPartition(record.number, self._topic)
        if (places := self._strays.get(record.key)) is None:
            return [record]
        home = self._partitioner.partition_of(record.key, self._count)
        if self._keeps_keys and home not in places:
            home = min(places)
        others = sorted(places - {home}) if record.value is None and self._is_compacted else []
        return [record._replace(partition=each) for each in (home, *others)]

    @property
    def _partitioner(self) -> Partitioner:
        return self.proof.partitioner if self.proof else Partitioner.JAVA

    @property
    def _has_unknown_places(self) -> bool:
        return self._foreign_count >= FOREIGN_KEYS_MIN and self._is_compacted and not self._is_sampled_whole

    @cached_property
    def _strays(self) -> dict[bytes, set[int]]:
        """The partitions of each key that is in one which the partitioner would not choose."""
        home_of = self._partitioner.partition_of
        return {key: places for key, places in self._places.items() if places != {home_of(key, self._count)}}

    @cached_property
    def _keeps_keys(self) -> bool:
        fits_librdkafka = Partitioner.LIBRDKAFKA.fits
        return self._foreign_count > 0 and (fits_librdkafka(self.newest, self._count) or self._is_compacted)

    @cached_property
    def _foreign_count(self) -> int:
        """How many keys Java's partitioner places elsewhere, also with fewer partitions. 0 if there is a proof."""
        hashes = [] if self.proof else [(Partitioner.JAVA.hash_of(key), at) for key, at in self.newest]
        return sum(all(value % count != at for count in range(self._count, at, -1)) for value, at in hashes)

    @cached_property
    def _places(self) -> dict[bytes, set[int]]:
        places: dict[bytes, set[int]] = {}
        for key, at in self.newest | (set() if self._is_sampled_whole else self._sample(is_newest=False)):
            places.setdefault(key, set()).add(at)
        return places

    @cached_property
    def _is_compacted(self) -> bool:
        return compacts(self._client, self._topic) is not False

    def _sample(self, *, is_newest: bool) -> Sample:
        client = self._client
        keys: Sample = set()
        with suppress(ClientError, KafkaError):  # the keys that have arrived must do
            led = client.with_leader((self._topic, index) for index in range(self._count))
            firsts, ends = first_offsets(client, led), end_offsets(client, led)
            filled = [one for one in led if firsts[one] < ends[one]][:SAMPLE_PARTITIONS_MAX]
            starts = {one: max(firsts[one], ends[one] - SAMPLE_OFFSETS) if is_newest else firsts[one] for one in filled}
            progress = Progress(starts, {one: min(ends[one], starts[one] + SAMPLE_OFFSETS) for one in filled})
            progress.partition_bytes, progress.idle_s_max = SAMPLE_FETCH_BYTES, client.bootstrap.timeout_s
            progress.throttled_s_max = THROTTLED_SAMPLE_S_MAX
            is_whole = len(led) == self._count and progress.remaining() == sum(ends.values()) - sum(firsts.values())
            for (_, index), records in consume(client, progress):
                keys |= {(key, index) for key in records.keys if key}
            self._is_sampled |= not progress.has_timed_out
            self._is_sampled_whole = is_whole and not progress.has_timed_out
        return keys
