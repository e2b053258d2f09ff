"""Error codes for invalid record batches.

The codes were compared with Apache Kafka 4.3.1. If a code differs on purpose, the test says why. To compare again, set
MILLSTREAM_COMPARE_WITH=host:port.
"""

from __future__ import annotations

import struct
import time

import pytest
from support.faults.produced import GOOD, HOUR_MS, NOW_MS, ours_only, patched, values, with_broken_checksum
from support.faults.wire import Wire, new_topic_name
from support.log.batches import keyed_batch, records_of

from millstream.protocol.errors import ErrorCode
from millstream.protocol.records import Compression, Record, build_batch, end_transaction_marker, write_message_set
from millstream.protocol.records.control import ControlType

MARKER = end_transaction_marker(
    ControlType.COMMIT, producer_id=5, producer_epoch=0, coordinator_epoch=0, timestamp_ms=NOW_MS
)
WITHOUT_TRANSACTIONAL_BIT = struct.unpack_from(">h", MARKER, 21)[0] & ~0x10

BROKEN: dict[str, tuple[bytes, ErrorCode]] = {
    "wrong checksum": (with_broken_checksum(GOOD), ErrorCode.CORRUPT_MESSAGE),
    "truncated batch": (GOOD[:-3], ErrorCode.INVALID_RECORD),
    "truncated header": (GOOD[:30], ErrorCode.INVALID_RECORD),
    "only five bytes": (GOOD[:5], ErrorCode.INVALID_RECORD),
    "no bytes": (b"", ErrorCode.INVALID_RECORD),
    "two batches": (GOOD + GOOD, ErrorCode.INVALID_RECORD),
    "record count 3 instead of 2": (patched(GOOD, 57, ">i", 3), ErrorCode.INVALID_RECORD),
    "record count 1 instead of 2": (patched(GOOD, 57, ">i", 1), ErrorCode.INVALID_RECORD),
    "record count 0": (patched(GOOD, 57, ">i", 0), ErrorCode.INVALID_RECORD),
    "record count -1": (patched(GOOD, 57, ">i", -1), ErrorCode.INVALID_RECORD),
    "last offset delta too large": (patched(GOOD, 23, ">i", 5), ErrorCode.INVALID_RECORD),
    "last offset delta negative": (patched(GOOD, 23, ">i", -1), ErrorCode.INVALID_RECORD),
    "base offset 7": (patched(GOOD, 0, ">q", 7), ErrorCode.INVALID_RECORD),
    "base offset -1": (patched(GOOD, 0, ">q", -1), ErrorCode.INVALID_RECORD),
    "control batch": (patched(MARKER, 21, ">h", WITHOUT_TRANSACTIONAL_BIT), ErrorCode.INVALID_RECORD),
    "message set in a version for batches": (
        write_message_set([Record(0, NOW_MS, b"k", b"v")], 1, Compression.NONE),
        ErrorCode.INVALID_RECORD,
    ),
    "producer id without sequence": (
        values(b"x", producer_id=5, producer_epoch=0, base_sequence=-1),
        ErrorCode.INVALID_RECORD,
    ),
}


@pytest.mark.parametrize("fault", BROKEN)
def test_invalid_batch_is_rejected_and_uses_no_offset(wire: Wire, topic: str, fault: str) -> None:
    data, code = BROKEN[fault]

    refused = wire.produce(topic, data)

    assert ErrorCode(refused.error_code) is code
    assert refused.base_offset == -1
    accepted = wire.produce(topic, GOOD)
    assert (accepted.error_code, accepted.base_offset) == (0, 0), "the rejected batch used an offset"


@ours_only
@pytest.mark.parametrize("codec", [1, 5, 7])
def test_batch_is_an_invalid_record_when_its_records_cannot_be_decompressed(wire: Wire, topic: str, codec: int) -> None:
    """Kafka returns UNKNOWN_SERVER_ERROR and logs a stack trace. INVALID_RECORD shows that the client is wrong."""
    refused = wire.produce(topic, patched(GOOD, 21, ">h", codec))
    assert ErrorCode(refused.error_code) is ErrorCode.INVALID_RECORD


@ours_only
@pytest.mark.parametrize("version", [3, 9])
def test_produce_is_rejected_when_records_are_null(wire: Wire, topic: str, version: int) -> None:
    """Kafka never responds to this request."""
    assert ErrorCode(wire.produce(topic, None, version=version).error_code) is ErrorCode.INVALID_RECORD


