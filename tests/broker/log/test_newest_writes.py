"""The newest writes of a log, which are kept in memory for its readers."""

from __future__ import annotations

import random

import pytest
from support.log.batches import NOW_MS, batch, keyed_batch
from support.log.logs import LogOnDisk

from millstream.broker.log import LogConfig
from millstream.broker.log.segments.newest_writes import BEHIND_BYTES_MAX, OVERHEAD_BYTES, WriteMemory

NO_LIMIT = 1 << 30


def from_segments(log, offset, end_offset) -> bytes:
    found = b""
    while (read := log.read(offset, max_bytes=NO_LIMIT, max_offset=end_offset)).records:
        found, offset = found + read.records, read.end_offset
    return found


def log_with_reader() -> LogOnDisk:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"first"))
    from_segments(on_disk.log, 0, 1)
    return on_disk


def kept_offsets(log) -> list[int]:
    return [offset for offset in range(log.log_end_offset) if log.read_newest(offset, offset + 1, NO_LIMIT)]


@pytest.mark.parametrize("seed", range(4))
def test_memory_and_segments_give_the_same_batches(seed: int) -> None:
    rng, on_disk, hits = random.Random(seed), LogOnDisk(LogConfig(cleanup_policy=("compact",))), 0
    log = on_disk.log
    log.segments.newest_writes.share(WriteMemory(30_000))
    for _ in range(300):
        near_end = max(log.log_start_offset, log.log_end_offset - rng.randrange(6))
        match rng.randrange(25):
            case 0:
                log.truncate_to(near_end)
            case 1:
                log.advance_log_start(near_end)
            case 2 if log.active.size_bytes:
                log.roll()
                on_disk.recompact(NOW_MS)
            case 3:
                log.truncate_fully_and_start_at(near_end)
            case _:
                for _ in range(rng.choice([1, 1, 2])):
                    pairs = [(b"%d" % rng.randrange(3), rng.randbytes(rng.choice([1, 9000])))] * rng.choice([1, 1, 2])
                    log.appender.append_as_leader(keyed_batch(pairs), leader_epoch=1, now_ms=NOW_MS)
                on_disk.write_out()
        for offset in range(log.log_end_offset - 6, log.log_end_offset):
            end_offset, max_bytes = rng.randint(offset, log.log_end_offset), rng.choice([200, NO_LIMIT])
            if (newest := log.read_newest(offset, end_offset, max_bytes)) is not None:
                hits += 1
                assert len(newest) <= max_bytes
                assert newest == from_segments(log, offset, end_offset)
        from_segments(log, max(log.log_start_offset, log.log_end_offset - 1), log.log_end_offset)
    assert hits > 50


def test_log_without_a_reader_keeps_nothing() -> None:
    on_disk = LogOnDisk()
    on_disk.append(batch(b"unread"))
    assert kept_offsets(on_disk.log) == []


def test_log_keeps_nothing_when_its_reader_has_left() -> None:
    on_disk = log_with_reader()
    for _ in range(3):
        on_disk.append(batch(bytes(BEHIND_BYTES_MAX // 2)))
    assert kept_offsets(on_disk.log) == []


def test_oldest_writes_of_all_logs_are_dropped_when_the_memory_is_full() -> None:
    data, logs = batch(b"x"), [log_with_reader(), log_with_reader()]
    memory = WriteMemory(4 * (len(data) + OVERHEAD_BYTES))
    for on_disk in logs:
        on_disk.log.segments.newest_writes.share(memory)
        for _ in range(3):
            on_disk.append(data)
    assert [kept_offsets(on_disk.log) for on_disk in logs] == [[3], [1, 2, 3]]
