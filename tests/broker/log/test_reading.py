"""Reads: limits, visible offsets and consecutive segments."""

from __future__ import annotations

from functools import partial

import pytest
from support.log import batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk

from millstream.broker.log import NEVER_STORED, LogConfig
from millstream.broker.log.segments.log_segments import POSITIONS_KEPT
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import iterate_batches


def filled(count: int, *, size: int = 100, config: LogConfig | None = None) -> LogOnDisk:
    on_disk = LogOnDisk(config)
    for _ in range(count):
        on_disk.append(batch(bytes(size)))
    return on_disk


def test_read_starts_with_the_batch_that_contains_the_offset() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a", b"b", b"c"))
    read = on_disk.log.read(2, max_bytes=1000, max_offset=3)
    assert [record.offset for record in records_of(read.records)] == [0, 1, 2]
    assert read.end_offset == 3


@pytest.mark.parametrize("offset", [-1, 4])
def test_read_outside_of_the_log_is_out_of_range(offset: int) -> None:
    with pytest.raises(KafkaError) as refused:
        filled(3).log.read(offset, max_bytes=1000, max_offset=10)
    assert refused.value.code is ErrorCode.OFFSET_OUT_OF_RANGE


def test_read_at_the_log_end_offset_is_empty() -> None:
    read = filled(3).log.read(3, max_bytes=1000, max_offset=3)
    assert (read.records, read.end_offset) == (b"", 3)


def test_read_stops_before_max_offset() -> None:
    on_disk = filled(10)
    for max_offset in range(11):
        read = on_disk.log.read(0, max_bytes=100_000, max_offset=max_offset)
        assert read.end_offset == max_offset


def test_first_batch_is_returned_completely_when_it_exceeds_the_limit() -> None:
    on_disk = filled(3)
    assert on_disk.log.read(0, max_bytes=1, max_offset=3, at_least_one_batch=True).end_offset == 1
    assert on_disk.log.read(0, max_bytes=1, max_offset=3, at_least_one_batch=False).records == b""


def test_read_ends_at_the_segment_end_and_the_next_read_continues() -> None:
    on_disk = filled(20, config=LogConfig(segment_bytes=500))
    offset, reads = 0, 0
    while offset < 20:
        read = on_disk.log.read(offset, max_bytes=100_000, max_offset=20)
        assert [header.base_offset for _, header in iterate_batches(read.records)] == list(
            range(offset, read.end_offset)
        )
        offset = read.end_offset
        reads += 1
    assert reads == len(on_disk.log.segments)


def test_consecutive_read_needs_no_index_lookup() -> None:
    on_disk = filled(30)
    first = on_disk.log.read(0, max_bytes=500, max_offset=30)
    assert on_disk.log.segments.read_positions.use(first.end_offset) is not None


def test_read_without_space_for_a_batch_is_repeated_without_an_index_lookup() -> None:
    """The last partitions of a fetch often have no space left in the response."""
    on_disk = filled(30)
    assert on_disk.log.read(20, max_bytes=100, max_offset=30, at_least_one_batch=False).records == b""
    assert on_disk.log.segments.read_positions.use(20) is not None


def test_several_readers_of_the_same_records_need_no_index_lookup() -> None:
    """All followers of a partition fetch the same records. None of them needs a lookup in the index."""
    on_disk = filled(30)
    first = on_disk.log.read(0, max_bytes=500, max_offset=30)
    reads = [on_disk.log.read(first.end_offset, max_bytes=500, max_offset=30) for _ in range(3)]
    assert on_disk.log.segments.read_positions.use(first.end_offset) is not None
    assert [bytes(read.records) for read in reads] == [bytes(reads[0].records)] * 3


def test_number_of_remembered_read_positions_is_limited() -> None:
    on_disk = filled(200)
    for offset in range(200):
        on_disk.log.read(offset, max_bytes=1, max_offset=200)
    positions = on_disk.log.segments.read_positions
    assert len([offset for offset in range(201) if positions.use(offset) is not None]) <= POSITIONS_KEPT + 4


def test_many_partitions_are_served_with_few_open_files() -> None:
    on_disk = LogOnDisk(LogConfig(segment_bytes=300), open_files_max=2)
    logs = [on_disk.logs.get_or_create("many", b"m" * 16, index) for index in range(20)]
    for _ in range(3):
        for log in logs:
            log.appender.append_as_leader(batch(b"x"), leader_epoch=0, now_ms=NOW_MS)
            log.write_out()
    for log in logs:
        assert log.read(0, max_bytes=10_000, max_offset=3).end_offset == 3
    on_disk.kill()
    reopened = [log for log in on_disk.logs.logs.values() if log.topic == "many"]
    assert [log.log_end_offset for log in reopened] == [3] * 20


def flip_last_bit_of(on_disk, batch_count):
    segment = on_disk.log.segments[0]
    data = bytearray(on_disk.log.disk.read_all(segment.log_path))
    data[list(segment.scan())[batch_count][0] - 2] ^= 1
    on_disk.log.disk.rewrite(segment.log_path, bytes(data), 0)


@pytest.mark.parametrize("stored_bytes_min", [1, NEVER_STORED])
@pytest.mark.parametrize("size", [10, 5000, 200_000])
@pytest.mark.parametrize("earlier_offset", [0, 1, 3, 5])
def test_batch_with_a_flipped_bit_is_not_read_after_a_restart(size, stored_bytes_min, earlier_offset) -> None:
    """An earlier read verifies one of the other batches."""
    on_disk = filled(6, size=size)
    flip_last_bit_of(on_disk, 3)
    on_disk.restart()
    read = partial(on_disk.log.read, max_bytes=2_000_000, max_offset=6, stored_bytes_min=stored_bytes_min)
    read(earlier_offset, max_bytes=1)

    assert read(0).end_offset == 2
    with pytest.raises(KafkaError) as refused:
        read(2)
    assert refused.value.code is ErrorCode.CORRUPT_MESSAGE
    assert read(3).end_offset == 6
