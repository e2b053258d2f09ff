"""Partitions with more producers than are kept as objects, and nodes with more than they keep at all."""

import errno
import random

import pytest
from support.exhaustive import mostly_exhaustive
from support.log import batch
from support.log.batches import NOW_MS, keyed_batch
from support.log.logs import DIRECTORY, TOPIC, LogOnDisk

from millstream.broker.log import Disk, LogConfig, Truncation
from millstream.broker.log.checkpoint.log_checkpoint import prepare_checkpoint
from millstream.broker.log.producers.idle_producers import ProducerLimit
from millstream.broker.log.producers.producer_entry import ProducerEntry
from millstream.broker.log.producers.producer_state import ACTIVE_MAX, ENCODED_AT_ONCE, ProducerStates
from millstream.protocol.errors import KafkaError

MANY = ACTIVE_MAX + 1000


def produced(producer_id, sequence=0, *, transactional=False, count=1):
    return batch(
        *[b"v"] * count,
        producer_id=producer_id,
        producer_epoch=0,
        base_sequence=sequence,
        transactional=transactional,
    )


def write_many(on_disk, producer_ids, sequence=0):
    for producer_id in producer_ids:
        on_disk.log.appender.append_as_leader(produced(producer_id, sequence), leader_epoch=1, now_ms=NOW_MS)
    on_disk.write_out()


@pytest.mark.parametrize("way", mostly_exhaustive(["running", "clean", "kill", "power loss"]))
def test_late_retry_is_a_duplicate_after_many_other_producers(way):
    on_disk = LogOnDisk()
    first = on_disk.append(produced(5))
    write_many(on_disk, range(1000, 1000 + MANY))
    on_disk.logs.checkpoint(0)
    write_many(on_disk, range(1000, 1010), 1)
    if way == "clean":
        on_disk.restart()
    elif way != "running":
        on_disk.kill(power_loss=way == "power loss")
    retry = on_disk.append(produced(5))
    assert (retry.is_duplicate, retry.base_offset) == (True, first.base_offset)
    assert on_disk.append(produced(1005, 1)).is_duplicate
    assert not on_disk.append(produced(5, 1)).is_duplicate


def test_open_transaction_stays_known_among_many_producers():
    on_disk = LogOnDisk()
    on_disk.append(produced(5, transactional=True))
    write_many(on_disk, range(1000, 1000 + MANY))
    on_disk.logs.checkpoint(0)
    assert on_disk.log.producer_states.first_ongoing_offset == 0
    on_disk.kill()
    assert on_disk.log.producer_states.first_ongoing_offset == 0


def test_truncation_restores_the_state_when_a_large_snapshot_is_being_written():
    """The snapshot describes records that the truncation removes, so a later start must not use it."""
    for moment in ("before", "after"):
        on_disk = LogOnDisk()
        write_many(on_disk, range(1000, 2000))
        checkpoint = on_disk.logs.begin_checkpoint(0)
        if moment == "after":
            checkpoint.run()
        on_disk.log.truncate_to(500)
        if moment == "before":
            checkpoint.run()
        write_many(on_disk, range(3000, 3600))
        on_disk.restart()
        assert on_disk.append(produced(1499)).is_duplicate
        assert not on_disk.append(produced(1500)).is_duplicate
        assert on_disk.append(produced(3599)).is_duplicate


def test_snapshot_is_written_again_after_a_failed_checkpoint():
    on_disk = LogOnDisk()
    write_many(on_disk, range(1000, 2000))
    on_disk.disk.fail("rename", 5, path_part="producers")
    with pytest.raises(Exception, match="rename"):
        on_disk.logs.checkpoint(0)
    on_disk.logs.checkpoint(0)
    assert snapshots(on_disk) == [f"{1000:020d}.snapshot"]


def snapshots(on_disk):
    return [name for name in on_disk.disk.list(f"{DIRECTORY}/{TOPIC}-0") if name.endswith(".snapshot")]


def test_large_snapshot_is_written_when_the_log_has_grown_by_as_many_records():
    on_disk = LogOnDisk(LogConfig(segment_bytes=20_000))
    write_many(on_disk, range(1000, 2000))
    on_disk.logs.checkpoint(0)
    before = snapshots(on_disk)
    for _ in range(10):
        on_disk.append(produced(1000, count=20, sequence=on_disk.log.producer_states.find(1000).next_sequence))
        on_disk.logs.checkpoint(0)
    assert snapshots(on_disk) == before
    on_disk.append(produced(1000, count=900, sequence=201))
    on_disk.logs.checkpoint(0)
    assert snapshots(on_disk)[-1] == f"{2100:020d}.snapshot"


def test_large_snapshot_includes_a_batch_of_the_fast_path():
    on_disk = LogOnDisk()
    write_many(on_disk, range(1000, 1001 + ENCODED_AT_ONCE))
    on_disk.logs.checkpoint(0)
    on_disk.log.producer_states.find(1000)  # as a retry does, this makes the producer active again
    data = produced(1000, 1, count=2 * ENCODED_AT_ONCE)
    assert on_disk.log.appender.pending.append_plain(data, 0, len(data), 1, NOW_MS) > 0
    on_disk.write_out()

    on_disk.logs.checkpoint(0)

    assert snapshots(on_disk)[-1] == f"{on_disk.log.log_end_offset:020d}.snapshot"


