"""Writes the records of a user, for `produce`, the console, seed data and `Cluster.produce`.

A key must go where producers will write it next: see `partitioners.py`. A record that names its partition keeps it,
unless the user has chosen a partitioner, or it is of an export from a topic with another partition count. Then the key
is placed again: by the same rule, except that the export's own partitioner comes first if the topic's keys fit it.

The first of these gives the partition count of an export:

1. its lines
2. a topic of its name in this cluster, other than the target, that has its keys in the same partitions
3. a partition that the target lacks, or many keys that all fit a usual partitioner, but only with another count

Otherwise it counts as the same, so the copy of a topic whose producers choose partitions is exact.
"""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Container
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from itertools import islice
from typing import Any, NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.new_records import NewRecords
from millstream.broker.client.producer import Producer
from millstream.broker.operations.key_samples import KeySampler, Sample
from millstream.broker.operations.merged_keys import MergedKeys
from millstream.broker.operations.old_records import TopicRetentionCheck
from millstream.broker.operations.partitioners import Partitioner, TopicKeys
from millstream.protocol import KafkaError

# How many keys of an export are examined.
EXPORT_KEYS_MAX = 400
# Chosen partitions must look like those of another count only once in so many times.
OTHER_COUNT_ODDS_MIN = 1_000_000
# So many keys can show a count. More are needed if all are in partition 0, because similar keys have similar CRCs.
KEYS_MIN, FIRST_PARTITION_KEYS_MIN = 3, 100
MOVED = "the records are from a topic with another number of partitions, so the keys have chosen the partitions"


class Origin(NamedTuple):
    """The topic of an export, as its lines describe it."""

    topic: str
    partition_count: int | None


@dataclass(frozen=True, slots=True)
class Wish:
    """`keeps_partitions` turns the rule for exports off. `note` gets a sentence if that rule changes records.

    `unreadable` are topics whose keys the user is known to have no permission for. `is_compacted` describes a topic
    that no client can ask about."""

    partitioner: Partitioner | None = None
    keeps_partitions: bool = False
    note: Callable[[str], None] = lambda sentence: None
    unreadable: Container[str] = ()
    is_compacted: bool = False


