"""The default partitioners of Java and librdkafka, and the rule that chooses one of them for a topic.

A key in a second partition loses its order, keeps an old value after compaction, and survives its tombstone. A topic
does not store its partitioner, so the sample of `key_samples.py` decides:

- If all its keys fit Java's partitioner, or there are none, use that. Else, if all fit librdkafka's, use that.
- Otherwise an ordinary topic gets Java's. A compacted topic gets no keyed record until the user chooses.
- If the keys cannot be read, only tombstones are refused.

A topic whose settings cannot be read counts as compacted.
"""

from __future__ import annotations

import zlib
from enum import StrEnum
from functools import cached_property

from millstream.broker.client.client import Client
from millstream.broker.client.errors import InvalidRecord
from millstream.broker.client.new_records import NewRecords
from millstream.broker.operations.key_samples import KeySampler, Sample, compacts
from millstream.protocol.partitioner import murmur2


class Partitioner(StrEnum):
    """Java's hash is murmur2, and librdkafka's is CRC32."""

    JAVA = "java"
    LIBRDKAFKA = "librdkafka"

    def hash_of(self, key: bytes) -> int:
        return murmur2(key) & 0x7FFFFFFF if self is Partitioner.JAVA else zlib.crc32(key)

    def partition_of(self, key: bytes, partition_count: int) -> int:
        return self.hash_of(key) % partition_count

    def fits(self, sample: Sample, partition_count: int) -> bool:
        return all(self.partition_of(key, partition_count) == partition for key, partition in sample)

    def place(self, records: NewRecords, partition_count: int) -> NewRecords:
        """Place the keys without a partition. Java's partitioner leaves that to the producer, whose default it is."""
        if self is Partitioner.JAVA:
            return records
        pairs, crc32 = zip(records.keys, records.partitions, strict=True), zlib.crc32
        return records._replace(
            partitions=[crc32(key) % partition_count if at is None and key is not None else at for key, at in pairs]
        )


class UnknownPartition(InvalidRecord):
    """The record with this `number` needs a partition or a partitioner. The front end adds how to choose one."""

    def __init__(self, number: int, reason: str) -> None:
        super().__init__(f"{reason}. `millstream records erase` deletes a key in every partition")
        self.number = number


class TopicKeys:
    """Applies the rule to an existing topic. Its sample is read once, when a record first needs it."""

    def __init__(self, client: Client, topic: str, partition_count: int, *, may_read: bool = True) -> None:
        self._client, self._topic, self._count = client, topic, partition_count
        self._sampler = KeySampler(client, topic, partition_count, may_read=may_read)

    @cached_property
    def is_compacted(self) -> bool | None:
        """None if that is unknown."""
        return compacts(self._client, self._topic)

    def place(self, records: NewRecords, preferred: Partitioner = Partitioner.JAVA) -> NewRecords:
        """Place the keys that have no partition, as `preferred` does if the sample allows. Raises UnknownPartition."""
        if self._count == 1 or None not in records.partitions or not any(records.keys):
            return records
        if self.is_compacted is not False and not (self._fitting and self._sampler.is_complete):
            self._refuse_guesses(records)
        if preferred not in self._fitting:
            preferred = self._fitting[0] if self._fitting else Partitioner.JAVA
        return preferred.place(records, self._count)

    def _refuse_guesses(self, records: NewRecords) -> None:
        topic = f"the compacted topic {self._topic}" if self.is_compacted else f"{self._topic}, which may be compacted,"
        for record in records.rows():
            if not record.key or record.partition is not None:
                continue
            if not self._fitting:
                reason = f"the keys of {topic} fit neither Java's nor librdkafka's partitioner"
                raise UnknownPartition(record.number, f"{reason}, so a key could get into a second partition")
            if record.value is None:
                reason = f"the keys of {topic} cannot be read, so a tombstone could miss its key"
                raise UnknownPartition(record.number, reason)

    @cached_property
    def _fitting(self) -> list[Partitioner]:
        """The partitioners that all keys of the sample fit."""
        fitting = list(Partitioner)
        for keys in self._sampler.read(with_oldest=self.is_compacted is not False):
            fitting = [partitioner for partitioner in fitting if partitioner.fits(keys, self._count)]
            if not fitting or (self.is_compacted is False and Partitioner.LIBRDKAFKA not in fitting):
                break  # no further key changes the result
        return fitting
