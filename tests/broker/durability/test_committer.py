"""Callbacks of the journal with each value of `flush`, and after a storage failure."""

from __future__ import annotations

import asyncio
import errno
import threading
from collections.abc import Callable
from contextlib import closing
from functools import partial

import pytest
from simulation import SimulatedFilesystem
from support.groups.loop import VirtualTimeLoop

from millstream.broker.durability import SEGMENT_ONLY_BYTES_MIN, Committer, IntervalCommitter, PageCache, Reference
from millstream.broker.durability.committer import GATHERED_REQUESTS_MAX, resume, resume_all
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.task_failures import RECURS_AFTER_S
from millstream.broker.health.background import task_findings
from millstream.broker.platform.platform import Platform, WorkerThread
from millstream.wal import Journal, StorageError, SyncFailed


def committer_on(disk: SimulatedFilesystem, failures: list[StorageError]) -> Committer:
    disk.make_directory("journal")
    loop = asyncio.get_running_loop()
    return Committer(
        Journal.open(disk, "journal"), loop=loop, end_of_iteration=EndOfIteration(loop), on_failure=failures.append
    )


def test_callbacks_run_in_order_and_before_catch_up_returns() -> None:
    async def scenario() -> None:
        called: list[str] = []
        committer = committer_on(SimulatedFilesystem(), [])
        committer.append(1, [b"a"], lambda: called.append("a"))
        committer.append(1, [b"b"], lambda: called.append("b"))
        committer.start()
        await committer.catch_up()
        assert called == ["a", "b"]
        await committer.catch_up()
        committer.stop()

    asyncio.run(scenario())


