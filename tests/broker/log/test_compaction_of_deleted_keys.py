"""A deleted key stays deleted, and a committed one stays, whatever happens around its compaction."""

from __future__ import annotations

import random
from dataclasses import replace

import pytest
from support.exhaustive import mostly_exhaustive
from support.log import keyed_batch, records_of
from support.log.batches import NOW_MS
from support.log.logs import BYTES_PER_KEY, DIRECTORY, LogOnDisk, run_blocking

from millstream.broker.log import AppendOrigin, LogConfig
from millstream.broker.log.log_config import LONG_MAX
from millstream.protocol.records import ControlType, end_transaction_marker, iterate_batches
from millstream.wal import StorageError

DELETE_RETENTION_MS = 1000
CONFIG = LogConfig(cleanup_policy=("compact",), delete_retention_ms=DELETE_RETENTION_MS, min_cleanable_dirty_ratio=0.0)


class Table(LogOnDisk):
    """A compacted log. Producer 0 has no transactions."""

    def __init__(self, config=CONFIG, *, keys_in_memory=1000):
        super().__init__(config, cleaner_memory_bytes=keys_in_memory * BYTES_PER_KEY)
        self.now_ms = NOW_MS
        self._sequences = {}

    def write(self, *pairs, producer=0):
        if not producer:
            self.append(keyed_batch(pairs))
            return
        sequence = self._sequences.get(producer, 0)
        self._sequences[producer] = sequence + len(pairs)
        self.append(
            keyed_batch(pairs, producer_id=producer, producer_epoch=0, base_sequence=sequence, transactional=True)
        )

    def end(self, producer, control_type):
        marker = end_transaction_marker(
            control_type, producer_id=producer, producer_epoch=0, coordinator_epoch=1, timestamp_ms=NOW_MS
        )
        self.append(marker, origin=AppendOrigin.COORDINATOR)

    def roll(self):
        if self.log.active.size_bytes:
            self.log.roll()

    def compact_later(self):
        """One compaction of everything, after all delete horizons."""
        self.write((b"other", b"x"))
        self.roll()
        self.now_ms += DELETE_RETENTION_MS
        return self.compact(self.now_ms)

    def begin_compaction(self):
        self.logs.checkpoint(0)
        work = self.cleaner.choose(NOW_MS, lambda log: log.log_end_offset)
        return self.cleaner.begin(work, NOW_MS, expiry_ms=NOW_MS, is_replicated=True)

    def committed(self):
        """The keys and values that a consumer with read_committed gets. It needs the marker to end an abort."""
        log, pairs, offset = self.log, [], 0
        stable_offset = log.last_stable_offset(log.log_end_offset)
        while offset < stable_offset:
            read = log.read(offset, max_bytes=400, max_offset=stable_offset)
            if not read.records:
                break
            upcoming, aborting = log.aborted_transactions(offset, read.end_offset), set()
            for position, header in iterate_batches(read.records):
                while upcoming and upcoming[0].first_offset <= header.last_offset:
                    aborting.add(upcoming.pop(0).producer_id)
                if header.is_control:
                    aborting.discard(header.producer_id)
                elif header.producer_id not in aborting:
                    records = records_of(read.records[position : position + header.size_bytes])
                    pairs += [(record.key, record.value) for record in records if record.key != b"other"]
            offset = read.end_offset
        return pairs


@pytest.mark.parametrize("abort_is_compacted_first", [False, True])
def test_key_stays_deleted_when_its_producer_has_aborted_before(abort_is_compacted_first):
    table = Table()
    table.write((b"alice", b"open"), producer=5)
    table.end(5, ControlType.COMMIT)
    table.write((b"bob", b"never"), producer=5)
    table.end(5, ControlType.ABORT)
    if abort_is_compacted_first:
        assert table.compact_later()
    table.write((b"alice", None), producer=5)
    table.end(5, ControlType.COMMIT)

    assert table.compact_later()
    assert table.committed() == [(b"alice", None)]
    assert table.compact_later()
    assert table.committed() == []


