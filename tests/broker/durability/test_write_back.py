"""Records reach the disk in steps, on real files. A step promises nothing, but its error counts."""

import asyncio
import errno
import itertools
import os
import threading
from contextlib import closing

import pytest
from support.log import batch
from support.log.batches import NOW_MS
from support.waiting import wait_until

from millstream.broker.durability import Committer
from millstream.broker.durability.modes import IntervalCommitter
from millstream.broker.durability.write_back import WriteBack
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.log import LogManager
from millstream.broker.log.files import written_file
from millstream.broker.log.files.background_disk import BackgroundDisk
from millstream.broker.partition.record_writer import RecordWriter
from millstream.broker.platform.disk_estimate import REQUEST_BYTES, REQUEST_BYTES_MIN
from millstream.broker.platform.volume_budget import (
    SLOW_LOG_STEPS,
    Work,
)
from millstream.wal import IS_LINUX, Journal, OsFilesystem, StorageError, SyncFailed, linux

pytestmark = pytest.mark.skipif(not IS_LINUX, reason="only Linux writes parts of a file")


class Node:
    """A log with three steps and a half of records, on a disk whose steps never grow."""

    def __init__(self, directory):
        self.logs = LogManager(OsFilesystem(), str(directory), new_creation_id=itertools.count(1).__next__)
        self.logs.load_all()
        self.volume = self.logs.disk.volume
        self.volume.commit_began()
        self.log = self.logs.get_or_create("t", bytes(range(16)), 0)
        self.path = self.log.active.log_path
        for _ in range(7):
            self.append()

    def append(self):
        self.log.appender.append_as_leader(batch(bytes(REQUEST_BYTES // 2)), leader_epoch=1, now_ms=NOW_MS)
        self.log.write_out()


@pytest.fixture
def node(tmp_path):
    node = Node(tmp_path)
    with closing(node.logs.disk):
        yield node


@pytest.fixture
def ranges(monkeypatch):
    """Position and length of each call of `sync_file_range`."""
    libc, found = linux._libc(), []
    call = libc.sync_file_range
    monkeypatch.setattr(libc, "sync_file_range", lambda fd, *rest: found.append(rest[:2]) or call(fd, *rest))
    return found


def fail_steps(monkeypatch, number):
    def fail(*arguments):
        linux.ctypes.set_errno(number)
        return -1

    monkeypatch.setattr(linux._libc(), "sync_file_range", fail)


THREE_STEPS = [(count * REQUEST_BYTES, REQUEST_BYTES) for count in range(3)]


@pytest.mark.parametrize("is_closed", [False, True])
def test_steps_write_all_but_the_end_and_move_no_recovery_point(node, ranges, is_closed):
    if is_closed:
        node.log.disk.forget(node.path)
    assert list(iter(node.log.prepare_write_back(), 0)) == [REQUEST_BYTES] * 3
    assert ranges == THREE_STEPS
    assert node.log.recovery_point == 0
    assert node.volume.usage[Work.WRITE_BACK].size_bytes == 3 * REQUEST_BYTES


class Writes:
    """Appends to a new log of the node, through a committer whose event loop runs only in `commit`."""

    def __init__(self, node, loop, journal):
        self.loop, self.log = loop, node.logs.get_or_create("new", bytes(16), 0)
        self.committer = Committer(journal, loop=loop, end_of_iteration=EndOfIteration(loop), on_failure=pytest.fail)
        self.use(self.committer)
        self.committer.start()

    def use(self, durability, references=None):
        self._writer = RecordWriter(self.log, durability, references=lambda: references)

    def append(self, size_bytes):
        self.log.appender.append_as_leader(batch(bytes(size_bytes)), leader_epoch=1, now_ms=NOW_MS)
        self._writer.journal(self.log.write_out(), self.log.log_end_offset - 1, lambda: None)

    def commit(self):
        self.loop.run_until_complete(self.committer.catch_up())


@pytest.fixture
def writes(node, tmp_path):
    with closing(asyncio.new_event_loop()) as loop, closing(Journal.open(OsFilesystem(), f"{tmp_path}/j")) as journal:
        writes = Writes(node, loop, journal)
        yield writes
        writes.committer.stop()


def write_back_threads():
    """The first step of a committer starts one."""
    return {each for each in threading.enumerate() if each.name == "write-back"}


def test_log_that_grows_slowly_is_written_back_after_others_have_committed_much(node, writes, ranges):
    for committed_bytes in (0, SLOW_LOG_STEPS * REQUEST_BYTES - 1, 1):
        node.volume.commit_ended(committed_bytes, 0.001)
        writes.append(REQUEST_BYTES_MIN)
        writes.commit()
    wait_until(lambda: ranges, "a step")
    assert ranges == [(0, writes.log.size_bytes)]


def test_write_back_begins_when_the_commit_of_its_records_has_ended(writes, ranges):
    before = write_back_threads()
    writes.append(REQUEST_BYTES)
    assert write_back_threads() <= before

    writes.commit()

    wait_until(lambda: ranges, "a step")
    assert write_back_threads() - before


def test_no_write_back_begins_when_the_commit_syncs_the_segment(writes):
    before = write_back_threads()
    writes.use(writes.committer, references=writes.committer)

    writes.append(REQUEST_BYTES)
    writes.commit()

    assert write_back_threads() <= before
    assert writes.log.disk.unwritten_bytes(writes.log.active.log_path) == 0


def test_write_back_waits_for_no_commit_with_flush_interval(writes, ranges):
    writes.use(IntervalCommitter(writes.committer, loop=writes.loop, interval_ms=None, interval_messages=None))

    writes.append(REQUEST_BYTES)

    wait_until(lambda: ranges, "a step")


def test_checkpoint_takes_only_the_steps_that_are_left(node, ranges):
    node.log.prepare_write_back()()
    node.logs.checkpoint(0)
    assert ranges == THREE_STEPS
    assert node.log.recovery_point == 7
    assert node.volume.usage[Work.CHECKPOINT].size_bytes >= node.log.size_bytes - REQUEST_BYTES


def test_mirror_syncs_in_steps(node, ranges):
    node.log.begin_sync().run_in_steps(Work.MIRROR)
    assert ranges == [*THREE_STEPS, (3 * REQUEST_BYTES, node.log.size_bytes - 3 * REQUEST_BYTES)]
    assert node.log.disk.unwritten_bytes(node.path) == 0


def test_no_step_repeats_what_a_sync_has_written(node, ranges):
    node.log.prepare_sync()()
    node.append()
    assert node.log.prepare_write_back()() == 0
    assert ranges == []


def test_steps_continue_at_the_end_of_a_truncated_log(node, ranges):
    node.log.truncate_to(1)
    end = node.log.size_bytes
    node.append()
    node.append()
    node.log.prepare_write_back()()
    assert ranges == [(end, REQUEST_BYTES)]


def test_step_of_a_deleted_log_writes_nothing(node, ranges):
    step = node.log.prepare_write_back()
    node.logs.delete(node.log)
    assert step() == 0
    assert not node.volume.sync_failure


def test_error_of_a_step_keeps_the_journal_and_sends_it_all_records(node, monkeypatch):
    with monkeypatch.context() as patch, pytest.raises(SyncFailed):
        fail_steps(patch, errno.EIO)
        node.log.prepare_write_back()()
    assert node.log.synced_entry() is None
    with pytest.raises(SyncFailed):
        node.logs.checkpoint(9)
    assert node.log.recovery_point == 0


@pytest.mark.parametrize("number", [errno.ENOSYS, errno.EPERM, errno.EINVAL])
def test_checkpoint_succeeds_where_the_system_has_no_steps(node, monkeypatch, number):
    fail_steps(monkeypatch, number)
    assert node.logs.checkpoint(9) == 9


@pytest.mark.parametrize("number", [errno.EPERM, errno.EINVAL])
def test_lost_write_counts_although_its_error_looks_like_a_missing_system_call(node, monkeypatch, number):
    def lose_write(fd, position, length, flags):
        linux.ctypes.set_errno(number)
        return -1 if flags else 0

    monkeypatch.setattr(linux._libc(), "sync_file_range", lose_write)
    with pytest.raises(SyncFailed):
        node.logs.checkpoint(9)
    assert node.log.recovery_point == 0


def test_other_systems_take_no_steps(tmp_path, monkeypatch, ranges):
    monkeypatch.setattr(written_file, "IS_LINUX", False)
    node = Node(tmp_path)
    with closing(node.logs.disk):
        assert node.logs.checkpoint(9) == 9
    assert ranges == []


def test_background_work_writes_in_steps_while_it_appends(node, ranges):
    with closing(BackgroundDisk(node.log.disk, Work.COMPACTION, 1)) as disk:
        disk.append(node.path + ".cleaned", [bytes(3 * REQUEST_BYTES + 5)])
    assert ranges == THREE_STEPS


def test_background_work_takes_steps_only_for_reads_from_the_disk(node):
    usage, size_bytes = node.volume.usage[Work.CHECK], node.log.size_bytes
    with closing(BackgroundDisk(node.log.disk, Work.CHECK, 1)) as disk:
        cached = disk.pread(node.path, size_bytes, 0)
        assert usage.size_bytes == 0
        os.truncate(node.path, 2 * size_bytes)  # the new part was never in the page cache
        assert disk.pread(node.path, 3 * size_bytes, 0) == cached + bytes(size_bytes)
        assert usage.size_bytes >= 2 * size_bytes


def test_logs_take_turns_and_an_error_ends_only_the_steps_of_its_log():
    taken, may_begin, has_ended = [], threading.Event(), threading.Event()

    def step_of(name, *results):
        left = list(results)

        def step():
            assert may_begin.wait(60)
            taken.append(name)
            if not left:
                raise StorageError("the disk is broken")
            if name == "c" and len(left) == 1:
                has_ended.set()
            return left.pop(0)

        return step

    write_back = WriteBack(lambda: 1)
    write_back.add("a", step_of("a", 1, 0))
    write_back.add("b", step_of("b"))
    write_back.add("c", step_of("c", 1, 1, 0))
    write_back.add("c", step_of("again"))
    may_begin.set()
    assert has_ended.wait(60)
    write_back.stop()
    assert taken == ["a", "b", "c", "a", "c", "c"]


def test_steps_of_several_logs_run_at_once_on_a_distant_disk():
    write_back, all_run, ended = WriteBack(lambda: 3), threading.Barrier(3), []

    def step():
        ended.append(all_run.wait(60))
        return 0

    for log in "abc":
        write_back.add(log, step)
    wait_until(lambda: len(ended) == 3, "the steps have met")
    write_back.stop()
    assert sorted(ended) == [0, 1, 2]
