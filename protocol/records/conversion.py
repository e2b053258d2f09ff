"""Conversion between message sets (magic 0 and 1) and record batches, for Produce v0-2 and Fetch v0-3."""

from __future__ import annotations

from millstream.protocol.primitives import Buffer
from millstream.protocol.records.batch import iterate_batches, verify_crc
from millstream.protocol.records.build import build_batch
from millstream.protocol.records.compression import Compression
from millstream.protocol.records.decoding import read_records
from millstream.protocol.records.legacy import read_message_set, write_message_set
from millstream.protocol.records.limits import MESSAGES_MAX
from millstream.protocol.records.varint import invalid_record


def convert_up(
    message_set: Buffer, *, decompressed_bytes_max: int, messages_max: int = MESSAGES_MAX, base_offset: int = 0
) -> bytes:
    """Convert the message set of a Produce request to one record batch with the same codec.

    Offsets start at `base_offset`, as in every produced batch. Timestamps and their type stay the same; messages of
    magic 0 get the timestamp -1.

    Raises CORRUPT_MESSAGE, INVALID_RECORD (also for an empty set), BatchTooLarge or, for zstd,
    UNSUPPORTED_COMPRESSION_TYPE.
    """
    records, compression, log_append_time = read_message_set(
        message_set, decompressed_bytes_max=decompressed_bytes_max, messages_max=messages_max
    )
    if not records:
        raise invalid_record("a message set is empty")
    for offset, record in enumerate(records, base_offset):
        record.offset = offset
    return build_batch(
        records,
        base_offset=base_offset,
        compression=compression,
        log_append_time_ms=max([record.timestamp for record in records]) if log_append_time else None,
    )


def convert_down(batches: Buffer, magic: int, *, decompressed_bytes_max: int, first_offset: int = 0) -> bytes:
    """Convert record batches to messages of `magic` (Fetch v0-1: 0, Fetch v2-3: 1) with the same offsets.

    Control batches and record headers do not exist in these formats and are dropped. A compressed batch becomes one
    wrapper message with the same codec. From other batches, records below the fetch offset `first_offset` are
    dropped.

    `decompressed_bytes_max` applies to each batch. As in Kafka, zstd raises UNSUPPORTED_COMPRESSION_TYPE.
    """
    assert magic in (0, 1), magic
    parts = []
    for position, header in iterate_batches(batches):
        verify_crc(batches, position, header)
        if header.is_control:
            continue
        compression = header.compression
        if compression is Compression.ZSTD:
            parts.append(write_message_set([], magic, compression))
            continue
        records = read_records(batches, position, header, decompressed_bytes_max=decompressed_bytes_max)
        if compression is Compression.NONE:
            records = [record for record in records if record.offset >= first_offset]
        parts.append(write_message_set(records, magic, compression, log_append_time=header.is_log_append_time))
    return b"".join(parts)
