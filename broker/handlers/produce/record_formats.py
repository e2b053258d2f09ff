"""The formats of records that each version of a produce request may carry."""

from __future__ import annotations

from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, Compression, is_legacy

RECORD_BATCHES_MIN_VERSION = 3
ZSTD_MIN_VERSION = 7
# Low byte of a batch's attributes: compression in bits 0–2, transactional in bit 4. Reading one byte is cheaper than
# decoding the header, which the log's validation does right afterwards.
_ATTRIBUTES_LOW = 22
_CODEC_MASK = 0x07
_TRANSACTIONAL = 0x10


def check_records(version: int, records: bytes | memoryview, *, has_transactional_id: bool) -> None:
    """Check what depends on the version of the request. The log checks the rest. Raises KafkaError."""
    if len(records) > _ATTRIBUTES_LOW and is_legacy(records):
        if version >= RECORD_BATCHES_MIN_VERSION:
            raise KafkaError(ErrorCode.INVALID_RECORD, f"Produce v{version} carries record batches, not message sets")
        return
    if version < RECORD_BATCHES_MIN_VERSION:
        raise KafkaError(ErrorCode.INVALID_RECORD, f"Produce v{version} carries message sets, not record batches")
    if len(records) < RECORD_BATCH_HEADER_SIZE or len(records) < 12 + int.from_bytes(records[8:12], "big"):
        # Not CORRUPT_MESSAGE, which clients retry: the client built a truncated batch, and would send it again.
        raise KafkaError(ErrorCode.INVALID_RECORD, "the request does not hold a whole record batch")
    attributes = records[_ATTRIBUTES_LOW]
    if attributes & _TRANSACTIONAL and not has_transactional_id:
        # Kafka returns this error code, because it checks the permission for the missing transactional id.
        raise KafkaError(ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED, "the request has no transactional id")
    if version < ZSTD_MIN_VERSION and attributes & _CODEC_MASK == Compression.ZSTD:
        raise KafkaError(ErrorCode.UNSUPPORTED_COMPRESSION_TYPE, f"zstd needs Produce v{ZSTD_MIN_VERSION} or newer")


def is_transactional(records: bytes | memoryview | None) -> bool:
    """Whether the batch belongs to a transaction."""
    return (
        records is not None
        and len(records) > _ATTRIBUTES_LOW
        and not is_legacy(records)
        and bool(records[_ATTRIBUTES_LOW] & _TRANSACTIONAL)
    )
