"""Appends as a leader: rejected batches, assigned offsets, pending and written records."""

from __future__ import annotations

import errno

import pytest
from support.log import batch, keyed_batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk

from millstream.broker.log import AppendOrigin, InvalidRecords, LogConfig
from millstream.broker.log.segments.validation import validate
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import (
    Compression,
    ControlType,
    Record,
    assemble,
    build_batch,
    empty_batch,
    end_transaction_marker,
    iterate_batches,
    read_batch_header,
    stamp,
    write_message_set,
)
from millstream.wal import StorageError


def refusal(on_disk: LogOnDisk, data: bytes, *, now_ms: int = NOW_MS) -> KafkaError:
    with pytest.raises(KafkaError) as refused:
        on_disk.append(data, now_ms=now_ms)
    assert on_disk.log.log_end_offset == 0
    return refused.value


def test_append_returns_consecutive_offsets() -> None:
    on_disk = LogOnDisk()
    first = on_disk.append(batch(b"a", b"b", b"c"))
    second = on_disk.append(batch(b"d"))
    assert (first.base_offset, first.last_offset, first.record_count) == (0, 2, 3)
    assert (second.base_offset, second.last_offset, second.log_append_time_ms) == (3, 3, -1)
    assert on_disk.log.log_end_offset == 4


def test_stored_batch_differs_from_the_producers_only_in_offset_and_epoch() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"first"))
    sent = batch(b"second")
    on_disk.append(sent, leader_epoch=7)
    stored = on_disk.log.read(1, max_bytes=1000, max_offset=2).records
    header = read_batch_header(stored)
    assert (header.base_offset, header.partition_leader_epoch) == (1, 7)
    assert stored[16:] == sent[16:]


def test_large_batch_is_not_copied() -> None:
    on_disk = LogOnDisk()
    sent = batch(bytes(100_000))
    on_disk.log.appender.append_as_leader(memoryview(sent), leader_epoch=0, now_ms=NOW_MS)
    buffers = on_disk.log.write_out()
    assert [len(buffer) for buffer in buffers] == [16, len(sent) - 16]
    assert on_disk.log.read(0, max_bytes=200_000, max_offset=1).records == b"".join(buffers)


def test_pending_records_are_not_readable() -> None:
    on_disk = LogOnDisk()
    on_disk.log.appender.append_as_leader(batch(b"a"), leader_epoch=0, now_ms=NOW_MS)
    assert on_disk.log.log_end_offset == 1
    assert on_disk.log.read(0, max_bytes=1000, max_offset=1).records == b""
    on_disk.log.write_out()
    assert records_of(on_disk.log.read(0, max_bytes=1000, max_offset=1).records)[0].value == b"a"


def test_write_out_writes_all_pending_batches_at_once() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"warm"))
    before = len(on_disk.disk.trace)
    for _ in range(10):
        on_disk.log.appender.append_as_leader(batch(b"a"), leader_epoch=1, now_ms=NOW_MS)
    on_disk.log.write_out()
    assert [operation for operation, _ in on_disk.disk.trace[before:] if operation == "write"] == ["write"]


def test_append_of_two_batches_is_rejected() -> None:
    assert refusal(LogOnDisk(), batch(b"a") + batch(b"b")).code is ErrorCode.INVALID_RECORD


@pytest.mark.parametrize("cut", [0, 10, 60, 65])
def test_incomplete_batch_is_rejected_as_corrupt(cut: int) -> None:
    assert refusal(LogOnDisk(), batch(b"abcdef")[:cut]).code is ErrorCode.CORRUPT_MESSAGE


def test_batch_with_a_flipped_bit_is_rejected_as_corrupt() -> None:
    data = bytearray(batch(b"abcdef"))
    data[-3] ^= 1
    assert refusal(LogOnDisk(), bytes(data)).code is ErrorCode.CORRUPT_MESSAGE


