"""Rows for the segments and producers of a log, on a simulated disk."""

from __future__ import annotations

from functools import partial

from support.log.batches import NOW_MS, batch
from support.log.logs import TOPIC, TOPIC_ID, LogOnDisk
from support.tiering.tiered_node import tiered_node

from growth.rows import PROPORTIONAL, SAME, Row
from millstream.broker.event_loop.slices import finish
from millstream.broker.log import LogConfig, LogManager, apply_retention
from millstream.broker.metadata import RemoteLogRecord

DAY_MS = 24 * 3_600_000


def write(stored, producer_id=0, sequence=0):
    stored.append(batch(b"value", producer_id=producer_id, producer_epoch=0, base_sequence=sequence))


def segments(count, config=None):
    """A log with one record of an idempotent producer in each segment. The active segment is empty."""
    stored = LogOnDisk(config)
    for sequence in range(count):
        write(stored, sequence=sequence)
        stored.log.roll()
    return checkpointed(stored)


def producers(count):
    stored = LogOnDisk()
    for number in range(count):
        write(stored, producer_id=number + 1)
    return checkpointed(stored)


def checkpointed(stored):
    stored.logs.checkpoint(0)
    stored.entries.clear()
    return stored


def write_next(stored):
    """A new producer writes a record."""
    write(stored, producer_id=1_000_000 + stored.log.log_end_offset)


def first_write(filled, size, meter):
    stored = filled(size)
    with meter.counting(stored.disk):
        write_next(stored)
    assert stored.log.log_end_offset == size + 1


def first_write_after_restart(filled, size, meter):
    stored = filled(size)
    stored.restart()
    with meter.counting(stored.disk):
        write_next(stored)
    assert stored.log.log_end_offset == size + 1


def roll(filled, size, meter):
    stored = filled(size)
    write_next(stored)
    with meter.counting(stored.disk):
        stored.log.roll()
    assert stored.log.active.base_offset == size + 1


def checkpoint(filled, size, meter):
    stored = filled(size)
    write_next(stored)
    with meter.counting(stored.disk):
        stored.logs.checkpoint(0)
    assert stored.log.recovery_point == size + 1


def truncate_one(size, meter):
    stored = segments(size)
    with meter.counting(stored.disk):
        stored.log.truncate_to(size - 1)
        write_next(stored)
    assert stored.log.log_end_offset == size


def retention_of_none(size, meter):
    stored = segments(size)
    with meter.counting(stored.disk):
        assert apply_retention(stored.log, NOW_MS, size) == 0


def retention_of_one(size, meter):
    stored = segments(size)
    stored.log.advance_log_start(1)
    with meter.counting(stored.disk):
        assert apply_retention(stored.log, NOW_MS, size) == 1
        stored.logs.checkpoint(0)


def retention_of_all(size, meter):
    stored = segments(size, LogConfig(retention_ms=DAY_MS))
    with meter.counting(stored.disk):
        assert apply_retention(stored.log, NOW_MS + 2 * DAY_MS, size) == size
        stored.logs.checkpoint(0)


def expire_producers(size, meter):
    stored = producers(size)
    with meter.counting(stored.disk):
        for day in range(2, 5):
            finish(stored.logs.expire_producers(NOW_MS + day * DAY_MS, DAY_MS, day * DAY_MS))
    assert not stored.log.producer_states


def clean_start(filled, size, meter):
    stored = filled(size)
    with meter.counting(stored.disk):
        stored.restart()
    assert stored.log.log_end_offset == size


def start_after_kill(has_rolls, size, meter):
    """No checkpoint has seen the records."""
    stored = LogOnDisk()
    for number in range(size):
        write(stored, *((0, number) if has_rolls else (number, 0)))
        if has_rolls:
            stored.log.roll()
    stored.disk = stored.disk.kill()
    with meter.counting(stored.disk):
        stored.start()
    assert stored.log.log_end_offset == size


def first_write_at_the_limit(partitions, meter):
    """The node has as many idle producers as it may keep, so each further one displaces another."""
    stored = LogOnDisk()
    for index in range(1, partitions + 1):
        stored.log = stored.logs.get_or_create(TOPIC, TOPIC_ID, index)
        write(stored)
    stored.logs.close()
    logs = LogManager(stored.disk, stored.logs.data_directory, producers_max=partitions - 1)
    logs.load_all()
    logs.replay([])
    for index in range(1, partitions):
        assert logs.find(TOPIC_ID, index).producer_states
    stored.log = logs.find(TOPIC_ID, partitions)
    with meter.counting(stored.disk):
        write_next(stored)
    assert logs.producer_limit.forgotten == 1


def check_deleted_topics(size, meter):
    with tiered_node() as tiered:
        run, tiering = tiered.node.metadata.run, tiered.tiering
        run(tiered._propose([RemoteLogRecord(b"%016d" % number, 0, 0, 1) for number in range(size)]))
        with meter.counting():
            run(tiering._deleted_topics.remove())
        assert len(tiering._deleted_topics._empty_checks) == size


ROWS = [
    Row("check the object store", "deleted topics", PROPORTIONAL, check_deleted_topics, size=20),
    Row("first write", "producers", SAME, partial(first_write, producers), size=50, essential=True),
    Row("first write", "segments", SAME, partial(first_write, segments), size=20),
    Row("first write after a restart", "segments", SAME, partial(first_write_after_restart, segments), size=20),
    Row(
        "first write after a restart", "producers", PROPORTIONAL, partial(first_write_after_restart, producers), size=20
    ),
    Row("first write at the limit of producers", "partitions", SAME, first_write_at_the_limit, size=20, essential=True),
    Row("roll", "segments", SAME, partial(roll, segments), size=20, essential=True),
    Row("roll", "producers", PROPORTIONAL, partial(roll, producers), size=20),
    Row("checkpoint", "segments", SAME, partial(checkpoint, segments), size=20),
    Row("checkpoint", "producers", PROPORTIONAL, partial(checkpoint, producers), size=100),
    Row("truncate one", "segments", SAME, truncate_one, size=20),
    Row("retention of none", "segments", SAME, retention_of_none, size=20),
    Row("retention of one", "segments", SAME, retention_of_one, size=20),
    Row("retention of all", "segments", PROPORTIONAL, retention_of_all, size=20),
    Row("retention", "producers", PROPORTIONAL, expire_producers, size=50),
    Row("clean start", "segments", PROPORTIONAL, partial(clean_start, segments), size=20),
    Row("clean start", "producers", PROPORTIONAL, partial(clean_start, producers), size=50),
    Row("start after a kill", "segments", PROPORTIONAL, partial(start_after_kill, True), size=20),
    Row("start after a kill", "producers", PROPORTIONAL, partial(start_after_kill, False), size=50),
]
