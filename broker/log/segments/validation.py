"""Validation of produced batches, and their conversion to the topic's format.

The order is that of Kafka: one batch (older formats are converted) → size → checksum → allowed attributes → structure,
timestamps and keys of every record → compression and timestamp type of the topic. The bytes are copied only if
something changes. This node builds the batches of coordinators itself, so only their size and format are checked.

A batch of 20 KB can take seconds and gigabytes to validate, so batches of clients have limits. On the event loop,
`ON_LOOP` allows a few milliseconds of work. If a batch exceeds it, the caller validates the batch on a worker thread
with `limits_of`.
"""

from __future__ import annotations

from enum import IntEnum
from typing import NamedTuple

from millstream.broker.log.files.disk import Buffer
from millstream.broker.log.log_config import LONG_MAX, LogConfig
from millstream.broker.log.segments.indexes import NO_TIMESTAMP
from millstream.checksum import crc32c
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import (
    CONTROL_BIT,
    HEADERS_MAX,
    LOG_OVERHEAD,
    MESSAGES_MAX,
    RECORD_BATCH_HEADER_SIZE,
    TRANSACTIONAL_BIT,
    BatchHeader,
    BatchTooLarge,
    CheckedRecords,
    Outline,
    assemble,
    check_records,
    convert_up,
    is_legacy,
    null_key_indexes,
    read_batch_header,
    read_outlines,
    read_record_block,
    recompress,
    record_sizes,
    restamp_log_append_time,
    verify_crc,
)

# The largest size to which any batch may decompress. Batches from clients usually have lower limits.
DECOMPRESSED_BYTES_MAX = 1024 * 1024 * 1024


_TRANSACTION_BITS = TRANSACTIONAL_BIT | CONTROL_BIT


class AppendOrigin(IntEnum):
    """Who wrote the records. It decides which checks apply."""

    CLIENT = 0
    COORDINATOR = 1  # a group or transaction coordinator of this cluster, which may write control batches


class InvalidRecords(KafkaError):
    """A rejected batch. `record_errors` has (index in the batch, message) of the invalid records."""

    def __init__(self, code: ErrorCode, message: str, record_errors: list[tuple[int, str]]) -> None:
        super().__init__(code, message)
        self.record_errors = record_errors


Validated = tuple[Buffer, BatchHeader, int]


class Limits(NamedTuple):
    """Limits of one validation.

    `packed_bytes` is the largest compressed batch or legacy message set that is accepted. `repacked_bytes` is the most
    data that the broker may have to compress itself."""

    packed_bytes: int
    unpacked_bytes: int
    repacked_bytes: int
    records: int
    messages: int
    headers: int  # per record


ON_LOOP = Limits(128 * 1024, 1024 * 1024, 64 * 1024, 4096, 4096, 16)
_NONE = Limits(LONG_MAX, DECOMPRESSED_BYTES_MAX, LONG_MAX, LONG_MAX, LONG_MAX, HEADERS_MAX)

# A client's compressed batch may always unpack to this size, or to this multiple of its own size if that is more.
_UNPACKED_BYTES_ALLOWED = 16 * 1024 * 1024
_UNPACKED_FACTOR_MAX = 100
_PACKED_RECORDS_ALLOWED = 250_000
_RECORD_BYTES_MIN = 7