class Placement:
    """Chooses the partitions of one import, block by block. Without a `client`, the result depends only on the records.

    A key that stays without a partition belongs where Java's partitioner places it."""

    def __init__(self, partition_count: int, wish: Wish, client: Client | None = None, topic: str = "") -> None:
        self.origin: Origin | None = None
        self._count, self._wish, self._client, self._topic = partition_count, wish, client, topic
        self._keys = client and TopicKeys(client, topic, partition_count, may_read=topic not in wish.unreadable)
        self._exported: Sample = set()
        self._examined_count = 0
        self._moves_with: Partitioner | None = None
        self._merge = MergedKeys(wish.note)

    def place(self, records: NewRecords) -> NewRecords:
        """Set `origin` before, if the records are exported. Raises UnknownPartition."""
        chosen = self._wish.partitioner
        if self.origin is not None and not self._wish.keeps_partitions:
            if chosen is None and self._moves_with is None:
                self._moves_with = self._judge_export(records)
            if (chosen or self._moves_with) and self._is_compacted is not False:
                records = self._merge.without_superseded(records, is_certain=bool(self._is_compacted))
            if records.first_outside(self._count) is not None:
                records = records._replace(partitions=[each and each % self._count for each in records.partitions])
        if chosen is not None:
            return chosen.place(records.placed_by_key(), self._count)
        if self._moves_with is not None:
            records = records.placed_by_key()
        preferred = self._moves_with or Partitioner.JAVA
        return self._keys.place(records, preferred) if self._keys else preferred.place(records, self._count)

    def _judge_export(self, records: NewRecords) -> Partitioner | None:
        """The export's partitioner, if all keys are placed again from this block on. None if they stay."""
        assert self.origin is not None
        source_count = self.origin.partition_count or 0
        # The first line may not speak for the others: its topic can have grown, or be one of several.
        is_other = source_count not in (0, self._count) or records.first_outside(self._count) is not None
        if (source_count and not is_other) or not any(records.keys):
            return None
        if room := EXPORT_KEYS_MAX - self._examined_count:
            pairs = zip(records.keys, records.partitions, strict=True)
            found = list(islice(((key, at) for key, at in pairs if key and at is not None and at >= 0), room))
            self._exported.update(found)
            self._examined_count += len(found)
            is_other = is_other or self._shows_other_count()
        if not is_other:
            return None
        self._wish.note(MOVED)
        return self._partitioner_of_export(source_count)

    def _partitioner_of_export(self, source_count: int) -> Partitioner:
        candidates = [(self._exported, source_count)]
        if self._has_local_source():  # the first block of a pipe can have few keys
            candidates.insert(0, (self._local_keys, self._local_count))
        for keys, count in candidates:
            for partitioner in Partitioner:
                if count and partitioner.fits(keys, count):
                    return partitioner
        # The lines name no count, or the keys are from before their topic has grown.
        return Partitioner.LIBRDKAFKA if _shows_a_count(self._exported, Partitioner.LIBRDKAFKA) else Partitioner.JAVA

    def _shows_other_count(self) -> bool:
        if self._has_local_source():
            return self._local_count != self._count
        return any(
            _shows_a_count(self._exported, partitioner) and not partitioner.fits(self._exported, self._count)
            for partitioner in Partitioner
        )

    def _has_local_source(self) -> bool:
        """Whether the topic with the export's name has some of its keys, and each of them in the same partition.

        The name alone proves nothing, because clusters of one team have the same names."""
        local_keys = {key for key, _ in self._local_keys}
        shared = {(key, partition) for key, partition in self._exported if key in local_keys}
        return bool(shared) and shared <= self._local_keys

    @cached_property
    def _local_keys(self) -> Sample:
        if not (self._client and self.origin and self._local_count) or self.origin.topic in self._wish.unreadable:
            return set()
        sampler = KeySampler(self._client, self.origin.topic, self._local_count)
        return {pair for keys in sampler.read(with_oldest=True) for pair in keys}

    @property
    def _is_compacted(self) -> bool | None:
        """None if that is unknown."""
        return self._keys.is_compacted if self._keys else self._wish.is_compacted

    @cached_property
    def _local_count(self) -> int:
        """0 if the cluster shows no such topic. An export with the target's own name is often of another cluster."""
        client, name = self._client, self.origin.topic if self.origin else self._topic
        with suppress(ClientError, KafkaError):
            if client is not None and name != self._topic:
                return len(client.retry(lambda: client.metadata([name])).topics[0].partitions)
        return 0


def _shows_a_count(sample: Sample, partitioner: Partitioner) -> bool:
    """Whether many keys all fit the partitioner with one partition count, whichever that is."""
    key_count = len({key for key, _ in sample})
    last_partition = max((partition for _, partition in sample), default=0)
    if key_count < (KEYS_MIN if last_partition else FIRST_PARTITION_KEYS_MIN):
        return False
    count = math.gcd(*(partitioner.hash_of(key) - partition for key, partition in sample))
    # One key is needed to find the count. Each other one fits it by chance once in `count` times.
    return count > last_partition and math.log(count) * (key_count - 1) >= math.log(OTHER_COUNT_ODDS_MIN)


class Import(Producer):
    """A producer with the `placement` for its topic. Pass each block through that before you add it.

    Then pass the blocks through `retention`, if they can have timestamps."""

    def __init__(self, client: Client, topic: str, wish: Wish, **options: Any) -> None:
        """`options` are those of `Producer`."""
        super().__init__(client, topic, **options)
        self.placement = Placement(self._partition_count, wish, client, topic)
        self.retention = TopicRetentionCheck(client, topic, self._partition_count, self._fixed_partition)

    def add_all(self, records: NewRecords) -> None:
        ends = self.retention.batch_ends
        while ends and records.numbers and ends[0][0] <= records.numbers[-1]:
            number, partition = ends.pop(0)
            index = bisect_right(records.numbers, number)
            super().add_all(records.part(0, index))
            self._batches.close(partition)
            records = records.part(index, len(records.numbers))
        super().add_all(records)

    def write(self, records: NewRecords) -> None:
        """Place and write one block. Raises UnknownPartition before it writes anything, or what `flush` raises."""
        self.add_all(self.placement.place(records) if self._fixed_partition is None else records)
        self.flush()
