"""Stored slices have the same bytes as a read, even with a wrong index, and never get other bytes."""

from __future__ import annotations

import os
import random
from collections.abc import Callable
from pathlib import Path

import pytest
from support.exhaustive import mostly_exhaustive
from support.log import batch
from support.log.batches import NOW_MS, keyed_batch
from support.log.logs import LogOnDisk

from millstream.broker.log import LogConfig, LogManager, ReadResult, StoredSlice
from millstream.broker.log.cleaning.retention import apply_retention
from millstream.broker.log.segments.indexes import OFFSET_ENTRY
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, iterate_batches
from millstream.wal import CorruptionError, OsFilesystem, StorageError

STORED_BYTES_MIN = 1000


def filled(config: LogConfig | None = None, count: int = 60, *, size: int = 200) -> LogOnDisk:
    on_disk = LogOnDisk(config or LogConfig(index_interval_bytes=500))
    for number in range(count):
        on_disk.append(batch(bytes(size), timestamp=NOW_MS + number), now_ms=NOW_MS + number)
    return on_disk


def of_many_sizes(chance: random.Random, config: LogConfig) -> LogOnDisk:
    """Sections of small and large batches, so that index entries are spread unevenly."""
    on_disk = LogOnDisk(config)
    for _ in range(12):
        size = chance.choice((10, 100, 1000, 3000))
        for _ in range(chance.randrange(1, 60)):
            values = [chance.randbytes(chance.randrange(size)) for _ in range(chance.randrange(1, 4))]
            on_disk.append(batch(*values))
    return on_disk


def read(on_disk: LogOnDisk, offset: int, max_bytes: int = 5000, max_offset: int = 1 << 40) -> ReadResult:
    log = on_disk.log
    return log.read(offset, max_bytes=max_bytes, max_offset=max_offset, stored_bytes_min=STORED_BYTES_MIN)


def stored(on_disk: LogOnDisk, offset: int = 0, max_bytes: int = 5000, max_offset: int = 1 << 40) -> StoredSlice:
    found = read(on_disk, offset, max_bytes, max_offset).stored
    assert found is not None
    return found


def both_ways(on_disk: LogOnDisk, offset: int, max_bytes: int, max_offset: int) -> tuple[bool, bytes, bytes]:
    """Returns whether a slice was stored, its bytes, and the bytes of a normal read. Checks that both end at the same
    offset."""
    log = on_disk.log
    plain = log.read(offset, max_bytes=max_bytes, max_offset=max_offset)
    found = read(on_disk, offset, max_bytes, max_offset)
    data = bytes(found.records) if found.stored is None else found.stored.read()
    assert found.stored is None or len(found.stored) == len(data) >= STORED_BYTES_MIN
    assert found.stored is None or found.stored.first_header == data[:RECORD_BATCH_HEADER_SIZE]
    headers = [header for _, header in iterate_batches(data)]
    assert sum([header.size_bytes for header in headers]) == len(data)
    assert found.end_offset == (headers[-1].next_offset if headers else offset) <= max(max_offset, offset)
    return found.stored is not None, data, bytes(plain.records)


@pytest.mark.parametrize("sealed", [False, True])
@pytest.mark.parametrize("seed", mostly_exhaustive(range(6), by_default=2))
def test_stored_slice_equals_a_read(seed: int, sealed: bool) -> None:
    """Covers random offsets, limits and visible end offsets, with the index in memory and in its file."""
    chance = random.Random(seed)
    segment_bytes = chance.choice((20_000, 1 << 30))
    interval_bytes = chance.choice((100, 500, 1500))
    on_disk = of_many_sizes(chance, LogConfig(segment_bytes=segment_bytes, index_interval_bytes=interval_bytes))
    if sealed:
        on_disk.restart()
    end = on_disk.log.log_end_offset
    slices = 0
    for _ in range(150):
        offset = chance.randrange(end)
        max_offset = chance.choice((end, chance.randrange(offset, end + 1)))
        is_stored, data, plain = both_ways(on_disk, offset, chance.randrange(1, 40_000), max_offset)
        assert data == plain
        slices += is_stored
    assert slices > 50