def test_large_snapshot_is_prepared_in_small_steps(monkeypatch):
    encoded = []
    real = ProducerStates.set_aside
    monkeypatch.setattr(ProducerStates, "set_aside", lambda states: encoded.append(len(states.entries)) or real(states))
    on_disk = LogOnDisk()
    write_many(on_disk, range(1000, 1000 + ACTIVE_MAX))
    steps = list(prepare_checkpoint(on_disk.log))
    assert len(steps) == len(encoded) == ACTIVE_MAX // ENCODED_AT_ONCE
    assert not on_disk.log.producer_states.entries


def test_partition_with_the_most_idle_producers_forgets_the_oldest(caplog):
    limit = ProducerLimit(1000)
    small, large = ProducerStates(), ProducerStates()
    for states in (small, large):
        states.idle.share(limit)
    for first, states, count in [(0, small, 100), (1000, large, 2000)]:
        for producer_id in range(first, first + count):
            entry = ProducerEntry(0)
            entry.add(0, 0, producer_id, NOW_MS)
            states.entries[producer_id] = entry
        while states.set_aside():
            pass
    assert (len(small), len(large)) == (100, 900)
    assert large.find(2099) is None
    assert large.find(2100) is not None
    limit.report()
    limit.report()
    assert [record.getMessage()[:28] for record in caplog.records] == ["forgot 1100 idle producers b"]


def test_truncation_loads_many_producers_before_the_event_loop_needs_them():
    """It took the event loop 120 ms for 100,000 producers."""
    on_disk = LogOnDisk()
    write_many(on_disk, range(1000, 1000 + MANY))
    on_disk.logs.close()
    on_disk.start()
    end_offset = on_disk.log.log_end_offset
    write_many(on_disk, range(1000, 1010), 1)
    truncation = Truncation(on_disk.log, end_offset)
    truncation.prepare(Disk(on_disk.disk, 1))  # on a worker thread

    on_disk.disk.fail("open", errno.EIO, path_part=".snapshot", times=-1)
    truncation.make()

    assert on_disk.append(produced(1005)).is_duplicate
    assert not on_disk.append(produced(1005, 1)).is_duplicate


def test_small_limits_give_the_same_answers_as_none(monkeypatch):
    """Producers that move to `idle` and back behave as if they had stayed."""
    rng = random.Random(3)
    usual = LogOnDisk()
    work = [(rng.randrange(40), rng.random()) for _ in range(3000)]
    answers = [answer(usual, *item) for item in work]
    monkeypatch.setattr("millstream.broker.log.producers.producer_state.ACTIVE_MAX", 8)
    monkeypatch.setattr("millstream.broker.log.producers.producer_state.ENCODED_AT_ONCE", 4)
    monkeypatch.setattr("millstream.broker.log.producers.producer_snapshots.ENCODED_AT_ONCE", 4)
    limited = LogOnDisk()
    for number, item in enumerate(work):
        assert answer(limited, *item) == answers[number]
        if number % 97 == 0:
            limited.logs.checkpoint(0)
        if number % 401 == 0:
            limited.kill(power_loss=True)
    assert len(limited.log.producer_states.entries) <= 8


def answer(on_disk, producer_id, choice):
    """Write the next batch, the last one again, or one after a gap."""
    entry = on_disk.log.producer_states.find(producer_id)
    sequence = 0 if entry is None else entry.next_sequence
    if choice < 0.2:
        sequence = max(0, sequence - 1)
    elif choice < 0.3:
        sequence += 1
    try:
        result = on_disk.append(produced(producer_id, sequence))
    except KafkaError as error:
        return error.code
    return result.base_offset, result.is_duplicate


@pytest.mark.parametrize("end", ["deleted", "truncated", "restarted"])
def test_idle_producers_stop_counting_towards_the_limit_when_their_log_drops_them(end):
    on_disk = LogOnDisk()
    on_disk.logs.producer_limit = limit = ProducerLimit(10)
    kept, dropped = (on_disk.logs.get_or_create("other", bytes(16), index) for index in range(2))

    def add_idle_producers(log):
        on_disk.log = log
        write_many(on_disk, range(10))
        assert log.producer_states.set_aside()

    add_idle_producers(dropped)
    still_referenced = dropped.producer_states
    if end == "deleted":
        on_disk.logs.delete(dropped)
    elif end == "truncated":
        dropped.truncate_to(0)
    else:
        dropped.truncate_fully_and_start_at(50)
    add_idle_producers(kept)

    assert (limit.forgotten, len(kept.producer_states), len(still_referenced)) == (0, 10, 10)


def snapshot_offsets(on_disk):
    return [int(name[:20]) for name in on_disk.disk.list(on_disk.log.directory) if name.endswith(".snapshot")]


def test_snapshots_of_segment_starts_and_the_two_newest_are_kept():
    on_disk = LogOnDisk()
    for sequence in range(33):
        on_disk.append(produced(5, sequence))
        on_disk.log.roll() if sequence % 3 == 2 and sequence < 28 else on_disk.logs.checkpoint(0)

    assert snapshot_offsets(on_disk) == [*range(3, 28, 3), 32, 33]


def test_snapshots_of_old_segments_are_removed_when_a_compaction_has_merged_them():
    on_disk = LogOnDisk(LogConfig(cleanup_policy=("compact",)))
    for sequence in range(21):
        on_disk.append(keyed_batch([(b"key", b"v")], producer_id=5, producer_epoch=0, base_sequence=sequence))
        on_disk.log.roll()
        if sequence == 19:
            assert on_disk.compact(NOW_MS)

    assert snapshot_offsets(on_disk) == [20, 21]
