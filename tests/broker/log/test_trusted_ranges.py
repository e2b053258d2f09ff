"""No batch is served from a file later than two seconds after its check, however it was written or read before."""

from __future__ import annotations

import pytest
from support.log import batch
from support.log.batches import NOW_MS, keyed_batch
from support.log.logs import LogOnDisk

from millstream.broker.log import NEVER_STORED, LogConfig
from millstream.broker.log.segments.trusted_ranges import TRUSTED_S
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.wal import CorruptionError

COUNT = 6
SIZES = [10, 40_000, 200_000]
# Positions in a batch: the base offset, the length, the checksum and a value.
FIELDS = [7, 11, 20, 70]


class Log(LogOnDisk):
    def __init__(self, size=10):
        super().__init__()
        self.now_s = 0.0
        self.log.disk.volume.now_s = lambda: self.now_s
        for number in range(COUNT):
            self.append(batch(bytes(size), timestamp=NOW_MS + number))

    def read(self, offset=0, max_bytes=2_000_000, stored_bytes_min=NEVER_STORED):
        return self.log.read(offset, max_bytes=max_bytes, max_offset=100, stored_bytes_min=stored_bytes_min)

    def flip(self, offset, at=70):
        self.disk.content(self.log.active.log_path)[self.log.active.find_batch(offset)[0] + at] ^= 1


@pytest.mark.parametrize("stored_bytes_min", [1, NEVER_STORED])
@pytest.mark.parametrize("size", SIZES)
@pytest.mark.parametrize("before", ["nothing", "read", "search"])
def test_changed_batch_is_not_read_when_its_check_has_expired(before, size, stored_bytes_min) -> None:
    log = Log(size)
    if before == "read":
        log.read()
    elif before == "search":
        log.log.offset_for_timestamp(NOW_MS + 3, max_offset=COUNT)
    log.flip(3)
    log.now_s += 0 if before == "nothing" else TRUSTED_S

    assert log.read(0, stored_bytes_min=stored_bytes_min).end_offset == 3
    with pytest.raises(KafkaError) as refused:
        log.read(3, stored_bytes_min=stored_bytes_min)
    assert refused.value.code is ErrorCode.CORRUPT_MESSAGE
    assert log.read(4, stored_bytes_min=stored_bytes_min).end_offset == COUNT


def test_steady_reads_do_not_prolong_the_trust() -> None:
    log = Log()
    for _ in range(4):
        assert log.read().end_offset == COUNT
        log.now_s += TRUSTED_S / 4
    log.flip(3)
    assert log.read().end_offset == 3


def test_reads_in_any_order_and_later_appends_need_no_further_check() -> None:
    log = Log()
    for offset in (4, 0, 2, 1, 5, 3):
        log.read(offset, max_bytes=1)
    log.append(batch(b"new"))
    assert log.log.active.trusted().end_from(0)[0] >= log.log.size_bytes


def test_read_checks_what_follows_the_trusted_batches() -> None:
    log = Log()
    log.read(0, max_bytes=1)
    log.flip(3)
    assert log.read().end_offset == 3


def test_read_has_the_new_offsets_when_trusted_batches_were_truncated() -> None:
    log = Log()
    size_bytes = len(log.read(max_bytes=1).records)
    log.log.truncate_to(0)
    log.append(batch(b"a", b"b"))
    log.append(batch(b"c"))
    assert log.read(max_bytes=size_bytes + 10).end_offset == 2


@pytest.mark.parametrize("at", FIELDS)
@pytest.mark.parametrize("offset", [0, 3])
@pytest.mark.parametrize("size", SIZES)
def test_slow_reader_gets_no_batch_that_has_changed_since_its_fetch(size, offset, at) -> None:
    log = Log(size)
    rest = log.read(stored_bytes_min=1).stored.without(5)
    log.flip(offset, at)
    log.now_s += TRUSTED_S
    for send in (rest.read, rest.descriptor):
        with pytest.raises(CorruptionError):
            send()


@pytest.mark.parametrize("size", SIZES)
def test_slow_reader_gets_intact_batches_of_several_epochs_when_the_log_was_deleted(size) -> None:
    log = Log(size)
    for epoch in (2, 2, 5):
        log.append(batch(b"later"), leader_epoch=epoch)
    stored, expected = log.read(stored_bytes_min=1).stored, bytes(log.read().records)
    log.logs.delete(log.log)
    log.now_s += TRUSTED_S
    assert stored.without(5).read() == expected[5:]


def test_slow_reader_gets_intact_batches_when_compaction_has_left_a_gap_after_them() -> None:
    on_disk = LogOnDisk(LogConfig(cleanup_policy=("compact",), min_cleanable_dirty_ratio=0.0, index_interval_bytes=500))
    log, now_s = on_disk.log, 0.0
    log.disk.volume.now_s = lambda: now_s
    for number in range(60):
        on_disk.append(keyed_batch([(b"%d" % number if number % 2 else b"replaced", bytes(200))]))
    on_disk.cleaner.roll(log, NOW_MS)
    assert on_disk.compact(NOW_MS)
    expected = bytes(log.read(1, max_bytes=100_000, max_offset=60).records)
    slices = [log.read(1, max_bytes=size, max_offset=60, stored_bytes_min=1).stored for size in range(1000, 3000, 100)]

    now_s += TRUSTED_S

    assert [each.read() for each in slices] == [expected[: len(each)] for each in slices]


def test_search_for_the_newest_record_does_not_use_a_changed_batch() -> None:
    log = Log()
    log.flip(COUNT - 1)
    with pytest.raises(CorruptionError):
        log.log.offset_of_max_timestamp(max_offset=COUNT)
