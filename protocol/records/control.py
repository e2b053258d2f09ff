"""Control batches. They are written only by brokers and contain one record, such as a transaction marker.

key     0  2  version (0)
        2  2  type (ControlType)
value of ABORT and COMMIT
        0  2  version (0)
        2  4  coordinator epoch
"""

from __future__ import annotations

from enum import IntEnum
from struct import Struct, error
from typing import NamedTuple

from millstream.protocol.primitives import Buffer
from millstream.protocol.records.batch import CONTROL_BIT, LOG_OVERHEAD, RECORD_BATCH_HEADER_SIZE, BatchHeader
from millstream.protocol.records.build import build_batch
from millstream.protocol.records.decoding import read_records
from millstream.protocol.records.record import Record
from millstream.protocol.records.varint import invalid_record

_KEY = Struct(">hh")
_END_TRANSACTION = Struct(">hi")
# The limit for the decompressed size of a control batch. Valid control records have less than a kilobyte.
_CONTROL_BYTES_MAX = 1024 * 1024
# The record of a marker as `end_transaction_marker` and Kafka write it: the bytes before the type, the type, the bytes
# before the coordinator epoch, the coordinator epoch, and no headers.
_USUAL_MARKER = Struct(">7sh3si1s")
_BEFORE_TYPE, _BEFORE_EPOCH, _NO_HEADERS = b"\x20\0\0\0\x08\0\0", b"\x0c\0\0", b"\0"
_USUAL_BYTES = RECORD_BATCH_HEADER_SIZE + _USUAL_MARKER.size
_USUAL_LENGTH = _USUAL_BYTES - LOG_OVERHEAD
_CODEC_AND_CONTROL_BITS = 0x07 | CONTROL_BIT


class ControlType(IntEnum):
    UNKNOWN = -1
    ABORT = 0
    COMMIT = 1
    LEADER_CHANGE = 2
    SNAPSHOT_HEADER = 3
    SNAPSHOT_FOOTER = 4
    KRAFT_VERSION = 5
    KRAFT_VOTERS = 6
    MIRROR_PID_RESET = 7  # KIP-1279: the producers before this record belong to another cluster


class EndTransactionMarker(NamedTuple):
    control_type: ControlType  # ABORT or COMMIT
    coordinator_epoch: int


def end_transaction_marker(
    control_type: ControlType,
    *,
    producer_id: int,
    producer_epoch: int,
    coordinator_epoch: int,
    timestamp_ms: int,
    base_offset: int = 0,
    partition_leader_epoch: int = -1,
) -> bytes:
    """The batch that ends a transaction on one partition. It takes one offset."""
    assert control_type in (ControlType.ABORT, ControlType.COMMIT), control_type
    record = Record(base_offset, timestamp_ms, _KEY.pack(0, control_type), _END_TRANSACTION.pack(0, coordinator_epoch))
    return build_batch(
        [record],
        base_offset=base_offset,
        partition_leader_epoch=partition_leader_epoch,
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        transactional=True,
        control=True,
    )


def read_control_type(buf: Buffer, position: int, header: BatchHeader) -> ControlType:
    """The type of the control batch at `position`. As in Kafka, an unknown type is UNKNOWN.

    Raises INVALID_RECORD if the batch is malformed.
    """
    return _control_type(_control_record(buf, position, header))


def read_end_transaction_marker(buf: Buffer, position: int, header: BatchHeader) -> EndTransactionMarker:
    """Decode the transaction marker at `position`. Raises INVALID_RECORD if the batch is malformed or no marker."""
    # Hot path: runs twice for each partition of a transaction. A marker in the usual byte layout is unpacked directly.
    # Only other markers need the slower `_decode_marker`.
    if (
        header.batch_length == _USUAL_LENGTH
        and header.attributes & _CODEC_AND_CONTROL_BITS == CONTROL_BIT
        and header.record_count == 1
        and len(buf) >= position + _USUAL_BYTES
    ):
        before_type, usual_type, before_epoch, usual_epoch, headers = _USUAL_MARKER.unpack_from(
            buf, position + RECORD_BATCH_HEADER_SIZE
        )
        is_usual = before_type == _BEFORE_TYPE and before_epoch == _BEFORE_EPOCH and headers == _NO_HEADERS
        if is_usual and 0 <= usual_type <= 1:
            return EndTransactionMarker(ControlType.COMMIT if usual_type else ControlType.ABORT, usual_epoch)
    return _decode_marker(buf, position, header)


def _decode_marker(buf: Buffer, position: int, header: BatchHeader) -> EndTransactionMarker:
    record = _control_record(buf, position, header)
    control_type = _control_type(record)
    if control_type not in (ControlType.ABORT, ControlType.COMMIT):
        raise invalid_record(f"a control record of type {control_type.name} is not a transaction marker")
    try:
        version, coordinator_epoch = _END_TRANSACTION.unpack_from(record.value or b"")
    except error:
        raise invalid_record("a transaction marker is truncated") from None
    if version < 0:
        raise invalid_record(f"a transaction marker has version {version}")
    return EndTransactionMarker(control_type, coordinator_epoch)


def _control_record(buf: Buffer, position: int, header: BatchHeader) -> Record:
    if not header.is_control or header.record_count != 1:
        raise invalid_record(f"a control batch must have the control bit and one record, not {header.record_count}")
    return read_records(buf, position, header, decompressed_bytes_max=_CONTROL_BYTES_MAX)[0]


def _control_type(record: Record) -> ControlType:
    try:
        version, number = _KEY.unpack_from(record.key or b"")
    except error:
        raise invalid_record("the key of a control record is truncated") from None
    if version < 0:
        raise invalid_record(f"a control record has version {version}")
    return ControlType(number) if 0 <= number <= ControlType.MIRROR_PID_RESET else ControlType.UNKNOWN