@pytest.mark.parametrize("request_count", [1, GATHERED_REQUESTS_MAX // 2])
def test_commit_gathers_until_the_loop_is_idle_or_many_requests_wait(request_count):
    async def scenario():
        committer = committer_on(SimulatedFilesystem(), [])
        committer.start()
        has_queued = []
        for _ in range(2):
            committer._end_of_iteration.mark_busy()
            committer.append(1, [b"x"], lambda: None)
            committer.wake(request_count)
            await asyncio.sleep(0)
            has_queued.append(committer.journal.has_queued)
        await asyncio.sleep(0)  # an iteration without requests
        has_queued.append(committer.journal.has_queued)
        committer.stop()
        return has_queued

    with closing(VirtualTimeLoop()) as loop:
        assert loop.run(scenario()) == [True, request_count == 1, False]


@pytest.mark.parametrize("fails", [True, False])
@pytest.mark.parametrize("caller", ["commit", "resume", "resume_all"])
def test_recurring_exception_of_a_callback_reaches_health_and_spares_the_other_callbacks(caller, fails):
    called = []
    callbacks = [{}.popitem if fails else dict, lambda: called.append("next")]

    async def scenario():
        for _ in range(2):
            if caller == "commit":
                committer = committer_on(SimulatedFilesystem(), [])
                committer.start()
                for callback in callbacks:
                    committer.append(1, [b"x"], callback)
                committer.stop()
            elif caller == "resume":
                for callback in callbacks:
                    resume(callback)
            else:
                resume_all(callbacks)
            await asyncio.sleep(RECURS_AFTER_S)

    with closing(VirtualTimeLoop()) as loop:
        loop.run(scenario())
        texts = [each.text for each in task_findings(1, loop)]

    assert called == ["next", "next"]
    assert len(texts) == fails
    assert all("'callbacks of the journal' of node 1 keeps failing. Cause: KeyError" in each for each in texts)


def test_no_callback_runs_when_a_write_of_the_journal_failed() -> None:
    async def scenario() -> None:
        called: list[str] = []
        failures: list[StorageError] = []
        disk = SimulatedFilesystem()
        committer = committer_on(disk, failures)
        disk.fail("write", errno.EIO)
        committer.append(1, [b"a"], lambda: called.append("a"))
        committer.start()
        with pytest.raises(StorageError):
            await committer.catch_up()
        assert called == []
        assert len(failures) == 1
        with pytest.raises(StorageError):
            await committer.catch_up()
        committer.stop()

    asyncio.run(scenario())


def test_internal_error_at_the_end_of_a_commit_is_reported_as_a_failure() -> None:
    async def scenario() -> None:
        loop, journal = asyncio.get_running_loop(), Journal.open(SimulatedFilesystem(), "journal")
        ends = EndOfIteration(loop)
        committer = Committer(journal, loop=loop, end_of_iteration=ends, on_failure=print, on_timed=lambda _: 1 / 0)
        committer.start()
        committer.append_durably(1, b"running", lambda: None)
        committer.append_durably(1, b"queued", lambda: None)
        with pytest.raises(StorageError, match="ZeroDivisionError"):
            await committer.catch_up()
        committer.stop()

    asyncio.run(scenario())


def test_flush_os_acknowledges_an_iteration_when_its_segments_are_written() -> None:
    async def scenario() -> None:
        called: list[str] = []
        durability = PageCache(loop=asyncio.get_running_loop())
        durability.append(1, [b"a"], lambda: called.append("a"))
        durability.append(1, [b"b"], lambda: called.remove("missing"))
        durability.after_all(lambda: called.append("all"))
        await asyncio.sleep(0)
        assert called == [], "the segments may not be written yet"
        durability.wake()
        assert called == ["a", "all"], "an error in one callback must not affect the others"
        durability.wake()
        assert called == ["a", "all"]

    asyncio.run(scenario())


def test_flush_os_confirms_a_durable_entry_without_a_wake() -> None:
    async def scenario() -> None:
        called = asyncio.Event()
        PageCache(loop=asyncio.get_running_loop()).append_durably(1, b"a truncation", called.set)
        assert not called.is_set(), "the callback must not run before the call returns"
        await called.wait()

    asyncio.run(scenario())


def test_flush_interval_acknowledges_an_iteration_before_its_sync() -> None:
    async def scenario() -> None:
        called: list[str] = []
        committer = committer_on(SimulatedFilesystem(), [])
        durability = IntervalCommitter(
            committer, loop=asyncio.get_running_loop(), interval_ms=600_000, interval_messages=None
        )
        committer.start()
        durability.append(1, [b"a"], lambda: called.append("a"))
        durability.after_all(lambda: called.append("all"))
        assert called == []
        durability.wake()
        assert called == ["a", "all"]
        committer.stop()

    asyncio.run(scenario())


def test_thread_is_not_woken_after_a_failure_has_ended_it() -> None:
    """The wakes are queued, and nothing would take them."""

    class CountedWorker(WorkerThread):
        def __init__(self) -> None:
            super().__init__("test")
            self.wakes, self._wake = 0, self.wake
            self.wake = self._count

        def _count(self) -> None:
            self.wakes += 1
            self._wake()

    async def scenario() -> None:
        disk, loop, worker = SimulatedFilesystem(), asyncio.get_running_loop(), CountedWorker()
        committer = Committer(
            Journal.open(disk, "journal"),
            loop=loop,
            end_of_iteration=EndOfIteration(loop),
            on_failure=lambda error: None,
            platform=Platform(new_worker=lambda name: worker),
        )
        committer.start()
        disk.fail("write", errno.EIO)
        committer.append(1, [b"a"], lambda: None)
        with pytest.raises(StorageError):
            await committer.catch_up()
        before = worker.wakes
        committer.wake()
        assert worker.wakes == before
        committer.stop()

    asyncio.run(scenario())


def test_flush_interval_waits_for_no_sync_when_the_journal_has_failed() -> None:
    """A produce request would never get its error."""

    async def scenario() -> None:
        called: list[str] = []
        disk = SimulatedFilesystem()
        committer = committer_on(disk, [])
        durability = IntervalCommitter(
            committer, loop=asyncio.get_running_loop(), interval_ms=600_000, interval_messages=None
        )
        committer.start()
        durability.append_durably(2, b"a truncation", lambda: None)
        await committer.catch_up()
        disk.fail("write", errno.EIO)
        durability.append(1, [b"a"], lambda: called.append("a"))
        durability.wake()
        with pytest.raises(StorageError):
            await committer.catch_up()
        durability.after_all(lambda: called.append("all"))
        durability.wake()
        assert called == ["all"]
        committer.stop()

    asyncio.run(scenario())


class Source:
    def __init__(self, sync: Callable[[], None]) -> None:
        self.reference = partial(Reference, 1, b"a", sync, is_optional=False)


def commit_references(committer: Committer, syncs: list[Callable[[], None]], acknowledged: list[int]) -> None:
    for number, sync in enumerate(syncs):
        committer.append(1, [bytes(SEGMENT_ONLY_BYTES_MIN)], partial(acknowledged.append, number), source=Source(sync))


def test_every_file_is_synced_when_the_system_starts_no_more_threads(monkeypatch: pytest.MonkeyPatch) -> None:
    def refuse(thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    async def scenario() -> None:
        synced, acknowledged = [], []
        committer = committer_on(SimulatedFilesystem(), [])
        committer.start()
        monkeypatch.setattr(threading.Thread, "start", refuse)
        commit_references(committer, [partial(synced.append, name) for name in "abc"], acknowledged)
        await committer.catch_up()
        committer.stop()
        assert (synced, acknowledged) == (["a", "b", "c"], [0, 1, 2])

    asyncio.run(scenario())


def test_files_of_one_commit_are_synced_at_the_same_time() -> None:
    together = threading.Barrier(3)

    def new_sync() -> Callable[[], None]:
        first_run = [together.wait]
        return lambda: first_run and first_run.pop()()

    async def scenario() -> None:
        acknowledged = []
        committer = committer_on(SimulatedFilesystem(), [])
        committer.start()
        commit_references(committer, [new_sync() for _ in range(3)], acknowledged)
        await committer.catch_up()
        committer.stop()
        assert acknowledged == [0, 1, 2]

    asyncio.run(scenario())


def test_nothing_is_acknowledged_when_the_sync_of_another_thread_fails() -> None:
    def fail() -> None:
        raise SyncFailed("the disk is broken")

    async def scenario() -> None:
        acknowledged = []
        committer = committer_on(SimulatedFilesystem(), [])
        commit_references(committer, [lambda: None, fail], acknowledged)
        committer.start()
        with pytest.raises(StorageError, match="the disk is broken"):
            await committer.catch_up()
        committer.stop()
        assert acknowledged == []

    asyncio.run(scenario())
