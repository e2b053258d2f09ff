"""Finds out whether two partitions have the same records.

The protocol promises the same records at the same offsets, but not the same batches: some brokers build them for each
fetch, and compaction rewrites them. So equal checksums prove that two batches are equal, and different ones prove
nothing.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import (
    DECOMPRESSED_BYTES_MAX,
    PARTITION_BYTES,
    Progress,
    complete_batches,
    consume,
    fetch_batch,
    fetch_once,
)
from millstream.broker.client.errors import check
from millstream.broker.client.offsets import list_offsets
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST
from millstream.protocol.records import Buffer, Record, is_legacy, read_batch_header, read_message_set, read_records

# How many offsets the search for the last committed record reads first. The window then grows by WINDOW_GROWTH.
FIRST_WINDOW = 4
WINDOW_GROWTH = 8
# A fetch asks for this much for each offset that is wanted, so that reading a few records is cheap.
BYTES_PER_OFFSET = 4096


@dataclass(frozen=True, slots=True)
class Log:
    """A partition, as a consumer with read_committed sees it. All methods raise ClientError or KafkaError."""

    client: Client
    partition: TopicPartition

    def __str__(self) -> str:
        return "{}-{}".format(*self.partition)

    def start(self) -> int:
        return list_offsets(self.client, [self.partition], EARLIEST)[self.partition].offset

    def end(self) -> int:
        """The last stable offset."""
        return list_offsets(self.client, [self.partition], LATEST, read_committed=True)[self.partition].offset

    def records(self, start: int, end: int) -> Iterator[Record]:
        """The committed records from `start` to `end`. `end` must not be after the last stable offset."""
        size_bytes = min(PARTITION_BYTES, max(1, end - start) * BYTES_PER_OFFSET)
        progress = Progress({self.partition: start}, {self.partition: end}, True, size_bytes)
        for _, records in consume(self.client, progress):
            yield from records

    def has_bytes(self, size_bytes: int) -> bool:
        """Whether the partition has at least `size_bytes`, with markers and aborted records. Reads up to that much."""
        end = list_offsets(self.client, [self.partition], LATEST)[self.partition].offset
        progress = Progress({self.partition: self.start()}, {self.partition: end}, is_wanted=lambda _: False)
        while progress.fetched_bytes < size_bytes and progress.unfinished():
            list(fetch_once(self.client, progress, [self.partition]))
        return progress.fetched_bytes >= size_bytes

    def record_at(self, offset: int) -> Record | None:
        """The committed record at this offset, or None if there is none."""
        return next(self.records(offset, offset + 1), None) if self.start() <= offset < self.end() else None

    def epoch_at(self, offset: int) -> int:
        """The leader epoch of the first batch that ends after this offset. -1 if the log has no such batch."""
        data = fetch_batch(self.client, self.partition, offset)
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            return -1
        check(data.error_code, None, about=str(self))
        return read_batch_header(data.records, 0).partition_leader_epoch if data.records else -1

    def last_record(self, start: int, end: int) -> Record | None:
        """The last committed record between these offsets."""
        window = FIRST_WINDOW
        while end > start:
            first, last = max(start, end - window), None
            for record in self.records(first, end):
                last = record
            if last is not None:
                return last
            end, window = first, window * WINDOW_GROWTH
        return None


def has_same_content(one: Record, other: Record) -> bool:
    """Whether two records differ in nothing but their offsets."""
    return (one.key, one.value, one.timestamp, one.headers) == (other.key, other.value, other.timestamp, other.headers)


class ProducedCopies:
    """Compares original records with the copies that a producer has written to `log`.

    Timestamps may differ if the topic of `log` uses LogAppendTime, because its broker replaces them."""

    def __init__(self, log: Log) -> None:
        self._log = log
        # Whether `log` replaces timestamps (LogAppendTime). None until a record and its copy differ only in the
        # timestamp.
        self.has_append_time: bool | None = None

    def match(self, record: Record, copy: Record) -> bool:
        """Whether `copy` has the key, value, headers and timestamp of `record`. Raises ClientError or KafkaError.

        The timestamp is ignored if the log of the copy uses LogAppendTime."""
        if (record.key, record.value, record.headers) != (copy.key, copy.value, copy.headers):
            return False
        if record.timestamp != copy.timestamp and self.has_append_time is None:
            data = fetch_batch(self._log.client, self._log.partition, copy.offset)
            check(data.error_code, None, about=str(self._log))
            batch = data.records or b""
            self.has_append_time = (
                bool(batch) and not is_legacy(batch, 0) and read_batch_header(batch).is_log_append_time
            )
        return record.timestamp == copy.timestamp or bool(self.has_append_time)


def end_alike(one: Log, other: Log, end: int) -> bool:
    """Whether both logs have the same records in the batch that contains offset `end - 1`, committed or not.

    Callers take this as proof that the logs are equal up to `end`. False if either log cannot be read there now."""
    try:
        first, second = (fetch_batch(log.client, log.partition, end - 1) for log in (one, other))
        if first.error_code or second.error_code:
            return False
        ours, theirs = first.records or b"", second.records or b""
        if _first_batch(ours, end) == _first_batch(theirs, end) is not None:
            return True
        has_last = all(any(each.offset == end - 1 for each in _records_of_first(data)) for data in (ours, theirs))
        return has_last and batches_agree(ours, theirs, end) is True
    except KafkaError:
        return False


def batches_agree(one: Buffer, other: Buffer, end: int) -> bool | None:
    """Compare the first batch of `one` with the first batch of `other`, record by record.

    Only offsets below `end` that occur in both batches are compared. Returns whether their records are equal, or None
    if there is no such offset. Raises KafkaError if a batch cannot be decoded."""
    ours, theirs = ({each.offset: each for each in _records_of_first(data)} for data in (one, other))
    shared = [offset for offset in ours.keys() & theirs.keys() if offset < end]
    return all(ours[offset] == theirs[offset] for offset in shared) if shared else None


def _first_batch(data: Buffer, end: int) -> tuple[int, int] | None:
    """The offset and checksum of the first batch. None unless it ends at `end`."""
    if next(complete_batches(data), None) is None or is_legacy(data, 0):
        return None
    header = read_batch_header(data)
    return (header.base_offset, header.crc) if header.next_offset == end else None


def _records_of_first(data: Buffer) -> list[Record]:
    found = next(complete_batches(data), None)
    if found is None:
        return []
    if is_legacy(data, 0):
        return read_message_set(data[: found[1]], decompressed_bytes_max=DECOMPRESSED_BYTES_MAX).records
    return read_records(data, 0, read_batch_header(data), decompressed_bytes_max=DECOMPRESSED_BYTES_MAX)