@ours_only
def test_batch_is_rejected_when_other_bytes_follow_it(wire: Wire, topic: str) -> None:
    """Kafka silently drops an incomplete second batch."""
    assert ErrorCode(wire.produce(topic, GOOD + b"\0").error_code) is ErrorCode.INVALID_RECORD


@pytest.mark.parametrize("version", [3, 6])
def test_zstd_batch_is_rejected_before_produce_version_7(wire: Wire, topic: str, version: int) -> None:
    """KIP-110: clients that only support older versions cannot read zstd."""
    packed = values(b"x" * 50, compression=Compression.ZSTD)
    refused = wire.produce(topic, packed, version=version)
    assert ErrorCode(refused.error_code) is ErrorCode.UNSUPPORTED_COMPRESSION_TYPE
    assert wire.produce(topic, packed, version=7).base_offset == 0


def test_produce_response_lists_the_records_whose_timestamps_are_out_of_bounds(wire: Wire) -> None:
    """KIP-467 (record errors, since v8) and KIP-937 (timestamp bounds)."""
    name = new_topic_name()
    wire.create_topic(name, message_timestamp_before_max_ms=str(HOUR_MS), message_timestamp_after_max_ms=str(HOUR_MS))
    stamps = [int(time.time() * 1000) + hours * HOUR_MS for hours in (0, -2, 0, 2)]
    mixed = build_batch([Record(index, stamp, None, b"v") for index, stamp in enumerate(stamps)])

    refused = wire.produce(name, mixed)

    assert ErrorCode(refused.error_code) is ErrorCode.INVALID_TIMESTAMP
    assert [error.batch_index for error in refused.record_errors] == [1, 3]
    assert all(error.batch_index_error_message for error in refused.record_errors)
    assert refused.error_message
    old = wire.produce(name, mixed, version=7)
    assert (ErrorCode(old.error_code), old.record_errors) == (ErrorCode.INVALID_TIMESTAMP, [])
    assert wire.produce(name, values(b"x", timestamp=-1)).base_offset == 0, "a missing timestamp is allowed"


def test_timestamp_more_than_an_hour_ahead_is_rejected_by_default(wire: Wire, topic: str) -> None:
    refused = wire.produce(topic, values(b"x", timestamp=int(time.time() * 1000) + 2 * HOUR_MS))
    assert ErrorCode(refused.error_code) is ErrorCode.INVALID_TIMESTAMP


def test_produce_response_contains_the_append_time_when_the_topic_uses_log_append_time(wire: Wire) -> None:
    name = new_topic_name()
    wire.create_topic(name, message_timestamp_type="LogAppendTime")
    taken = wire.produce(name, values(b"x", timestamp=NOW_MS - 9 * HOUR_MS))
    assert (taken.error_code, taken.base_offset) == (0, 0)
    assert taken.log_append_time_ms >= NOW_MS
    assert [record.timestamp for record in records_of(wire.fetch(name).records)] == [taken.log_append_time_ms]


def test_produce_response_lists_the_records_without_a_key_when_the_topic_is_compacted(wire: Wire) -> None:
    name = new_topic_name()
    wire.create_topic(name, cleanup_policy="compact")
    rows = keyed_batch([(b"k", b"v"), (None, b"v"), (b"k", None), (None, b"z")], timestamp=NOW_MS)

    refused = wire.produce(name, rows)

    assert ErrorCode(refused.error_code) is ErrorCode.INVALID_RECORD
    assert [error.batch_index for error in refused.record_errors] == [1, 3]
    assert wire.produce(name, rows, version=7).record_errors == []
    assert wire.produce(name, keyed_batch([(b"k", b"v")], timestamp=NOW_MS)).base_offset == 0


def test_batch_is_rejected_when_larger_than_the_topic_limit_or_a_segment(wire: Wire) -> None:
    small, short = new_topic_name(), new_topic_name()
    wire.create_topic(small, max_message_bytes="500")
    wire.create_topic(short, segment_bytes="1048576", max_message_bytes="5000000")
    assert ErrorCode(wire.produce(small, values(b"x" * 600)).error_code) is ErrorCode.MESSAGE_TOO_LARGE
    refused = wire.produce(short, values(b"x" * 2_000_000))
    assert ErrorCode(refused.error_code) is ErrorCode.RECORD_LIST_TOO_LARGE