def test_tombstone_takes_the_values_with_it_that_an_earlier_compaction_has_left():
    table = Table()
    table.write((b"alice", b"open"))
    table.write((b"alice", None))
    table.logs.files.cleaned_until[table.log.topic, 0] = 2

    assert table.compact_later()
    assert table.compact_later()

    assert table.committed() == []


@pytest.mark.parametrize("is_killed", [False, True])
def test_records_that_replace_truncated_ones_are_compacted(is_killed):
    table = Table()
    for number in range(5):
        table.write((b"%d" % number, b"old"))
    assert table.compact_later()
    table.logs.checkpoint(0)
    table.log.truncate_to(1)
    table.entries.clear()
    if is_killed:
        table.kill(power_loss=True)
    for _ in range(10):
        table.write((b"1", b"new"))
    assert table.compact_later()
    assert table.committed() == [(b"0", b"old"), (b"1", b"new")]


def test_truncated_records_do_not_come_back_with_a_compaction_that_had_read_them():
    table = Table()
    for value in (b"first", b"second", b"truncated"):
        table.write((b"key", value))
    table.roll()
    compaction = table.begin_compaction()
    compaction.run()
    table.log.truncate_to(2)
    table.write((b"key", b"new"))
    table.roll()

    assert not run_blocking(table.cleaner.swap(compaction))
    assert table.committed()[-1] == (b"key", b"new")


def test_log_is_compacted_again_when_a_truncation_disturbed_the_reading():
    table = Table()
    for value in (b"first", b"second", b"truncated"):
        table.write((b"key", value))
        table.roll()
    compaction = table.begin_compaction()
    table.log.truncate_to(1)
    with pytest.raises(StorageError) as raised:
        compaction.run()
    table.cleaner.failed(table.log, raised.value, NOW_MS)

    assert table.compact_later()
    assert table.committed() == [(b"key", b"first")]


def test_value_stays_until_the_marker_of_its_successor_is_replicated():
    table = Table()
    table.write((b"key", b"old"))
    table.write((b"key", b"new"), producer=5)
    table.roll()
    table.end(5, ControlType.COMMIT)
    assert not table.compact(NOW_MS, high_watermark=2)
    assert table.compact(NOW_MS, high_watermark=3)


def test_tombstones_and_markers_stay_with_the_largest_delete_retention():
    table = Table(replace(CONFIG, delete_retention_ms=LONG_MAX))
    table.write((b"key", b"old"), producer=5)
    table.end(5, ControlType.COMMIT)
    table.write((b"key", None))
    for _ in range(3):
        assert table.compact_later()
    assert table.committed() == [(b"key", None)]


@pytest.mark.parametrize(("keys_per_batch", "ends"), [(4, [8, 16, 24, 32, 40, 48]), (24, [24, 48])])
def test_one_segment_is_compacted_in_passes_that_fit_into_the_memory(keys_per_batch, ends):
    """A batch with more keys than that is a pass of its own."""
    table = Table(keys_in_memory=10)
    for value in (b"old", b"new"):
        for first in range(0, 24, keys_per_batch):
            table.write(*[(b"%d" % key, value) for key in range(first, first + keys_per_batch)])
    table.roll()
    reached = []
    while table.compact(NOW_MS):
        reached.append(table.logs.files.cleaned_until[table.log.topic, 0])
        table.restart()
    assert reached == ends
    assert table.committed() == [(b"%d" % key, b"new") for key in range(24)]


def test_passes_continue_below_the_dirty_ratio_until_the_chosen_segments_are_clean():
    table = Table(replace(CONFIG, min_cleanable_dirty_ratio=0.9), keys_in_memory=4)
    for number in range(20):
        table.write((b"%d" % min(number, 18), b"value"))
        table.roll()
    while table.compact(NOW_MS):
        pass
    assert len(table.committed()) == 19


def test_max_compaction_lag_counts_from_the_first_record_of_a_segment():
    table = Table(replace(CONFIG, min_cleanable_dirty_ratio=1.1, max_compaction_lag_ms=5000))
    table.append(keyed_batch([(b"key", b"old")], timestamp=NOW_MS - 4000))
    table.write((b"key", b"new"))
    table.roll()
    assert not table.compact(NOW_MS + 999)
    assert table.compact(NOW_MS + 1001)