def test_batch_is_rejected_when_larger_than_max_message_bytes() -> None:
    data = batch(bytes(500))
    on_disk = LogOnDisk(LogConfig(max_message_bytes=len(data) - 1))
    assert refusal(on_disk, data).code is ErrorCode.MESSAGE_TOO_LARGE
    on_disk.log.update_config(LogConfig(max_message_bytes=len(data)))
    assert on_disk.append(data).base_offset == 0


def test_batch_gets_its_own_error_code_when_larger_than_a_segment() -> None:
    on_disk = LogOnDisk(LogConfig(segment_bytes=400))
    assert refusal(on_disk, batch(bytes(500))).code is ErrorCode.RECORD_LIST_TOO_LARGE


def test_control_batch_of_a_client_is_rejected() -> None:
    marker = end_transaction_marker(
        ControlType.ABORT, producer_id=1, producer_epoch=0, coordinator_epoch=0, timestamp_ms=NOW_MS
    )
    assert refusal(LogOnDisk(), marker).code is ErrorCode.INVALID_RECORD


def test_client_batch_is_rejected_when_its_base_offset_is_not_zero() -> None:
    assert refusal(LogOnDisk(), batch(b"a", base_offset=5)).code is ErrorCode.INVALID_RECORD


def test_batch_is_rejected_when_it_has_a_producer_id_without_a_sequence() -> None:
    data = batch(b"a", producer_id=3, producer_epoch=0)
    assert refusal(LogOnDisk(), data).code is ErrorCode.INVALID_RECORD


def test_compacted_topic_reports_the_records_without_a_key() -> None:
    on_disk = LogOnDisk(LogConfig(cleanup_policy=("compact",)))
    error = refusal(on_disk, keyed_batch([(b"k", b"1"), (None, b"2"), (b"k", b"3"), (None, b"4")]))
    assert isinstance(error, InvalidRecords)
    assert error.code is ErrorCode.INVALID_RECORD
    assert [index for index, _ in error.record_errors] == [1, 3]


def test_records_are_reported_when_their_timestamps_are_too_late() -> None:
    on_disk = LogOnDisk(LogConfig(message_timestamp_after_max_ms=1000))
    data = build_batch([Record(0, NOW_MS, None, b"in time"), Record(1, NOW_MS + 1001, None, b"too young")])
    error = refusal(on_disk, data)
    assert isinstance(error, InvalidRecords)
    assert error.code is ErrorCode.INVALID_TIMESTAMP
    assert [index for index, _ in error.record_errors] == [1]
    assert on_disk.append(data, now_ms=NOW_MS + 1).base_offset == 0


def test_batch_is_rejected_when_its_timestamps_are_too_early() -> None:
    on_disk = LogOnDisk(LogConfig(message_timestamp_before_max_ms=1000))
    assert refusal(on_disk, batch(b"a", timestamp=NOW_MS - 1001)).code is ErrorCode.INVALID_TIMESTAMP
    assert on_disk.append(batch(b"a", timestamp=NOW_MS - 1000)).base_offset == 0


def test_record_without_a_timestamp_is_accepted_when_old_timestamps_are_rejected() -> None:
    on_disk = LogOnDisk(LogConfig(message_timestamp_before_max_ms=1000))
    assert on_disk.append(batch(b"a", timestamp=-1)).base_offset == 0


def test_wrong_largest_timestamp_in_the_header_is_corrected() -> None:
    on_disk = LogOnDisk()
    lying = bytearray(batch(b"a"))
    lying[35:43] = (NOW_MS - 5).to_bytes(8, "big")
    header = read_batch_header(bytes(lying))
    from crc32c import crc32c

    lying[17:21] = crc32c(bytes(lying[21:])).to_bytes(4, "big")
    assert header.max_timestamp == NOW_MS - 5
    assert on_disk.append(bytes(lying)).max_timestamp == NOW_MS


@pytest.mark.parametrize("codec", Compression)
def test_records_are_stored_as_sent_when_the_header_lacks_their_largest_timestamp(codec: Compression) -> None:
    on_disk = LogOnDisk()
    right = batch(b"a", b"b" * 300, compression=codec)

    on_disk.append(assemble(read_batch_header(right)._replace(max_timestamp=-1), right[61:]))

    assert bytes(on_disk.log.read(0, max_bytes=1000, max_offset=2).records)[16:] == right[16:]


