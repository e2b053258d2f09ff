"""Writes the records of a user, for `produce`, the console, seed data and `Cluster.produce`.

A key must go where producers will write it next: see `partitioners.py`. A record that names its partition keeps it,
unless the user has chosen a partitioner, or it is of an export from a topic with another partition count. Then the key
is placed again: with the partitioner that the topic proves, or else the export, or else with Java's.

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
from functools import cache, cached_property
from itertools import islice
from typing import Any, NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.new_records import NewRecords
from millstream.broker.client.producer import Producer
from millstream.broker.operations.merged_keys import MergedKeys
from millstream.broker.operations.old_records import TopicRetentionCheck
from millstream.broker.operations.partitioners import Partitioner, Sample, TopicKeys, compacts, proof_of
from millstream.protocol import KafkaError

# How many keys of an export are examined.
EXPORT_KEYS_MAX = 400
# Chosen partitions must look like those of another count only once in so many times.
OTHER_COUNT_ODDS_MIN = 1_000_000
MOVED = "the records are from a topic with another number of partitions, so the keys have chosen the partitions"
MAY_MISS = (
    "the keys of the topic cannot be read, so tombstones go where Java's client places their keys. They delete nothing "
    "that librdkafka has placed elsewhere: choose a partitioner, or ask for the permission READ"
)


class Origin(NamedTuple):
    """The topic of an export, as its lines describe it."""

    topic: str
    partition_count: int | None


@dataclass(frozen=True, slots=True)
class Wish:
    """`keeps_partitions` turns the rule for exports off. `note` gets a sentence if that rule changes records, or if
    a tombstone may miss its key.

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
        self._keys = self._keys_of(topic, partition_count)
        self._exported: Sample = set()
        self._examined_count = 0
        self._moves_with: Partitioner | None = None
        self._merge = MergedKeys(wish.note)
        self._note_once = cache(wish.note)

    def place(self, records: NewRecords) -> NewRecords:
        """Set `origin` before, if the records are exported. Raises UnknownPartition."""
        partitioner = self._wish.partitioner
        if self.origin is not None and not self._wish.keeps_partitions:
            partitioner = partitioner or self._moves_with or self._judge_export(records)
            if partitioner is not None and self._is_compacted is not False:
                records = self._merge.without_superseded(records, is_certain=bool(self._is_compacted))
            if records.first_outside(self._count) is not None:
                records = records._replace(partitions=[each and each % self._count for each in records.partitions])
        if partitioner is not None:
            return partitioner.place(records.placed_by_key(), self._count)
        if self._client is None or None not in records.partitions or not any(records.keys):
            return records
        if self._count > 1 and (self._keys is None or self._keys.is_unknown) and self._deletes_keys(records):
            self._note_once(MAY_MISS)
        return records if self._keys is None else self._keys.place(records)

    def _deletes_keys(self, records: NewRecords) -> bool:
        """Whether a tombstone needs a partition, in a topic that may be compacted."""
        if None not in records.values or self._is_compacted is False:
            return False
        return any(each.key and each.value is None and each.partition is None for each in records.rows())

    def _judge_export(self, records: NewRecords) -> Partitioner | None:
        """The partitioner that places all keys from this block on. None if the block keeps its partitions."""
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
        proof = (self._keys and self._keys.proof) or proof_of(self._exported, source_count)
        if proof is None and (source := self._local_source()):
            proof = source.proof  # the first block of a pipe can have few keys
        self._moves_with = proof.partitioner if proof else Partitioner.JAVA
        self._wish.note(MOVED)
        return self._moves_with

    def _shows_other_count(self) -> bool:
        if self._local_source():
            return self._local_count != self._count
        proof = proof_of(self._exported, self._count)
        return (
            proof is not None
            and proof.strength >= math.log(OTHER_COUNT_ODDS_MIN)
            and proof.partitioner.fits(self._exported, proof.partition_count)
            and not proof.partitioner.fits(self._exported, self._count)
        )

    def _local_source(self) -> TopicKeys | None:
        """The name alone proves nothing, because clusters of one team have the same names."""
        return self._local_keys if self._local_keys and self._local_keys.agrees_with(self._exported) else None

    @cached_property
    def _local_keys(self) -> TopicKeys | None:
        return self._keys_of(self.origin.topic, self._local_count) if self.origin and self._local_count else None

    @cached_property
    def _is_compacted(self) -> bool | None:
        """None if that is unknown."""
        return compacts(self._client, self._topic) if self._client else self._wish.is_compacted

    @cached_property
    def _local_count(self) -> int:
        """0 if the cluster shows no such topic. An export with the target's own name is often of another cluster."""
        client, name = self._client, self.origin.topic if self.origin else self._topic
        with suppress(ClientError, KafkaError):
            if client is not None and name != self._topic:
                return len(client.retry(lambda: client.metadata([name])).topics[0].partitions)
        return 0

    def _keys_of(self, topic: str, partition_count: int) -> TopicKeys | None:
        if self._client is None or topic in self._wish.unreadable:
            return None
        return TopicKeys(self._client, topic, partition_count)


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
        self.add_all(self.placement.place(records))
        self.flush()
