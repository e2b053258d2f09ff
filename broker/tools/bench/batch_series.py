"""The batches that one sender writes, and their keys.

A sender is a connection of the raw client, or a producer of librdkafka. Its batches are numbered from 0. The keys
follow from that number, so the verification also knows the keys of a batch that compaction has removed.

| keys | are |
|---|---|
| `fixed` | all the same |
| the UUIDs of events | repeated with their events |
| in a batch that is compressed before the run | repeated with their batches |
| all others | new in each batch: they are written into it before it is sent |
"""

from __future__ import annotations

from functools import lru_cache

from millstream.broker.tools.bench.payload import SEQUENTIAL_KEY, Payload

# The records that all senders prepare together, if keys or values cannot change later. Large records are fewer.
PREPARED_RECORDS = 4096
PREPARED_BYTES_MAX = 16 << 20

# Multiplication by an odd number shuffles the numbers up to the mask, and repeats none.
_SHUFFLE, _SHUFFLE_MASK = 0x2C92_77B5, 0xFFFF_FFFF


class BatchSeries:
    """The sender rotates through `prepared_count` batches. Together, the senders write every distinct value."""

    def __init__(
        self, payload: Payload, *, connection_id: int, senders: int, record_count: int, is_compressed: bool
    ) -> None:
        self.payload = payload
        self.record_count = record_count
        self._connection_id = connection_id
        self.sender = connection_id & 0xFFFF
        self._senders = senders
        self.has_new_keys = not (is_compressed or payload.key_pattern == "fixed" or payload.has_event_keys)
        records = payload.distinct_count if payload.varies else 1
        if is_compressed:
            records = max(records, prepared_records(payload))
        self.prepared_count = -(-records // (record_count * senders))

    @property
    def distinct_keys(self) -> int | None:
        """The number of keys that all senders repeat. None if they repeat no key."""
        if self.has_new_keys:
            return None
        if self.payload.key_pattern == "fixed":
            return 1
        if self.payload.has_event_keys:
            return self.payload.distinct_count
        return self.prepared_count * self._senders * self.record_count

    def first_record(self, number: int) -> int:
        """The number of the first record of batch `number`, among the records of all senders."""
        return (number * self._senders + self.sender) * self.record_count

    def key(self, number: int, index: int) -> bytes:
        """The key of record `index` in batch `number`."""
        if not self.has_new_keys:
            return self.payload.key(self.first_record(number % self.prepared_count) + index)
        if self.payload.key_pattern == "sequential":
            return SEQUENTIAL_KEY % (self.first_record(number) + index)
        record = self._connection_id * self.record_count + index
        return key_half(number) + key_half(record)


@lru_cache(1024)  # the senders are at similar numbers
def key_half(number: int) -> bytes:
    """Half of a random key. The first half follows from the batch, the second from the sender and the record."""
    return b"%08x" % (number * _SHUFFLE & _SHUFFLE_MASK)


def prepared_records(payload: Payload) -> int:
    return max(min(PREPARED_RECORDS, PREPARED_BYTES_MAX // payload.mean_size), 1)