def test_log_append_time_is_stored_and_returned() -> None:
    on_disk = LogOnDisk(LogConfig(message_timestamp_type="LogAppendTime"))
    result = on_disk.append(batch(b"a", timestamp=5), now_ms=NOW_MS)
    assert result.log_append_time_ms == NOW_MS
    stored = on_disk.log.read(0, max_bytes=1000, max_offset=1).records
    assert read_batch_header(stored).is_log_append_time
    assert records_of(stored)[0].timestamp == NOW_MS


@pytest.mark.parametrize(("timestamp_type", "expected"), [("LogAppendTime", NOW_MS), ("CreateTime", -1)])
def test_repeated_batch_gets_the_append_time_of_the_stored_one(timestamp_type: str, expected: int) -> None:
    on_disk = LogOnDisk(LogConfig(message_timestamp_type=timestamp_type))
    sent = batch(b"a", timestamp=5, producer_id=7, producer_epoch=0, base_sequence=0)
    results = [on_disk.append(sent, now_ms=now_ms) for now_ms in (NOW_MS, NOW_MS + 1000)]
    assert [(each.base_offset, each.log_append_time_ms) for each in results] == [(0, expected)] * 2


@pytest.mark.parametrize("sent", list(Compression))
@pytest.mark.parametrize("configured", ["uncompressed", "gzip", "snappy", "lz4", "zstd"])
def test_batch_is_recompressed_when_the_topic_has_another_codec(sent: Compression, configured: str) -> None:
    on_disk = LogOnDisk(LogConfig(compression_type=configured))
    on_disk.append(batch(b"a" * 100, b"b" * 100, compression=sent))
    stored = on_disk.log.read(0, max_bytes=10_000, max_offset=2).records
    expected = Compression.NONE if configured == "uncompressed" else Compression[configured.upper()]
    assert read_batch_header(stored).compression is expected
    assert [record.value for record in records_of(stored)] == [b"a" * 100, b"b" * 100]


def test_codec_is_kept_when_compression_type_is_producer() -> None:
    on_disk = LogOnDisk()
    sent = batch(b"a" * 100, compression=Compression.ZSTD)
    on_disk.append(sent)
    assert on_disk.log.read(0, max_bytes=10_000, max_offset=1).records[16:] == sent[16:]


@pytest.mark.parametrize("magic", [0, 1])
def test_message_set_of_an_old_client_is_converted_to_one_batch(magic: int) -> None:
    on_disk = LogOnDisk()
    messages = [Record(0, NOW_MS, b"k", b"v"), Record(1, NOW_MS, None, b"w")]
    result = on_disk.append(write_message_set(messages, magic, Compression.GZIP))
    assert (result.base_offset, result.last_offset) == (0, 1)
    stored = on_disk.log.read(0, max_bytes=10_000, max_offset=2).records
    assert len(list(iterate_batches(stored))) == 1
    assert [(record.key, record.value) for record in records_of(stored)] == [(b"k", b"v"), (None, b"w")]


def test_log_drops_unjournalled_records_when_the_disk_is_full() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"kept"))
    on_disk.disk.fail("write", errno.ENOSPC, path_part=".log")
    on_disk.log.appender.append_as_leader(batch(b"lost"), leader_epoch=1, now_ms=NOW_MS)
    with pytest.raises(StorageError, match="No space left"):
        on_disk.log.write_out()
    assert on_disk.log.log_end_offset == 1
    result = on_disk.append(batch(b"after space was made"))
    assert result.base_offset == 1
    read = on_disk.log.read(0, max_bytes=10_000, max_offset=2)
    assert [record.value for record in records_of(read.records)] == [b"kept", b"after space was made"]


