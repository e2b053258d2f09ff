"""The journal's thread runs on the core of the event loop; threads that it starts do not."""

from __future__ import annotations

import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

import pytest

from millstream.broker.platform.core_sharing import FollowingThread, new_follower, run_on_any_core
from millstream.broker.platform.platform import WorkerThread

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="other systems do not let a thread choose its core")


def test_worker_runs_on_the_core_of_the_thread_that_wakes_it() -> None:
    found: list[set[int]] = []
    has_run = threading.Semaphore(0)

    def work() -> bool:
        found.append(os.sched_getaffinity(0))
        has_run.release()
        return True

    def wake_on(core: int) -> None:
        os.sched_setaffinity(0, {core})
        worker.wake()
        assert has_run.acquire(timeout=60)

    worker = FollowingThread("test")
    worker.start(work)
    cores = sorted(os.sched_getaffinity(0))
    for core in cores:
        waking = threading.Thread(target=wake_on, args=[core])
        waking.start()
        waking.join()
    worker.stop()
    assert found[: len(cores)] == [{core} for core in cores]


def test_thread_leaves_the_core_of_its_waker_when_it_is_woken_on_any_core() -> None:
    found: SimpleQueue[set[int]] = SimpleQueue()
    worker = FollowingThread("test")
    worker.start(lambda: found.put(os.sched_getaffinity(0)) or True)

    cores = []
    for wake in (worker.wake, worker.wake_on_any_core, worker.wake):
        wake()
        cores.append(found.get(timeout=60))
    worker.stop()

    assert [len(each) for each in cores] == [1, len(os.sched_getaffinity(0)), 1]


def test_thread_that_has_ended_is_not_moved(monkeypatch: pytest.MonkeyPatch) -> None:
    """Another thread or process may have its id by then."""
    run_on, moved = os.sched_setaffinity, list[int]()

    def wake_on(core: int) -> None:
        run_on(0, {core})
        worker.wake()

    worker = FollowingThread("test")
    worker.start(lambda: False)
    worker.stop()
    monkeypatch.setattr(os, "sched_setaffinity", lambda thread_id, cores: moved.append(thread_id))
    for core in os.sched_getaffinity(0):
        waking = threading.Thread(target=wake_on, args=[core])
        waking.start()
        waking.join()
    assert moved == []


def test_thread_started_by_a_following_thread_may_use_all_cores() -> None:
    found: list[set[int]] = []

    def work() -> bool:
        with ThreadPoolExecutor(1, initializer=run_on_any_core) as threads:
            found.append(threads.submit(os.sched_getaffinity, 0).result())
        return False

    worker = FollowingThread("test")
    worker.start(work)
    worker.stop()
    assert found == [os.sched_getaffinity(0)]


def test_platform_with_its_own_workers_keeps_them() -> None:
    class Own(WorkerThread):
        pass

    assert type(new_follower(Own, "test")) is Own