@pytest.mark.parametrize("seed", mostly_exhaustive(range(25), by_default=3))
def test_consumer_reads_the_committed_state_after_every_compaction(seed):
    rng = random.Random(seed)
    table = Table(replace(CONFIG, segment_bytes=rng.choice((500, 100_000))), keys_in_memory=rng.choice((2, 6, 100)))
    written, open_batches = [], {}

    def end(producer):
        control_type = rng.choice((ControlType.COMMIT, ControlType.ABORT))
        table.end(producer, control_type)
        for pairs in open_batches.pop(producer):
            if control_type is ControlType.ABORT:
                pairs.clear()

    def state(pairs):
        return {key: value for key, value in dict(pairs).items() if value is not None}

    for _ in range(8):
        for _ in range(15):
            producer = rng.randrange(4)
            if producer in open_batches and rng.random() < 0.5:
                end(producer)
                continue
            values = [rng.choice((None, b"%d" % rng.getrandbits(30))) for _ in range(rng.randint(1, 3))]
            written.append([(b"%d" % rng.randrange(12), value) for value in values])
            table.write(*written[-1], producer=producer)
            if producer:
                open_batches.setdefault(producer, []).append(written[-1])
            if rng.random() < 0.1:
                table.compact_later()
        for producer in list(open_batches):
            end(producer)
        if rng.random() < 0.3:
            table.kill(power_loss=rng.random() < 0.5)
        expected = state(pair for pairs in written for pair in pairs)
        for _ in range(rng.randrange(4)):
            table.compact_later()
            assert state(table.committed()) == expected
    while table.compact(table.now_ms):
        pass
    for _ in range(15):
        table.compact_later()
    assert sorted(table.committed()) == sorted(expected.items())


LAG_MS = 300
WITH_LAG = replace(CONFIG, max_compaction_lag_ms=LAG_MS)


def deleted_key(config):
    table = Table(config)
    table.write((b"alice", b"old"), (b"bob", b"stays"))
    table.write((b"alice", None))
    table.roll()
    assert table.compact(NOW_MS)
    return table


@pytest.mark.parametrize("is_restarted", [False, True])
def test_expired_tombstone_goes_without_a_further_record_when_the_lag_is_limited(is_restarted):
    table = deleted_key(WITH_LAG)
    if is_restarted:
        table.restart()
        assert table.compact(NOW_MS)
        assert not table.log.compaction_count, "it has only looked for tombstones"
    assert not table.compact(NOW_MS + DELETE_RETENTION_MS - 1)

    assert table.compact(NOW_MS + DELETE_RETENTION_MS)

    assert table.committed() == [(b"bob", b"stays")]
    assert not table.compact(NOW_MS + 100 * DELETE_RETENTION_MS)


def test_expired_tombstone_causes_no_compaction_without_a_limit_for_the_lag():
    assert not deleted_key(CONFIG).compact(NOW_MS + 100 * DELETE_RETENTION_MS)


def test_tombstone_that_waits_for_a_replica_causes_no_reads_and_goes_later():
    table, operations = deleted_key(WITH_LAG), []
    table.logs.checkpoint(0)
    table.disk.before_operation = lambda name, path: path.endswith((".log", ".cleaned")) and operations.append(name)
    assert table.compact(NOW_MS + DELETE_RETENTION_MS, is_replicated=False)
    assert not table.compact(NOW_MS + DELETE_RETENTION_MS + 1)
    assert not operations

    assert table.compact(NOW_MS + 3 * DELETE_RETENTION_MS)
    assert table.committed() == [(b"bob", b"stays")]


