"""The records of a coordinator in its log: loads all of them, and builds batches of new ones."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from typing import Protocol, TypeVar

from millstream.broker.coordination.decision import NO_TRANSACTION, TransactionalProducer
from millstream.broker.event_loop.slices import Steps, single_step
from millstream.broker.log import ReadResult
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import (
    CONTROL_BIT,
    TRANSACTIONAL_BIT,
    BatchHeader,
    Compression,
    ControlType,
    assemble,
    compress,
    encode_keyed_record,
    iterate_checked_batches,
    read_control_type,
    read_records,
)

logger = logging.getLogger(__name__)

LOAD_BYTES_MAX = 1024 * 1024
# How many batches, and how many records, one step of loading reads at most.
READ_AT_ONCE = 50
# The largest decompressed size of a batch that loading accepts. Coordinators write batches below the topic's
# max.message.bytes, which is far below this limit.
DECOMPRESSED_BYTES_MAX = 128 * 1024 * 1024
# Records that need not be written atomically are split into batches of about this size, far below max.message.bytes.
SPLIT_BATCH_BYTES = 256 * 1024
# Larger batches are compressed, because a single record may be close to max.message.bytes.
COMPRESSED_FROM_BYTES = 512 * 1024

R = TypeVar("R")


class ReplayTarget(Protocol):
    def replay_record(self, key: bytes, value: bytes | None, offset: int, producer: TransactionalProducer) -> None: ...
    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None: ...


class LoadableLog(Protocol):
    @property
    def log_start_offset(self) -> int: ...
    @property
    def log_end_offset(self) -> int: ...

    def read(self, offset: int, *, max_bytes: int, max_offset: int, at_least_one_batch: bool) -> ReadResult: ...
    def suspect(self, offset: int) -> None: ...
    def without_blocking(self, read: Callable[[], ReadResult]) -> Steps[ReadResult]: ...


def load(
    log: LoadableLog,
    end_offset: int,
    target: ReplayTarget,
    run_read: Callable[[Callable[[], ReadResult]], Steps[ReadResult]] = single_step,
) -> Steps[int]:
    """Pass all records below `end_offset` to `target`. Returns their number.

    On the event loop, `run_read` must be `log.without_blocking`.
    Raises KafkaError. A damaged batch is reported to the log, and a later load succeeds once it is repaired."""
    offset = log.log_start_offset
    count = 0
    in_transaction: set[int] = set()
    while offset < end_offset:
        read = partial(log.read, offset, max_bytes=LOAD_BYTES_MAX, max_offset=end_offset, at_least_one_batch=True)
        chunk = (yield from run_read(read)).records
        assert len(chunk), f"the log has a gap: no batch at offset {offset}, but its end offset is {end_offset}"
        try:
            next_offset, replayed = yield from replay_batches(chunk, offset, target, in_transaction)
        except KafkaError:
            log.suspect(offset)
            raise
        assert next_offset > offset, f"the batch at offset {offset} ends at offset {next_offset}"
        offset = next_offset
        count += replayed
    return count


def replay_batches(
    chunk: bytes | memoryview, offset: int, target: ReplayTarget, in_transaction: set[int]
) -> Steps[tuple[int, int]]:
    """Replay the records of `chunk`, starting at `offset`. Returns the next offset and the number of records.

    `in_transaction` has the ids of the producers with records since their last marker, and is kept current."""
    count = 0
    next_offset = offset
    for number, (position, fields) in enumerate(iterate_checked_batches(memoryview(chunk))):
        if not number % READ_AT_ONCE:
            yield
        base_offset, _, _, _, _, attributes, last_offset_delta, _, _, producer_id, epoch, _, record_count = fields
        next_offset = base_offset + last_offset_delta + 1
        # Compaction keeps empty batches for the epochs of producers, and markers for a day longer than their records.
        if not record_count or (attributes & CONTROL_BIT and producer_id not in in_transaction):
            continue
        header, producer = tuple.__new__(BatchHeader, fields), NO_TRANSACTION
        if attributes & TRANSACTIONAL_BIT:
            producer = TransactionalProducer(producer_id, epoch)
            in_transaction.add(producer_id)
        if attributes & CONTROL_BIT:
            control_type = read_control_type(chunk, position, header)
            if control_type in (ControlType.COMMIT, ControlType.ABORT):
                in_transaction.remove(producer_id)
                target.replay_marker(producer, control_type)
            continue
        for record in read_records(chunk, position, header, decompressed_bytes_max=DECOMPRESSED_BYTES_MAX):
            if record.offset < offset:
                continue
            if record.key is None:
                logger.warning("ignoring the record at offset %d: it has no key", record.offset)
                continue
            target.replay_record(record.key, record.value, record.offset, producer)
            count += 1
            if not count % READ_AT_ONCE:
                yield
    return next_offset, count


def batches(
    records: Iterable[R],
    encode: Callable[[R], tuple[bytes, bytes | None]],
    now_ms: int,
    *,
    producer: TransactionalProducer | None,
    may_be_split: bool,
) -> Iterator[tuple[bytes, list[R]]]:
    """Encode `records` as record batches, and yield each batch together with the records in it.

    Without `may_be_split`, all records go into one batch, so that they are written atomically."""
    group: list[R] = []
    block = bytearray()
    for record in records:
        key, value = encode(record)
        block += encode_keyed_record(len(group), key, value)
        group.append(record)
        if may_be_split and len(block) >= SPLIT_BATCH_BYTES:
            yield _batch(block, len(group), now_ms, producer), group
            group, block = [], bytearray()
    if group:
        yield _batch(block, len(group), now_ms, producer), group


def _batch(block: bytes | bytearray, count: int, now_ms: int, producer: TransactionalProducer | None) -> bytes:
    # A transactional batch needs a sequence number. Like Kafka's coordinators, always use 0.
    attributes, sequence = (0, -1) if producer is None else (TRANSACTIONAL_BIT, 0)
    if len(block) >= COMPRESSED_FROM_BYTES:
        attributes |= Compression.ZSTD
        block = compress(Compression.ZSTD, block)
    producer_id, epoch = producer or NO_TRANSACTION
    header = (0, 0, -1, 2, 0, attributes, count - 1, now_ms, now_ms, producer_id, epoch, sequence, count)
    return assemble(tuple.__new__(BatchHeader, header), block)