@pytest.mark.parametrize("damage", ["removed", "half", "zeros", "places", "low", "high", "chance"])
def test_stored_slice_is_correct_when_the_index_is_wrong(damage: str) -> None:
    chance = random.Random(damage)
    on_disk = of_many_sizes(chance, LogConfig(index_interval_bytes=500, segment_bytes=60_000))
    on_disk.logs.close()
    path = on_disk.log.segments[0].offset_index.path
    content = on_disk.disk.content(path)
    entries = list(OFFSET_ENTRY.iter_unpack(content))
    if damage == "removed":
        on_disk.disk.remove(path)
    elif damage == "half":
        del content[len(content) // 2 + 1 :]
    else:
        lies = {
            "zeros": [(0, 0) for _ in entries],
            "places": [(offset, position + 7) for offset, position in entries],
            "low": [(offset // 2, position) for offset, position in entries],
            "high": [(offset + 1, position) for offset, position in entries],
            "chance": [(chance.randrange(-(1 << 31), 1 << 31), chance.randrange(-9, 1 << 31)) for _ in entries],
        }
        content[:] = b"".join([OFFSET_ENTRY.pack(*entry) for entry in lies[damage]])
    on_disk.start()
    end = on_disk.log.segments[1].base_offset
    # The first batch is found without the index. Searching for another one would detect and rebuild the wrong index.
    for offset in [0] * 60 + [chance.randrange(end) for _ in range(60)]:
        max_offset = chance.choice((end, chance.randrange(offset, end + 1)))
        _, data, plain = both_ways(on_disk, offset, chance.randrange(1, 40_000), max_offset)
        assert plain.startswith(data)
        assert bool(plain) == bool(data)


def test_consecutive_stored_slices_contain_the_complete_compacted_log() -> None:
    """Compaction leaves offset gaps. A consumer fetches from the offset after its last record."""
    config = LogConfig(
        segment_bytes=30_000, cleanup_policy=("compact",), min_cleanable_dirty_ratio=0.0, index_interval_bytes=500
    )
    on_disk = LogOnDisk(config)
    for number in range(300):
        on_disk.append(keyed_batch([(b"%d" % (number % 7 if number % 3 else number), bytes(200))]))
    assert on_disk.compact(NOW_MS)
    found: list[int] = []
    offset, slices = 0, 0
    while offset < on_disk.log.log_end_offset:
        got = read(on_disk, offset)
        slices += got.stored is not None
        data = got.records if got.stored is None else got.stored.read()
        found += [header.base_offset for _, header in iterate_batches(data)]
        offset = max(found[-1] + 1, offset + 1)
    assert found == [header.base_offset for segment in on_disk.log.segments for _, header in segment.scan()]
    assert len(found) < 300
    assert slices > 3


def test_old_batch_is_a_stored_slice_when_only_one_fits() -> None:
    on_disk = filled(count=3, size=4000)
    on_disk.restart()
    is_stored, data, plain = both_ways(on_disk, 1, 5000, 3)
    assert is_stored
    assert data == plain


def test_read_after_a_stored_slice_needs_no_index_lookup() -> None:
    on_disk = filled()
    first = read(on_disk, 0)
    assert first.stored is not None
    assert on_disk.log.segments.read_positions.use(first.end_offset) is not None


def test_read_returns_bytes_when_it_is_short_or_the_caller_needs_them() -> None:
    on_disk = filled()
    assert read(on_disk, 0, max_bytes=STORED_BYTES_MIN - 1).stored is None
    assert on_disk.log.read(0, max_bytes=5000, max_offset=60).stored is None


def test_append_does_not_change_a_stored_slice() -> None:
    on_disk = filled()
    slice_, before = stored(on_disk), stored(on_disk).read()
    on_disk.append(batch(b"later"))
    assert slice_.read() == before
    assert slice_.without(100).read() == before[100:]


def _retain(on_disk: LogOnDisk) -> None:
    assert apply_retention(on_disk.log, NOW_MS + 10_000_000_000, on_disk.log.log_end_offset)


def _compact(on_disk: LogOnDisk) -> None:
    assert on_disk.compact(NOW_MS)


def _restart(on_disk: LogOnDisk) -> None:
    on_disk.log.truncate_fully_and_start_at(0)
    for _ in range(60):
        on_disk.append(batch(bytes(170)))


def _delete(on_disk: LogOnDisk) -> None:
    on_disk.logs.delete(on_disk.log)


def of_three_segments(policy: str) -> LogOnDisk:
    on_disk = LogOnDisk(
        LogConfig(segment_bytes=6000, cleanup_policy=(policy,), min_cleanable_dirty_ratio=0.0, index_interval_bytes=500)
    )
    for _ in range(60):
        on_disk.append(keyed_batch([(b"key", bytes(170))]))
    assert len(on_disk.log.segments) == 3
    return on_disk


@pytest.mark.parametrize("change", [_retain, _compact, _restart, _delete])
def test_stored_slice_keeps_its_bytes_when_its_segment_is_removed(change: Callable[[LogOnDisk], None]) -> None:
    """Another file may have the path."""
    on_disk = of_three_segments("compact" if change is _compact else "delete")
    whole = stored(on_disk)
    before, rest = whole.read(), whole.without(300)
    change(on_disk)
    assert (whole.read(), whole.read(10)) == (before, before[:10])
    assert rest.read() == whole.without(300).read() == before[300:]


def test_truncation_invalidates_only_the_slices_that_it_cuts() -> None:
    on_disk = of_three_segments("delete")
    early, cut, later = stored(on_disk, 0, 2000), stored(on_disk, 5, 3000), stored(on_disk, 50)
    before = early.read(), later.read()
    on_disk.log.truncate_to(10)
    for _ in range(60):
        on_disk.append(batch(bytes(170)))
    assert (early.read(), later.read()) == before
    for slice_ in (cut, cut.without(300)):
        with pytest.raises(StorageError):
            slice_.read()
        with pytest.raises(StorageError):
            slice_.descriptor()


def test_removed_files_stay_open_within_the_limit_and_until_their_slices_are_sent(tmp_path: Path) -> None:
    config = LogConfig(segment_bytes=6000, index_interval_bytes=500)
    logs = LogManager(OsFilesystem(), str(tmp_path), config_of=lambda topic: config, open_files_max=4)
    log = logs.get_or_create("t", b"t" * 16, 0)
    for _ in range(60):
        log.appender.append_as_leader(batch(bytes(170)), leader_epoch=0, now_ms=NOW_MS)
        log.write_out()
    offsets = [0, 1, log.segments[1].base_offset, log.segments[2].base_offset]
    first, same_file, second, third = (
        log.read(offset, max_bytes=5000, max_offset=60, stored_bytes_min=STORED_BYTES_MIN).stored for offset in offsets
    )
    before = [first.read(), same_file.read(), second.read()]
    logs.delete(log)
    assert [first.read(), same_file.read(), second.read()] == before
    with pytest.raises(StorageError, match="could not be kept open"):
        third.read()
    descriptor = first.descriptor()
    del first
    assert same_file.descriptor() == descriptor
    del same_file
    with pytest.raises(OSError, match="Bad file descriptor"):
        os.fstat(descriptor)
    logs.close()


def test_stored_slice_reports_corruption_when_the_file_is_too_short() -> None:
    on_disk = filled()
    slice_ = stored(on_disk)
    del on_disk.disk.content(on_disk.log.active.log_path)[len(slice_) // 2 :]
    with pytest.raises(CorruptionError):
        slice_.read()


def test_stored_slice_ends_before_a_damage_and_the_next_read_reports_it() -> None:
    on_disk = filled()
    batch_bytes = on_disk.log.size_bytes // 60
    on_disk.disk.damage(on_disk.log.active.log_path, 10 * batch_bytes + 100, b"changed")
    assert len(stored(on_disk)) == 10 * batch_bytes
    with pytest.raises(KafkaError) as refused:
        read(on_disk, 10)
    assert refused.value.code is ErrorCode.CORRUPT_MESSAGE
