"""Record batches, the format of records in requests and in log files.

A record batch (magic 2). All numbers are big-endian:

    0   8  base offset             set by the leader ┐
    8   4  batch length            bytes after this  │ not under the checksum
    12  4  partition leader epoch  set by the leader │
    16  1  magic (2)                                 ┘
    17  4  CRC-32C of everything from 21 on
    21  2  attributes: bits 0-2 codec (0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd), 3 LogAppendTime,
           4 transactional, 5 control, 6 delete horizon (which is then the base timestamp)
    23  4  last offset delta
    27  8  base timestamp in ms
    35  8  max timestamp in ms
    43  8  producer id
    51  2  producer epoch
    53  4  base sequence
    57  4  record count
    61  …  records, compressed as one block if there is a codec

All errors for malformed input are KafkaErrors:

- CORRUPT_MESSAGE (retriable): the batch is truncated, has another magic or does not match its checksum.
- INVALID_RECORD: the checksum is right, but the contents are malformed: counts, offsets, lengths, varints or compressed
  data. For malformed compressed data, Kafka returns UNKNOWN_SERVER_ERROR instead.
- MESSAGE_TOO_LARGE: the batch exceeds a limit (limits.py).
"""

from __future__ import annotations

from millstream.protocol.primitives import Buffer
from millstream.protocol.records.batch import (
    CHECKED_FROM,
    CONTROL_BIT,
    LOG_OVERHEAD,
    MAGIC_POSITION,
    RECORD_BATCH_HEADER_SIZE,
    TRANSACTIONAL_BIT,
    BatchHeader,
    assemble,
    empty_batch,
    iterate_batches,
    iterate_checked_batches,
    pack_unchecked,
    peek_batch_header,
    read_batch_header,
    recompress,
    restamp_log_append_time,
    stamp,
    stamp_prefix,
    verify_crc,
)
from millstream.protocol.records.batch_runs import verify_run
from millstream.protocol.records.build import build_batch, encode_keyed_record
from millstream.protocol.records.compression import Compression, compress, decompress
from millstream.protocol.records.control import (
    ControlType,
    EndTransactionMarker,
    end_transaction_marker,
    read_control_type,
    read_end_transaction_marker,
)
from millstream.protocol.records.conversion import convert_down, convert_up
from millstream.protocol.records.decoding import read_columns, read_outlines, read_record_block, read_records
from millstream.protocol.records.encoding import RecordEncoder, distribute
from millstream.protocol.records.filtering import BatchCursor
from millstream.protocol.records.key_table import SECRET_BYTES, KeyTable
from millstream.protocol.records.legacy import MessageSet, is_legacy, read_message_set, write_message_set
from millstream.protocol.records.limits import CHOSEN_PRODUCER_ID_MIN, HEADERS_MAX, MESSAGES_MAX, BatchTooLarge
from millstream.protocol.records.plain_batch import (
    COPIED_BYTES_MAX,
    PLAIN_BATCH_BYTES_MAX,
    PLAIN_BATCH_BYTES_MIN,
    HeaderFields,
    read_header_fields,
    read_plain_batch,
)
from millstream.protocol.records.record import Header, Outline, Record, RecordColumns
from millstream.protocol.records.record_structure import CheckedRecords, check_records, null_key_indexes, record_sizes

__all__ = [
    "CHECKED_FROM",
    "CHOSEN_PRODUCER_ID_MIN",
    "CONTROL_BIT",
    "COPIED_BYTES_MAX",
    "HEADERS_MAX",
    "LOG_OVERHEAD",
    "MAGIC_POSITION",
    "MESSAGES_MAX",
    "PLAIN_BATCH_BYTES_MAX",
    "PLAIN_BATCH_BYTES_MIN",
    "RECORD_BATCH_HEADER_SIZE",
    "SECRET_BYTES",
    "TRANSACTIONAL_BIT",
    "BatchCursor",
    "BatchHeader",
    "BatchTooLarge",
    "Buffer",
    "CheckedRecords",
    "Compression",
    "ControlType",
    "EndTransactionMarker",
    "Header",
    "HeaderFields",
    "KeyTable",
    "MessageSet",
    "Outline",
    "Record",
    "RecordColumns",
    "RecordEncoder",
    "assemble",
    "build_batch",
    "check_records",
    "compress",
    "convert_down",
    "convert_up",
    "decompress",
    "distribute",
    "empty_batch",
    "encode_keyed_record",
    "end_transaction_marker",
    "is_legacy",
    "iterate_batches",
    "iterate_checked_batches",
    "null_key_indexes",
    "pack_unchecked",
    "peek_batch_header",
    "read_batch_header",
    "read_columns",
    "read_control_type",
    "read_end_transaction_marker",
    "read_header_fields",
    "read_message_set",
    "read_outlines",
    "read_plain_batch",
    "read_record_block",
    "read_records",
    "recompress",
    "record_sizes",
    "restamp_log_append_time",
    "stamp",
    "stamp_prefix",
    "verify_crc",
    "verify_run",
    "write_message_set",
]
