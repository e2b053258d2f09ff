"""Turns what was read from a partition into batches that a producer can write to another cluster.

Transaction markers and aborted records are left out. A large batch without gaps is copied as it is, still compressed:
only its header is rewritten for the new producer. Small batches are joined, because a Produce request can carry only
one batch for each partition. That includes batches with different codecs, as a topic with several producers has them.
Batches above the target's size limit are split. A batch is also decoded if it must get another codec, or a header.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from millstream.broker.client.consumer import DECOMPRESSED_BYTES_MAX, AbortedRecords, complete_batches
from millstream.protocol import TopicPartition
from millstream.protocol.messages.fetch import PartitionData
from millstream.protocol.records import (
    RECORD_BATCH_HEADER_SIZE,
    TRANSACTIONAL_BIT,
    BatchHeader,
    Buffer,
    Compression,
    Header,
    Record,
    assemble,
    build_batch,
    is_legacy,
    read_batch_header,
    read_message_set,
    read_records,
    verify_crc,
)

# A batch of at least this size is sent on as it is. Smaller ones are decoded and joined.
WHOLE_BYTES_MIN = 16 * 1024
# Joined batches stay below the usual limit of message.max.bytes, also if they do not compress.
JOINED_BYTES_MAX = 512 * 1024
# The batch size limit that applies until the target's `max.message.bytes` is known.
BATCH_BYTES_MAX = 2**31 - 1
# The most that a record, or one of its headers, needs besides its content.
RECORD_OVERHEAD_BYTES = 32
HEADER_OVERHEAD_BYTES = 10
# The memory of the objects of a decoded record.
RECORD_OBJECT_BYTES = 250


class Run(NamedTuple):
    """Records that follow each other in the source and in the target: the offsets of the first one, and how many."""

    source: int
    target: int
    records: int


class Form(NamedTuple):
    """How records are sent. Without a `codec`, they keep theirs. `OutgoingBatch.divided` adds the `headers`."""

    codec: Compression | None = None
    headers: tuple[Header, ...] = ()

    @property
    def added_bytes(self) -> int:
        """An upper bound of what the headers add to a record."""
        return sum(HEADER_OVERHEAD_BYTES + len(name) + len(value or b"") for name, value in self.headers)


UNCHANGED = Form()


@dataclass(slots=True)
class OutgoingBatch:
    """One batch that an outgoing mirror writes to the target.

    `sources` says where its records come from, as (first offset, count) ranges of the local log. The records are either
    in `block`, still encoded, or in `records`, decoded. Until `encode` is called, `size_bytes` is an upper bound.
    `leader_epoch` and `checksum` identify the local batch with the last record, so that a later check can tell whether
    the log still has it."""

    compression: Compression
    header: BatchHeader | None = None
    block: Buffer = b""
    records: list[Record] = field(default_factory=list)
    sources: list[tuple[int, int]] = field(default_factory=list)
    size_bytes: int = RECORD_BATCH_HEADER_SIZE
    leader_epoch: int = -1
    checksum: int = -1
    # How many bytes of `records` had each codec in the local log.
    codec_bytes: Counter[Compression] = field(default_factory=Counter)

    @property
    def next_offset(self) -> int:
        """The offset after its last record in the source."""
        return sum(self.sources[-1])

    @property
    def count(self) -> int:
        return sum(count for _, count in self.sources)

    def encode(self, producer_id: int, producer_epoch: int, base_sequence: int) -> tuple[bytes, int]:
        """The batch of a transactional producer, and its number of records."""
        if self.header is not None:
            header = self.header._replace(
                base_offset=0,
                partition_leader_epoch=-1,
                attributes=self.header.attributes | TRANSACTIONAL_BIT,
                producer_id=producer_id,
                producer_epoch=producer_epoch,
                base_sequence=base_sequence,
            )
            return assemble(header, self.block), self.count
        for index, record in enumerate(self.records):
            record.offset = index
        data = build_batch(
            self.records,
            compression=self.compression,
            producer_id=producer_id,
            producer_epoch=producer_epoch,
            base_sequence=base_sequence,
            transactional=True,
        )
        self.size_bytes = len(data)
        return data, len(self.records)

    def runs(self, target: int) -> Iterator[Run]:
        """Yields the mapping of source to target offsets, given that the batch was written at offset `target`."""
        for source, count in self.sources:
            yield Run(source, target, count)
            target += count

    def add(self, record: Record, size_bytes: int, codec: Compression) -> None:
        """Add a record that was stored with `codec`. The batch gets the codec that most of its bytes had."""
        self.codec_bytes[codec] += size_bytes
        if codec is not self.compression and self.codec_bytes[codec] > self.codec_bytes[self.compression]:
            self.compression = codec
        if self.sources and self.next_offset == record.offset:
            self.sources[-1] = (self.sources[-1][0], self.sources[-1][1] + 1)
        else:
            self.sources.append((record.offset, 1))
        self.records.append(record)
        self.size_bytes += size_bytes

    def divided(
        self, destination: Callable[[bytes | None], TopicPartition], headers: Sequence[Header]
    ) -> dict[TopicPartition, OutgoingBatch]:
        """Copies of the decoded records with further headers, by the destination of their keys."""
        parts: dict[TopicPartition, OutgoingBatch] = {}
        for each in self.records:
            if (part := parts.get(one := destination(each.key))) is None:
                part = parts[one] = OutgoingBatch(self.compression)
            part.records.append(Record(0, each.timestamp, each.key, each.value, [*each.headers, *headers]))
        for part in parts.values():
            part.size_bytes += sum(map(_size_of, part.records))
        return parts

    def extend(self, part: OutgoingBatch) -> None:
        """Append the records of a decoded batch, without its `sources`."""
        self.records += part.records
        self.size_bytes += part.size_bytes - RECORD_BATCH_HEADER_SIZE


@dataclass(slots=True)
class CommittedBatches:
    """The committed records of one fetch response, as batches for the target.

    The next fetch begins at `next_offset`. `leader_epoch` is that of the last batch read, or -1 if there was none."""

    batches: list[OutgoingBatch]
    next_offset: int
    leader_epoch: int = -1

    @property
    def memory_bytes(self) -> int:
        return sum([batch.size_bytes + len(batch.records) * RECORD_OBJECT_BYTES for batch in self.batches])


def committed_batches(
    data: PartitionData,
    start: int,
    batch_bytes_max: int = BATCH_BYTES_MAX,
    form: Form = UNCHANGED,
    memory_bytes: int = sys.maxsize,
) -> CommittedBatches:
    """Turn the committed records of a fetch response, from offset `start` on, into batches for the target.

    A batch exceeds `batch_bytes_max` only if it has a single record. If the response ends with an incomplete batch,
    that batch is left for the next fetch. So are all batches after those that fill `memory_bytes`."""
    aborted = AbortedRecords(data.aborted_transactions or ())
    buffer: Buffer = data.records or b""
    batches: list[OutgoingBatch] = []
    result = CommittedBatches(batches, start)
    for position, end in complete_batches(buffer):
        if is_legacy(buffer, position):
            found = read_message_set(buffer[position:end], decompressed_bytes_max=DECOMPRESSED_BYTES_MAX).records
            _join(batches, [each for each in found if each.offset >= start], None, batch_bytes_max, form)
            result.next_offset = max(result.next_offset, found[-1].offset + 1)
            continue
        header = read_batch_header(buffer, position)
        verify_crc(buffer, position, header)
        if not aborted.contain(buffer, position, header) and not header.is_control and header.record_count:
            memory_bytes -= _add(batches, buffer[position:end], header, start, batch_bytes_max, form)
        result.next_offset = max(result.next_offset, header.next_offset)
        result.leader_epoch = header.partition_leader_epoch
        if memory_bytes <= 0:
            break
    return result


def combined(
    batches: list[OutgoingBatch], destination: Callable[[bytes | None], TopicPartition], form: Form, bytes_max: int
) -> list[OutgoingBatch]:
    """Combine consecutive decoded batches up to `bytes_max`, while each part from `divided` stays a usual batch.

    A request has one batch for each partition, so this saves round trips if the keys have several destinations."""
    result: list[OutgoingBatch] = []
    parts: Counter[TopicPartition] = Counter()
    added_bytes = form.added_bytes
    for batch in batches:
        sizes: Counter[TopicPartition] = Counter()
        for record in batch.records:
            sizes[destination(record.key)] += _size_of(record) + added_bytes
        last, parts = result[-1] if result else None, parts + sizes
        if (
            last is not None
            and (last.leader_epoch, last.compression) == (batch.leader_epoch, batch.compression)
            and last.size_bytes + batch.size_bytes <= bytes_max
            and RECORD_BATCH_HEADER_SIZE + max(parts.values()) <= JOINED_BYTES_MAX
        ):
            last.extend(batch)
            last.sources += batch.sources
            last.checksum = batch.checksum
        else:
            result.append(batch)
            parts = sizes
    return result


def batches_of(records: list[Record], batch_bytes_max: int) -> list[OutgoingBatch]:
    """Divide records into batches of at most `batch_bytes_max`.

    A single record above the limit is compressed. It can only have fitted into its original log in compressed form."""
    batches: list[OutgoingBatch] = []
    _join(batches, records, None, batch_bytes_max, UNCHANGED)
    for batch in batches:
        if batch.size_bytes > batch_bytes_max:
            batch.compression = Compression.GZIP
    return batches


def _add(
    batches: list[OutgoingBatch], batch: Buffer, header: BatchHeader, start: int, bytes_max: int, form: Form
) -> int:
    """Add a stored batch to `batches`. Returns about how much memory that takes."""
    is_complete = header.record_count == header.last_offset_delta + 1 and header.base_offset >= start
    # With LogAppendTime or a delete horizon, the header changes the records' timestamps, so the batch must be decoded.
    has_timestamps = not header.is_log_append_time and not header.has_delete_horizon
    has_form = not form.headers and form.codec in (None, header.compression)
    may_stay = is_complete and has_timestamps and has_form and header.size_bytes <= bytes_max
    if not may_stay or header.size_bytes < WHOLE_BYTES_MIN:
        found = read_records(batch, 0, header, decompressed_bytes_max=DECOMPRESSED_BYTES_MAX)
        # Join a small batch with others only if its uncompressed records fit the size limit. If they do not, send the
        # compressed batch as it is, because joining would split it needlessly.
        size_bytes = sum(map(_size_of, found))
        if not may_stay or size_bytes <= min(bytes_max, JOINED_BYTES_MAX):
            _join(batches, [each for each in found if each.offset >= start], header, bytes_max, form)
            return size_bytes + len(found) * RECORD_OBJECT_BYTES
    batches.append(_whole(header, batch[RECORD_BATCH_HEADER_SIZE:]))
    return header.size_bytes


def _size_of(record: Record) -> int:
    """An upper bound of the record's size in a batch."""
    size_bytes = RECORD_OVERHEAD_BYTES + len(record.key or b"") + len(record.value or b"")
    for name, value in record.headers:
        size_bytes += HEADER_OVERHEAD_BYTES + len(name.encode(errors="surrogateescape")) + len(value or b"")
    return size_bytes