def limits_of(batch_bytes: int) -> Limits:
    """Returns the limits for validating a client's batch or message set of this size on a worker thread."""
    return Limits(
        LONG_MAX,
        min(max(_UNPACKED_BYTES_ALLOWED, _UNPACKED_FACTOR_MAX * batch_bytes), DECOMPRESSED_BYTES_MAX),
        LONG_MAX,
        max(_PACKED_RECORDS_ALLOWED, batch_bytes // _RECORD_BYTES_MIN),
        MESSAGES_MAX,
        HEADERS_MAX,
    )


def validate(
    records: Buffer, config: LogConfig, origin: AppendOrigin, now_ms: int, limits: Limits | None = None
) -> Validated:
    """Returns (batch in the topic's format, its header, log append time or -1). Raises KafkaError if it is invalid.

    Raises BatchTooLarge if it exceeds `limits`. By default, `ON_LOOP` applies to batches of clients.

    Hot path: runs for every produced batch. The usual batch is not copied. The header is unpacked once, and functions
    are only called for special cases."""
    if limits is None:
        limits = ON_LOOP if origin is AppendOrigin.CLIENT else _NONE
    if len(records) < RECORD_BATCH_HEADER_SIZE or records[16] != 2:
        records = _convert_up(records, limits)
    header = read_batch_header(records)
    base_offset, length, _, _, crc, attributes, _, _, max_timestamp, producer_id, _, sequence, record_count = header
    size = LOG_OVERHEAD + length
    if size != len(records):
        raise KafkaError(
            ErrorCode.INVALID_RECORD, "a produce request must have exactly one record batch for each partition"
        )
    if size > config.max_message_bytes or size > config.segment_bytes:
        raise _too_large(size, config)
    is_from_client = origin is AppendOrigin.CLIENT
    if not is_from_client and (attributes & CONTROL_BIT or _keeps_format(config)):
        return records, header, -1
    if crc32c(memoryview(records)[21:]) != crc:
        verify_crc(records, 0, header)
    if is_from_client and (attributes & _TRANSACTION_BITS or base_offset or producer_id >= 0 > sequence):
        _check_client_attributes(header)
    if record_count > limits.records or (attributes & 7 and size > limits.packed_bytes):
        raise BatchTooLarge(f"a batch of {size} bytes has {record_count} records, more than {limits.records}")
    checked = check_records(
        records, 0, header, decompressed_bytes_max=limits.unpacked_bytes, headers_max=limits.headers
    )
    _, _, newest_timestamp, null_key_count, records_bytes = checked
    if attributes & 7 and records_bytes > config.max_decompressed_message_bytes and is_from_client:
        _check_record_sizes(records, header, config.max_decompressed_message_bytes)
    if null_key_count and config.compact:
        raise _null_keys(records, header)
    if not config.log_append_time and (
        newest_timestamp > now_ms + config.message_timestamp_after_max_ms
        or newest_timestamp != max_timestamp
        or attributes & 0x08  # LogAppendTime
        or config.message_timestamp_before_max_ms != LONG_MAX
    ):
        records, header = _check_timestamps(records, header, checked, config, now_ms)
    codec = config.target_compression
    if codec is not None and codec != attributes & 7:
        if records_bytes > limits.repacked_bytes:
            raise BatchTooLarge(f"{records_bytes} bytes must be compressed, more than {limits.repacked_bytes}")
        records = recompress(records, codec, config.compression_level, decompressed_bytes_max=DECOMPRESSED_BYTES_MAX)
        header = _resized(records, config)
    if config.log_append_time:
        records = restamp_log_append_time(records, now_ms)
        return records, read_batch_header(records), now_ms
    return records, header, -1


def stored_outlines(batch: Buffer, header: BatchHeader) -> list[Outline]:
    """The records of a batch that has been validated, without their values and headers."""
    return read_outlines(read_record_block(batch, 0, header, DECOMPRESSED_BYTES_MAX), header)


def _keeps_format(config: LogConfig) -> bool:
    return config.target_compression is None and not config.log_append_time


def _convert_up(records: Buffer, limits: Limits) -> Buffer:
    """Convert message sets of magic 0 and 1 to one batch. The caller rejects other invalid data."""
    if is_legacy(records):
        if len(records) > limits.packed_bytes:
            raise BatchTooLarge(f"a message set has {len(records)} bytes, more than {limits.packed_bytes}")
        return convert_up(records, decompressed_bytes_max=limits.unpacked_bytes, messages_max=limits.messages)
    return records


def _resized(records: Buffer, config: LogConfig) -> BatchHeader:
    header = read_batch_header(records)
    if len(records) > config.max_message_bytes or len(records) > config.segment_bytes:
        raise _too_large(len(records), config)
    return header


def _too_large(size: int, config: LogConfig) -> KafkaError:
    if size > config.max_message_bytes:
        return KafkaError(
            ErrorCode.MESSAGE_TOO_LARGE,
            f"the batch has {size} bytes, more than max.message.bytes={config.max_message_bytes}",
        )
    return KafkaError(
        ErrorCode.RECORD_LIST_TOO_LARGE,
        f"the batch has {size} bytes, more than a segment (segment.bytes={config.segment_bytes})",
    )


def _check_client_attributes(header: BatchHeader) -> None:
    """Client batches have base offset 0, are not control batches, and have a sequence if they have a producer id."""
    if header.is_control:
        raise KafkaError(ErrorCode.INVALID_RECORD, "clients may not write control batches")
    if header.base_offset != 0:
        raise KafkaError(
            ErrorCode.INVALID_RECORD, f"a produced batch must have base offset 0, not {header.base_offset}"
        )
    if header.producer_id >= 0:
        if header.base_sequence < 0:
            raise KafkaError(
                ErrorCode.INVALID_RECORD,
                f"producer {header.producer_id} sent the invalid sequence {header.base_sequence}",
            )
    elif header.is_transactional:
        raise KafkaError(ErrorCode.INVALID_RECORD, "a transactional batch needs a producer id")


def _check_record_sizes(records: Buffer, header: BatchHeader, bytes_max: int) -> None:
    sizes = record_sizes(records, 0, header, decompressed_bytes_max=DECOMPRESSED_BYTES_MAX)
    errors = [
        (index, f"a record has {size} bytes unpacked, more than max.decompressed.message.bytes={bytes_max}")
        for index, size in enumerate(sizes)
        if size > bytes_max
    ]
    if errors:
        raise InvalidRecords(ErrorCode.INVALID_RECORD, errors[0][1], errors)


def _check_timestamps(
    records: Buffer, header: BatchHeader, checked: CheckedRecords, config: LogConfig, now_ms: int
) -> tuple[Buffer, BatchHeader]:
    if header.is_log_append_time:
        raise KafkaError(
            ErrorCode.INVALID_TIMESTAMP, "the topic uses CreateTime, but the producer marked its batch as LogAppendTime"
        )
    latest = now_ms + config.message_timestamp_after_max_ms
    before_max_ms = config.message_timestamp_before_max_ms
    earliest = now_ms - before_max_ms if before_max_ms != LONG_MAX else -LONG_MAX
    if checked.max_timestamp > latest or checked.min_timestamp < earliest:
        _refuse_timestamps(records, header, earliest, latest)
    if checked.max_timestamp != header.max_timestamp:
        # Indexes and retention use the header's largest timestamp, so correct it.
        block = memoryview(records)[RECORD_BATCH_HEADER_SIZE:]
        records = assemble(header._replace(max_timestamp=checked.max_timestamp), block)
        header = read_batch_header(records)
    return records, header


def _refuse_timestamps(records: Buffer, header: BatchHeader, earliest: int, latest: int) -> None:
    errors = [
        (index, f"timestamp {timestamp} is outside of [{earliest}, {latest}]")
        for index, (_, timestamp, *_) in enumerate(stored_outlines(records, header))
        # Records without a timestamp are always valid.
        if timestamp != NO_TIMESTAMP and not earliest <= timestamp <= latest
    ]
    if errors:
        raise InvalidRecords(ErrorCode.INVALID_TIMESTAMP, errors[0][1], errors)


def _null_keys(records: Buffer, header: BatchHeader) -> InvalidRecords:
    indexes = null_key_indexes(records, 0, header, decompressed_bytes_max=DECOMPRESSED_BYTES_MAX)
    message = "a compacted topic does not accept records without a key"
    return InvalidRecords(ErrorCode.INVALID_RECORD, message, [(index, message) for index in indexes])
