"""Commits of a real journal that the thread without the GIL writes."""

import asyncio
import errno
import os
import random
import resource
import signal
import sys
import threading
from contextlib import asynccontextmanager

import pytest
from support.waiting import wait_until

from millstream.broker.durability import Committer
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.platform.disk_estimate import REQUEST_BYTES
from millstream.broker.platform.native_writer import NativeWriter
from millstream.protocol import IS_COMPILED
from millstream.wal import Journal, JournalLimits, OsFilesystem, StorageError

pytestmark = pytest.mark.skipif(sys.platform != "linux" or not IS_COMPILED, reason="needs Linux and a compiler")

SEED = b"a secret seed"
LIMITS = JournalLimits(commit_bytes_max=1 << 20, commit_entries_max=9, segment_bytes=1 << 20, spare_segments_max=1)


def open_journal(directory):
    journal = Journal.open(OsFilesystem(), str(directory), LIMITS)
    journal.use_salts(SEED)
    journal.commit()
    return journal


def stored(directory):
    journal = open_journal(directory)
    payloads = [bytes(entry.payload) for entry in journal.replay()]
    journal.close()
    return payloads


@asynccontextmanager
async def committing(directory, on_failure=print):
    loop, journal = asyncio.get_running_loop(), open_journal(directory)
    committer = Committer(journal, loop=loop, end_of_iteration=EndOfIteration(loop), on_failure=on_failure)
    committer.start()
    try:
        if committer._threads._native is None or not journal._active._file._durably_flag:
            pytest.skip("needs pwritev2, and a file system that honours RWF_DSYNC")
        yield committer
    finally:
        committer.stop()
        journal.close()


def begin(committer, payload, on_durable=int):
    """Returns whether the thread without the GIL got the commit."""
    committer.append_durably(1, payload, on_durable)
    return committer._threads._delegated is not None


@pytest.mark.parametrize("seed", range(3))
def test_files_equal_those_that_python_writes(tmp_path, seed):
    rng = random.Random(seed)
    sizes = rng.choices([9, 500, 3000, 9000, 2 * REQUEST_BYTES], [5, 9, 5, 3, 1], k=120)
    payloads = [rng.randbytes(rng.randrange(size)) for size in sizes]

    def prepare(journal):
        while journal.wants_spare:
            journal.prepare()

    async def scenario():
        kinds = set()
        async with committing(tmp_path / "native") as committer:
            committer.journal.note_free_space(0)  # no padding for overlapping syncs, however slow this disk is
            for payload in payloads:
                kinds.add(begin(committer, payload))
                await committer.catch_up()
                prepare(committer.journal)
        return kinds

    assert asyncio.run(scenario()) == {False, True}
    journal = open_journal(tmp_path / "python")
    for payload in payloads:
        journal.enqueue(1, [payload])
        journal.commit()
        prepare(journal)
    journal.close()

    native, python = ({path.name: path.read_bytes() for path in each.iterdir()} for each in sorted(tmp_path.iterdir()))
    assert native == python
    assert stored(tmp_path / "native") == payloads


def test_failed_write_is_neither_acknowledged_nor_repeated(tmp_path):
    failures, acknowledged = [], []

    async def scenario():
        async with committing(tmp_path, failures.append) as committer:
            descriptor = committer.journal._active._file.descriptor()
            writable, read_only = os.dup(descriptor), os.open(committer.journal._active.path, os.O_RDONLY)
            os.dup2(read_only, descriptor)
            assert begin(committer, b"first", lambda: acknowledged.append(1))
            wait_until(lambda: committer.activity().ended_count == 1)
            os.dup2(writable, descriptor)
            os.close(writable)
            os.close(read_only)
            begin(committer, b"second", lambda: acknowledged.append(2))
            with pytest.raises(StorageError, match=os.strerror(errno.EBADF)):
                await committer.catch_up()

    asyncio.run(scenario())
    assert (len(failures), acknowledged, stored(tmp_path)) == (1, [], [])


def test_short_write_is_completed_before_it_is_acknowledged(tmp_path):
    payload, limits = random.Random(0).randbytes(100_000), resource.getrlimit(resource.RLIMIT_FSIZE)

    async def scenario():
        async with committing(tmp_path) as committer:
            resource.setrlimit(resource.RLIMIT_FSIZE, (50_000, limits[1]))
            try:
                assert begin(committer, payload)
                wait_until(lambda: committer.activity().ended_count == 1)
            finally:
                resource.setrlimit(resource.RLIMIT_FSIZE, limits)
            assert OsFilesystem().size(committer.journal._active.path) == 50_000
            await committer.catch_up()

    asyncio.run(scenario())
    assert stored(tmp_path) == [payload]


def test_disk_does_not_seem_to_hang_when_only_the_event_loop_is_blocked(tmp_path):
    async def scenario():
        async with committing(tmp_path) as committer:
            assert begin(committer, b"first")
            wait_until(lambda: committer.activity().ended_count == 1)
            assert (committer.activity().waiting_ms, committer.journal.durable_sequence) == (0, 0)
            await committer.catch_up()
            assert committer.activity().ended_count == 1

    asyncio.run(scenario())


def test_write_that_hangs_counts_as_waiting_for_the_disk(tmp_path):
    """A pipe without a reader blocks like a disk. Its position must be -1."""

    async def scenario():
        reading, writing = os.pipe()
        ended = asyncio.get_running_loop().create_future()
        async with committing(tmp_path):
            writer = NativeWriter.start(asyncio.get_running_loop(), lambda *result: ended.set_result(result))
            writer.begin(writing, bytes(left := 4 << 20), -1, 0)
            left -= len(os.read(reading, 1))
            assert writer.is_writing
            while left:
                left -= len(os.read(reading, left))
            assert (await ended)[:2] == (None, True)
            assert not writer.is_writing
            writer.stop()
        os.close(reading)
        os.close(writing)

    asyncio.run(scenario())


def test_signals_do_not_end_the_thread(tmp_path):
    async def scenario():
        asyncio.get_running_loop().add_signal_handler(signal.SIGUSR2, int)
        signal.siginterrupt(signal.SIGUSR2, True)
        async with committing(tmp_path) as committer:
            for _ in range(10):
                signal.pthread_kill(committer._threads._native._thread.ident, signal.SIGUSR2)
                assert begin(committer, b"entry")
                await committer.catch_up()

    asyncio.run(scenario())
    assert stored(tmp_path) == [b"entry"] * 10


def test_stop_commits_running_and_queued_entries_and_leaves_nothing_open(tmp_path):
    acknowledged = []

    async def scenario():
        descriptors, threads = set(os.listdir("/proc/self/fd")), set(threading.enumerate())
        async with committing(tmp_path) as committer:
            for number in range(30):
                begin(committer, b"%d" % number, lambda number=number: acknowledged.append(b"%d" % number))
            committer._end_of_iteration.add(lambda: 1 / 0)  # work of the event loop is not a part of the stop
        assert len(os.listdir("/proc/self/fd")) <= len(descriptors)
        assert set(threading.enumerate()) <= threads

    asyncio.run(scenario())
    assert stored(tmp_path) == acknowledged == [b"%d" % number for number in range(30)]
