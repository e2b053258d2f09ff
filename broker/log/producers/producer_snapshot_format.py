"""Format of Kafka's producer snapshot files. `<offset>.snapshot` has the producer state below that offset.

Big-endian:

    int16 version (1), uint32 CRC-32C of the rest, int32 number of producers, then for each:
    int64 producer id, int16 epoch,
    int32 last sequence, int64 last offset, int32 offset delta of its last batch (-1, -1 and 0 without one),
    int64 last timestamp, int32 coordinator epoch, int64 first offset of its open transaction (-1 if none)

Kafka's format has only the last batch of each producer. A client with five requests in flight may resend the oldest one
after a restart, and must then get a duplicate instead of OUT_OF_ORDER_SEQUENCE_NUMBER. Therefore up to five batches of
each producer follow, in the same order. Kafka ignores this part:

    int8 number of batches, then for each: int32 first sequence, int32 offset delta, int64 first offset, int64 timestamp
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from struct import Struct, error
from typing import NamedTuple

from millstream.broker.log.producers.producer_entry import NO_OFFSET, ProducerEntry
from millstream.checksum import crc32c
from millstream.wal import CorruptionError

SNAPSHOT_VERSION = 1
# Encoded producers are kept in blocks of this many. Blocks are small, so that searching one is fast.
PRODUCERS_PER_BLOCK = 50
_PREFIX = Struct(">hI")
_COUNT = Struct(">i")
_PRODUCER = Struct(">qhiqiqiq")
_PRODUCER_ID = Struct(">q38x")
_LAST_WRITE = Struct(">14xq4xq12x")
_TRANSACTION = Struct(">38xq")
_BATCH = Struct(">iiqq")


class StoredProducer(NamedTuple):
    """The fields of a producer's entry that Kafka's snapshot format has, too."""

    producer_id: int
    producer_epoch: int
    last_sequence: int
    last_offset: int
    last_offset_delta: int
    last_timestamp: int
    coordinator_epoch: int
    transaction_first_offset: int


@dataclass(slots=True)
class EncodedProducers:
    """A block of producers, encoded as in a snapshot file: their fixed-size fields and their latest batches."""

    fields: bytes
    batches: bytes

    def __len__(self) -> int:
        return len(self.fields) // _PRODUCER.size

    def ids(self) -> list[int]:
        return [producer_id for (producer_id,) in _PRODUCER_ID.iter_unpack(self.fields)]

    def last_writes(self) -> tuple[Sequence[int], Sequence[int]]:
        """Returns the last offset and the last timestamp of each producer."""
        last_offsets, last_timestamps = zip(*_LAST_WRITE.iter_unpack(self.fields), strict=True)
        return last_offsets, last_timestamps

    @property
    def has_open_transaction(self) -> bool:
        return max(_TRANSACTION.iter_unpack(self.fields)) != (NO_OFFSET,)

    def stored(self) -> Iterator[StoredProducer]:
        return map(StoredProducer._make, _PRODUCER.iter_unpack(self.fields))

    def entries(self) -> Iterator[tuple[int, ProducerEntry]]:
        position = 0
        for stored in self.stored():
            yield stored.producer_id, _decode_entry(stored, self.batches, position)
            position = _end_of_batches(self.batches, position)

    def split(self, index: int) -> tuple[ProducerEntry, EncodedProducers]:
        """Returns the decoded producer at `index`, and a block of the remaining producers."""
        start = 0
        for _ in range(index):
            start = _end_of_batches(self.batches, start)
        first, after = index * _PRODUCER.size, (index + 1) * _PRODUCER.size
        entry = _decode_entry(StoredProducer._make(_PRODUCER.unpack_from(self.fields, first)), self.batches, start)
        end = _end_of_batches(self.batches, start)
        others = EncodedProducers(self.fields[:first] + self.fields[after:], self.batches[:start] + self.batches[end:])
        return entry, others


def encode_producers(entries: Iterable[tuple[int, ProducerEntry]]) -> EncodedProducers:
    fields: list[bytes] = []
    parts: list[bytes] = []
    for producer_id, entry in entries:
        batches = entry.batches
        fields.append(
            _PRODUCER.pack(
                producer_id,
                entry.producer_epoch,
                entry.last_sequence,
                entry.last_offset,
                batches[-1].last_offset_delta if batches else 0,
                entry.last_timestamp,
                entry.coordinator_epoch,
                entry.transaction_first_offset,
            )
        )
        parts.append(b"%c" % len(batches))
        parts += [_BATCH.pack(*batch) for batch in batches]
    return EncodedProducers(b"".join(fields), b"".join(parts))


def _decode_entry(stored: StoredProducer, batches: bytes, position: int) -> ProducerEntry:
    """Decode one producer. `position` is where its batches begin in `batches`."""
    entry = ProducerEntry(stored.producer_epoch)
    for index in range(batches[position]):
        entry.add(*_BATCH.unpack_from(batches, position + 1 + index * _BATCH.size))
    # Use the stored timestamp instead of that of the last batch: a transaction marker may have been written later.
    entry.last_timestamp = stored.last_timestamp
    entry.coordinator_epoch = stored.coordinator_epoch
    entry.transaction_first_offset = stored.transaction_first_offset
    return entry


def _end_of_batches(batches: bytes, position: int) -> int:
    return position + 1 + batches[position] * _BATCH.size


def snapshot_file(blocks: Sequence[EncodedProducers]) -> list[bytes]:
    """Returns the content of a snapshot file as a list of buffers. Computes a checksum over all `blocks`."""
    body = [_COUNT.pack(sum(map(len, blocks)))]
    body += [block.fields for block in blocks]
    body += [block.batches for block in blocks]
    crc = 0
    for part in body:
        crc = crc32c(part, crc)
    return [_PREFIX.pack(SNAPSHOT_VERSION, crc), *body]


def read_snapshot(data: bytes, path: str) -> Iterator[EncodedProducers]:
    """Yields blocks of producers.

    Raises CorruptionError if the file is damaged or incomplete. The caller then uses an older snapshot."""
    try:
        version, crc = _PREFIX.unpack_from(data)
        if version != SNAPSHOT_VERSION or crc32c(memoryview(data)[_PREFIX.size :]) != crc:
            raise CorruptionError(f"{path} is not a producer snapshot, or is damaged")
        (count,) = _COUNT.unpack_from(data, _PREFIX.size)
    except error as torn:
        raise CorruptionError(f"{path} is an incomplete producer snapshot") from torn
    position = _PREFIX.size + _COUNT.size
    batches_start = position + count * _PRODUCER.size
    for first in range(0, count, PRODUCERS_PER_BLOCK):
        in_block = min(PRODUCERS_PER_BLOCK, count - first)
        batches_end = batches_start
        for _ in range(in_block):
            batches_end = _end_of_batches(data, batches_end)
        end = position + in_block * _PRODUCER.size
        yield EncodedProducers(data[position:end], data[batches_start:batches_end])
        position, batches_start = end, batches_end
