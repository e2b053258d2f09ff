"""Creation of record batches from records."""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache

from millstream.protocol.records.batch import (
    CONTROL_BIT,
    DELETE_HORIZON_BIT,
    LOG_APPEND_TIME_BIT,
    TRANSACTIONAL_BIT,
    BatchHeader,
    assemble,
)
from millstream.protocol.records.compression import Compression, compress
from millstream.protocol.records.encoding import encode_records
from millstream.protocol.records.record import Record
from millstream.protocol.records.varint import NULL_LENGTH, VARINTS_KNOWN, encode_varint

_varint = lru_cache(VARINTS_KNOWN)(encode_varint)


def build_batch(
    records: Iterable[Record],
    *,
    base_offset: int = 0,
    last_offset: int | None = None,
    partition_leader_epoch: int = -1,
    compression: Compression = Compression.NONE,
    level: int | None = None,
    log_append_time_ms: int | None = None,
    delete_horizon_ms: int | None = None,
    producer_id: int = -1,
    producer_epoch: int = -1,
    base_sequence: int = -1,
    transactional: bool = False,
    control: bool = False,
) -> bytes:
    """Create a batch from `records` (at least one), whose offsets ascend from `base_offset` and may have gaps.

    `last_offset` is only needed if compaction has removed records after the last one. `log_append_time_ms` sets
    LogAppendTime, and `delete_horizon_ms` the delete horizon of the log cleaner.
    """
    rows = records if isinstance(records, list) else list(records)
    assert rows, "no records; use empty_batch"
    if last_offset is None:
        last_offset = rows[-1].offset
    assert last_offset >= rows[-1].offset, "the last record is beyond last_offset"
    attributes = int(compression)
    base_timestamp = rows[0].timestamp
    if delete_horizon_ms is not None:
        attributes |= DELETE_HORIZON_BIT
        base_timestamp = delete_horizon_ms
    if log_append_time_ms is None:
        max_timestamp = max([record.timestamp for record in rows])
    else:
        attributes |= LOG_APPEND_TIME_BIT
        max_timestamp = log_append_time_ms
    if transactional:
        attributes |= TRANSACTIONAL_BIT
    if control:
        attributes |= CONTROL_BIT
    encoded = encode_records(rows, base_offset, base_timestamp)
    block = compress(compression, encoded, level) if compression else encoded
    header = BatchHeader(
        base_offset,
        0,
        partition_leader_epoch,
        2,
        0,
        attributes,
        last_offset - base_offset,
        base_timestamp,
        max_timestamp,
        producer_id,
        producer_epoch,
        base_sequence,
        len(rows),
    )
    return assemble(header, block)


def encode_keyed_record(offset_delta: int, key: bytes, value: bytes | None) -> bytes:
    """Encode a record that has the timestamp of its batch and no headers, as coordinators write it."""
    value_length = NULL_LENGTH if value is None else _varint(len(value))
    body = b"".join((b"\0\0", _varint(offset_delta), _varint(len(key)), key, value_length, value or b"", b"\0"))
    return _varint(len(body)) + body