def _whole(header: BatchHeader, block: Buffer) -> OutgoingBatch:
    return OutgoingBatch(
        header.compression,
        header,
        block,
        sources=[(header.base_offset, header.record_count)],
        size_bytes=header.size_bytes,
        leader_epoch=header.partition_leader_epoch,
        checksum=header.crc,
    )


def _join(
    batches: list[OutgoingBatch], records: list[Record], header: BatchHeader | None, bytes_max: int, form: Form
) -> None:
    """Add records to the last of `batches`, or to new ones.

    `header` is that of the batch that has the records, if there is one."""
    stored = Compression.NONE if header is None else header.compression
    compression = stored if form.codec is None else form.codec
    added_bytes = form.added_bytes
    origin = (-1, -1) if header is None else (header.partition_leader_epoch, header.crc)
    bytes_max = min(bytes_max, JOINED_BYTES_MAX)
    last = batches[-1] if batches and batches[-1].header is None else None
    if form.headers and last is not None and last.leader_epoch != origin[0]:
        last = None  # the table of a merging mirror has an entry for each leader epoch
    for record in records:
        size_bytes = _size_of(record) + added_bytes
        if last is None or last.size_bytes + size_bytes > bytes_max:
            last = OutgoingBatch(compression)
            batches.append(last)
        last.add(record, size_bytes, compression)
        last.leader_epoch, last.checksum = origin