def test_active_segment_is_sealed_after_the_lag_but_not_more_often():
    table = Table(WITH_LAG)
    assert not table.cleaner.must_roll(table.log, NOW_MS + 2 * LAG_MS)
    table.write((b"key", b"old"))
    assert [table.cleaner.must_roll(table.log, NOW_MS + LAG_MS + ms) for ms in (0, 1)] == [False, True]

    table.cleaner.roll(table.log, NOW_MS + LAG_MS + 1)
    table.write((b"key", b"with an old timestamp"))

    assert [table.cleaner.must_roll(table.log, NOW_MS + 2 * LAG_MS + ms) for ms in (0, 1)] == [False, True]
    table.log.update_config(CONFIG)
    assert not table.cleaner.must_roll(table.log, 2 * NOW_MS)


HOUR_MS = 3_600_000


def with_future_record(config=WITH_LAG):
    """A tombstone follows a record of another key, whose timestamp is an hour ahead."""
    table = Table(config)
    table.disk.now_ms = lambda: table.now_ms
    table.write((b"alice", b"old"), (b"bob", bytes(1000)))
    table.roll()
    assert table.compact(NOW_MS + config.min_compaction_lag_ms)
    table.log.update_config(replace(config, min_cleanable_dirty_ratio=0.9))
    assert not table.cleaner.must_roll(table.log, NOW_MS)
    table.append(keyed_batch([(b"carol", b"early")], timestamp=NOW_MS + HOUR_MS))
    table.write((b"alice", None))
    return table


def test_future_timestamp_does_not_delay_the_erasure_of_another_key_while_records_arrive():
    table = with_future_record()
    assert not table.cleaner.must_roll(table.log, NOW_MS)
    table.now_ms += LAG_MS
    table.append(keyed_batch([(b"dave", b"new")], timestamp=table.now_ms))
    assert not table.cleaner.must_roll(table.log, table.now_ms)

    assert table.cleaner.must_roll(table.log, table.now_ms + 1)
    table.cleaner.roll(table.log, table.now_ms + 1)
    assert table.compact(table.now_ms + 1)

    assert (b"alice", b"old") not in table.committed()


@pytest.mark.parametrize("config", [WITH_LAG, replace(WITH_LAG, min_compaction_lag_ms=LAG_MS)])
def test_future_timestamp_in_a_closed_segment_neither_delays_nor_hastens_its_compaction(config):
    table = with_future_record(config)
    table.roll()
    assert not table.compact(NOW_MS + LAG_MS - 1)
    assert table.compact(NOW_MS + LAG_MS + 1)
    assert (b"alice", b"old") not in table.committed()


def test_restart_does_not_begin_the_wait_of_a_future_timestamp_again():
    table = with_future_record()
    table.now_ms += LAG_MS + 1
    table.append(keyed_batch([(b"dave", b"new")], timestamp=table.now_ms))
    table.restart()
    assert table.cleaner.must_roll(table.log, table.now_ms)


def disks_during_two_compactions():
    """The merged segment gets a marker whose index entry is dropped, and an entry whose records are dropped."""
    table, crashed = Table(), []
    for producer in (1, 2):
        table.write((b"key", b"aborted"), producer=producer)
        table.end(producer, ControlType.ABORT)
        table.write((b"kept %d" % producer, b"x"))
        table.roll()
        table.logs.checkpoint(0)
        table.entries.clear()
        table.disk.before_operation = lambda name, path: crashed.append(table.disk.snapshot())
        assert table.compact(NOW_MS)
        table.disk.before_operation = None
    return crashed


def values_after_start(disk):
    table = Table()
    table.disk = disk
    table.start()
    return [value for _, value in table.committed()]


def test_transaction_index_is_not_doubted_after_a_kill_at_any_step_of_a_compaction(caplog):
    for disk in disks_during_two_compactions():
        assert set(values_after_start(disk)) == {b"x"}
    assert "did not agree" not in caplog.text


def test_merged_segment_does_not_return_when_the_power_fails_during_the_renames(caplog):
    for disk in disks_during_two_compactions():
        if any(name.endswith(".log.deleted") for name in disk.list(f"{DIRECTORY}/orders-0")):
            for _ in range(8):
                assert set(values_after_start(disk.snapshot().power_loss())) == {b"x"}
    assert not caplog.text