def test_pending_records_are_dropped_when_the_disk_is_full_at_a_roll() -> None:
    on_disk = LogOnDisk(LogConfig(segment_bytes=300))
    on_disk.append(batch(bytes(150)))
    on_disk.log.appender.append_as_leader(batch(b"pending"), leader_epoch=1, now_ms=NOW_MS)
    on_disk.disk.fail("create", errno.ENOSPC, path_part=".log")
    with pytest.raises(StorageError):
        on_disk.log.appender.append_as_leader(batch(bytes(150)), leader_epoch=1, now_ms=NOW_MS)
    with pytest.raises(StorageError):
        on_disk.log.write_out()
    assert on_disk.log.log_end_offset == 1
    assert on_disk.append(batch(b"next turn")).base_offset == 1


def test_follower_stores_batches_unchanged_with_offset_gaps() -> None:
    on_disk = LogOnDisk()
    leaders = batch(b"a", base_offset=3, partition_leader_epoch=2) + batch(
        b"b", base_offset=9, partition_leader_epoch=4
    )
    on_disk.log.appender.append_as_follower(leaders)
    on_disk.write_out()
    assert on_disk.log.log_end_offset == 10
    assert on_disk.log.leader_epochs.entries == [(2, 3), (4, 9)]
    assert on_disk.log.read(0, max_bytes=1000, max_offset=10).records == leaders
    with pytest.raises(KafkaError):
        on_disk.log.appender.append_as_follower(batch(b"back", base_offset=5))


def test_follower_stores_a_marker_whose_record_was_compacted() -> None:
    """Otherwise, no replica can be added to a compacted partition with transactions."""
    marker = end_transaction_marker(
        ControlType.COMMIT, producer_id=7, producer_epoch=0, coordinator_epoch=1, timestamp_ms=NOW_MS
    )
    emptied = empty_batch(read_batch_header(stamp(marker, 3, 1)))
    following = batch(b"x", base_offset=4, partition_leader_epoch=1)
    on_disk = LogOnDisk()
    on_disk.log.appender.append_as_follower(emptied + following)
    on_disk.write_out()
    on_disk.kill()
    assert on_disk.log.read(0, max_bytes=1000, max_offset=5).records == emptied + following


def test_segment_rolls_when_its_size_age_or_index_reaches_the_limit() -> None:
    by_size = LogOnDisk(LogConfig(segment_bytes=300))
    by_time = LogOnDisk(LogConfig(segment_ms=1000))
    by_index = LogOnDisk(LogConfig(segment_index_bytes=16, index_interval_bytes=0))
    for number in range(6):
        by_size.append(batch(bytes(100)))
        by_time.append(batch(b"a", timestamp=NOW_MS + 400 * number), now_ms=NOW_MS + 400 * number)
        by_index.append(batch(b"a"))
    assert [segment.base_offset for segment in by_size.log.segments] == [0, 1, 2, 3, 4, 5]
    assert [segment.base_offset for segment in by_time.log.segments] == [0, 3]
    assert len(by_index.log.segments) > 1


def test_control_batch_of_a_coordinator_is_accepted() -> None:
    on_disk = LogOnDisk()
    marker = end_transaction_marker(
        ControlType.COMMIT, producer_id=1, producer_epoch=0, coordinator_epoch=0, timestamp_ms=NOW_MS
    )
    assert on_disk.append(marker, origin=AppendOrigin.COORDINATOR).last_offset == 0


def test_batch_of_a_coordinator_gets_the_format_and_the_size_limit_of_its_topic():
    data, origin = batch(bytes(1000)), AppendOrigin.COORDINATOR
    assert validate(data, LogConfig(), origin, NOW_MS)[0] is data
    assert validate(data, LogConfig(compression_type="gzip"), origin, NOW_MS)[1].compression is Compression.GZIP
    assert validate(data, LogConfig(message_timestamp_type="LogAppendTime"), origin, NOW_MS)[2] == NOW_MS
    with pytest.raises(KafkaError, match=r"max\.message\.bytes"):
        validate(data, LogConfig(max_message_bytes=1000), origin, NOW_MS)
