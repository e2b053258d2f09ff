"""Offset index and time index of a segment are created together, and only if they have entries or the segment is
sealed.
"""

from __future__ import annotations

import pytest
from support.log import batch
from support.log.batches import NOW_MS
from support.log.logs import LogOnDisk

from millstream.broker.log import LogConfig
from millstream.broker.log.segments.indexes import NO_TIMESTAMP

CONFIG = LogConfig(index_interval_bytes=150)
BOTH = [".index", ".timeindex"]


def indexes(on_disk: LogOnDisk, segment: int = 0) -> list[str]:
    stem = on_disk.log.segments[segment].stem.rpartition("/")[2]
    names = on_disk.disk.list(on_disk.log.directory)
    return [name.removeprefix(stem) for name in names if name.startswith(stem) and name.endswith("index")]


def append(on_disk: LogOnDisk, *timestamps: int) -> None:
    for timestamp in timestamps:
        on_disk.append(batch(bytes(60), timestamp=timestamp))


def test_shutdown_creates_no_indexes_for_a_small_segment() -> None:
    on_disk = LogOnDisk(CONFIG)
    append(on_disk, NOW_MS)
    on_disk.restart()
    assert indexes(on_disk) == []


def test_checkpoint_creates_both_indexes_when_there_is_an_entry() -> None:
    on_disk = LogOnDisk(CONFIG)
    append(on_disk, *range(NOW_MS, NOW_MS + 4))
    on_disk.logs.checkpoint(0)
    assert indexes(on_disk) == BOTH


def test_checkpoint_creates_both_indexes_when_records_have_no_timestamps() -> None:
    on_disk = LogOnDisk(CONFIG)
    append(on_disk, *[NO_TIMESTAMP] * 4)
    on_disk.logs.checkpoint(0)
    assert indexes(on_disk) == BOTH
    assert not on_disk.disk.content(on_disk.log.active.time_index.path)


def test_sealed_segment_has_both_indexes_when_it_is_small() -> None:
    on_disk = LogOnDisk(CONFIG)
    append(on_disk, NOW_MS)
    on_disk.log.roll()
    assert indexes(on_disk) == BOTH
    assert not on_disk.disk.content(on_disk.log.segments[0].offset_index.path)


@pytest.mark.parametrize("missing", BOTH)
def test_start_rebuilds_both_indexes_when_a_sealed_segment_lost_one(missing: str) -> None:
    on_disk = LogOnDisk(CONFIG)
    append(on_disk, *range(NOW_MS, NOW_MS + 4))
    on_disk.log.roll()
    on_disk.logs.close()
    on_disk.disk.remove(on_disk.log.segments[0].stem + missing)
    on_disk.start()
    assert indexes(on_disk) == BOTH
    assert on_disk.disk.content(on_disk.log.segments[0].stem + missing)


def test_checkpoint_creates_the_offset_index_when_only_the_time_index_exists() -> None:
    """A stored segment may have such a time index after a clean shutdown."""
    on_disk = LogOnDisk(CONFIG)
    append(on_disk, NOW_MS)
    on_disk.logs.close()
    on_disk.log.disk.write_new(on_disk.log.active.time_index.path, [NOW_MS.to_bytes(8, "big") + bytes(4)])
    on_disk.start()
    append(on_disk, NOW_MS + 1)
    on_disk.logs.checkpoint(0)
    assert indexes(on_disk) == BOTH


@pytest.mark.parametrize("end", ["stop", "kill", "power loss"])
@pytest.mark.parametrize("timestamps", [[9], [9, 5], [NO_TIMESTAMP, NO_TIMESTAMP, NO_TIMESTAMP, NO_TIMESTAMP, 9, 5]])
def test_largest_timestamp_is_known_after_a_start_when_no_index_has_it(timestamps: list[int], end: str) -> None:
    on_disk = LogOnDisk(CONFIG)
    append(on_disk, *timestamps)
    if end == "stop":
        on_disk.restart()
    else:
        on_disk.logs.checkpoint(0)
        on_disk.kill(power_loss=end == "power loss")
    append(on_disk, 7)
    assert on_disk.log.active.max_timestamp == 9
    assert on_disk.log.active.offset_of_max_timestamp == timestamps.index(9)
