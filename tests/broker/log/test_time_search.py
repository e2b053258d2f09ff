"""ListOffsets by timestamp: the first record at or after a time, and the record with the largest timestamp."""

from __future__ import annotations

from random import Random

import pytest
from simulation import SimulatedFilesystem
from support.log import batch
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk

from millstream.broker.log import LogConfig
from millstream.protocol.records import Compression, Record, build_batch

CONFIG = LogConfig(segment_bytes=800, index_interval_bytes=150)


def with_times(*times: int, config: LogConfig = CONFIG) -> LogOnDisk:
    on_disk = LogOnDisk(config)
    for time in times:
        on_disk.append(batch(bytes(60), timestamp=NOW_MS + time), leader_epoch=2)
    return on_disk


@pytest.mark.parametrize("restart", [False, True])
def test_offset_for_timestamp_returns_the_first_record_at_or_after_it(restart: bool) -> None:
    on_disk = with_times(*range(0, 400, 10))
    if restart:
        on_disk.restart()
    for wanted, offset in ((0, 0), (-500, 0), (1, 1), (10, 1), (195, 20), (390, 39)):
        found = on_disk.log.offset_for_timestamp(NOW_MS + wanted, max_offset=40)
        assert found is not None, wanted
        assert (found.offset, found.timestamp, found.leader_epoch) == (offset, NOW_MS + 10 * offset, 2)
    assert on_disk.log.offset_for_timestamp(NOW_MS + 391, max_offset=40) is None


def test_offset_for_timestamp_returns_the_first_offset_when_timestamps_are_unordered() -> None:
    on_disk = with_times(5, 50, 10, 60, 20)
    found = on_disk.log.offset_for_timestamp(NOW_MS + 15, max_offset=5)
    assert found is not None
    assert found.offset == 1


def test_offset_for_timestamp_returns_a_record_inside_a_batch() -> None:
    on_disk = LogOnDisk()
    records = [Record(index, NOW_MS + index, None, b"x") for index in range(5)]
    on_disk.append(build_batch(records, compression=Compression.LZ4))
    found = on_disk.log.offset_for_timestamp(NOW_MS + 3, max_offset=5)
    assert found is not None
    assert (found.offset, found.timestamp) == (3, NOW_MS + 3)


def test_offset_for_timestamp_ignores_records_outside_of_the_visible_range() -> None:
    on_disk = with_times(*range(10))
    assert on_disk.log.offset_for_timestamp(NOW_MS + 7, max_offset=7) is None
    on_disk.log.advance_log_start(5)
    found = on_disk.log.offset_for_timestamp(NOW_MS, max_offset=10)
    assert found is not None
    assert found.offset == 5


def test_offset_for_timestamp_reads_nothing_when_the_last_search_has_the_answer() -> None:
    log, reads = with_times(0, 100, 200).log, []
    assert log.offset_for_timestamp(NOW_MS + 10, max_offset=3).offset == 1
    log.disk.before_read = lambda *read: reads.append(read)

    assert [log.offset_for_timestamp(NOW_MS + time, max_offset=3).offset for time in (10, 60, 100)] == [1, 1, 1]
    assert log.offset_for_timestamp(NOW_MS + 60, max_offset=1) is None
    assert not reads


@pytest.mark.parametrize("seed", range(6))
def test_offset_for_timestamp_equals_a_search_of_all_records_while_the_log_changes(seed) -> None:
    rng, on_disk, times = Random(seed), LogOnDisk(CONFIG), []
    log, wanted = on_disk.log, 5
    for _ in range(150):
        times.append(rng.randrange(12))
        on_disk.append(batch(b"x", timestamp=NOW_MS + times[-1]))
        if rng.random() < 0.2:
            log.advance_log_start(rng.randint(log.log_start_offset, min(len(times), log.log_start_offset + 3)))
        elif rng.random() < 0.2:
            del times[rng.randint(log.log_start_offset, len(times)) :]
            log.truncate_to(len(times))
        wanted = min(max(wanted + rng.randint(-1, 1), 0), 12)
        found = log.offset_for_timestamp(NOW_MS + wanted, max_offset=len(times))
        later = [offset for offset in range(log.log_start_offset, len(times)) if times[offset] >= wanted]
        assert (found and found.offset) == min(later, default=None)


def test_offset_of_max_timestamp_returns_the_first_record_with_it() -> None:
    on_disk = with_times(*[1, 2] * 6, 99, *[1, 2] * 6, 99, 3)
    found = on_disk.log.offset_of_max_timestamp(max_offset=27)
    assert found is not None
    assert (found.offset, found.timestamp) == (12, NOW_MS + 99)
    below = on_disk.log.offset_of_max_timestamp(max_offset=12)
    assert below is not None
    assert (below.offset, below.timestamp) == (1, NOW_MS + 2)


@pytest.mark.parametrize("seed", range(12))
def test_offset_of_max_timestamp_equals_a_search_of_all_visible_records(seed) -> None:
    rng, on_disk = Random(seed), LogOnDisk(CONFIG)
    times = [NOW_MS + rng.randrange(20) + offset * (seed % 3 - 1) for offset in range(90)]
    for first in range(0, len(times), 3):
        on_disk.append(build_batch([Record(index, times[first + index], None, b"x") for index in range(3)]))
    if seed % 2:
        on_disk.restart()
    for start in sorted(rng.sample(range(len(times)), 6)):
        on_disk.log.advance_log_start(start)
        for end in range(start + 1, len(times) + 1):
            found = on_disk.log.offset_of_max_timestamp(max_offset=end)
            assert found.offset == max(range(start, end), key=times.__getitem__), (start, end)


def test_offset_of_max_timestamp_needs_few_reads_when_the_newest_record_is_not_committed() -> None:
    log, reads = with_times(*range(400), config=LogConfig(segment_bytes=20_000, index_interval_bytes=150)).log, []
    log.disk.before_read = lambda *read: reads.append(read)
    assert log.offset_of_max_timestamp(max_offset=399).offset == 398
    assert len(reads) < 10


def test_segment_keeps_its_age_when_a_power_failure_leaves_zeros_in_its_time_index() -> None:
    for seed in range(60):
        on_disk = LogOnDisk(LogConfig(), disk=SimulatedFilesystem(seed=seed))
        for time in range(5):
            on_disk.append(batch(bytes(3000), timestamp=NOW_MS + time))
        on_disk.logs.checkpoint(0)
        on_disk.append(batch(bytes(3000), timestamp=NOW_MS + 5))
        on_disk.log.roll()
        on_disk.entries.clear()
        on_disk.kill(power_loss=True)
        assert on_disk.log.segments[0].max_timestamp >= NOW_MS + 4, seed


def test_offset_of_max_timestamp_is_none_when_the_log_is_empty() -> None:
    assert LogOnDisk().log.offset_of_max_timestamp(max_offset=0) is None


def test_time_at_an_offset_is_that_of_its_batch_or_of_the_first_one_left() -> None:
    on_disk = with_times(*range(0, 400, 10))
    assert [on_disk.log.timestamp_at(offset) for offset in (0, 17, 39, 40)] == [
        NOW_MS,
        NOW_MS + 170,
        NOW_MS + 390,
        None,
    ]
    on_disk.log.advance_log_start(20)
    assert on_disk.log.timestamp_at(3) == NOW_MS + 200
