"""Background tasks run until they are stopped, and `stop` waits for their work on threads."""

from __future__ import annotations

import asyncio
import threading

from millstream.broker.event_loop.background import BackgroundTasks, Drainer, in_worker, shared


def test_stop_waits_for_work_on_a_thread() -> None:
    """Regression test: a checkpoint ran while the logs were being closed, and overwrote newer log start offsets with
    older ones. Records deleted with DeleteRecords came back after a clean stop."""
    begun, may_end, ended = threading.Event(), threading.Event(), threading.Event()

    def work() -> None:
        begun.set()
        may_end.wait(60)
        ended.set()

    async def scenario() -> None:
        background = BackgroundTasks()
        background.every(0, "work", lambda: in_worker(work))
        await asyncio.to_thread(begun.wait, 30)
        stopping = asyncio.ensure_future(background.stop())
        for _ in range(10):
            await asyncio.sleep(0)
        assert not stopping.done()
        may_end.set()
        await stopping
        assert ended.is_set()

    asyncio.run(scenario())


def test_background_task_runs_again_after_a_failure() -> None:
    runs = 0
    enough = asyncio.Event()

    async def fail() -> None:
        nonlocal runs
        runs += 1
        if runs == 3:
            enough.set()
        raise ZeroDivisionError("this task always fails")

    async def scenario() -> None:
        background = BackgroundTasks()
        background.every(0, "failing", fail)
        await enough.wait()
        await background.stop()

    asyncio.run(scenario())


def test_drainer_runs_one_task_and_starts_another_for_later_items() -> None:
    queue: list[int] = []
    drained: list[list[int]] = []

    async def drain() -> None:
        while queue:
            drained.append(queue[:])
            queue.clear()
            await asyncio.sleep(0)

    async def scenario() -> None:
        drainer = Drainer("drain", drain, loop=asyncio.get_running_loop())
        for number in (1, 2):
            queue.append(number)
            drainer.begin()
        await drainer.settled()
        queue.append(3)
        drainer.begin()
        await drainer.settled()
        await drainer.cancel()

    asyncio.run(scenario())
    assert drained == [[1, 2], [3]]


def test_drainer_can_begin_again_when_it_was_cancelled_before_its_first_step() -> None:
    runs: list[str] = []

    async def drain() -> None:
        runs.append("drained")

    async def scenario() -> None:
        drainer = Drainer("drain", drain, loop=asyncio.get_running_loop())
        drainer.begin()
        await drainer.cancel()
        assert not runs
        drainer.begin()
        await asyncio.wait_for(drainer.settled(), 30)

    asyncio.run(scenario())
    assert runs == ["drained"]


def test_shared_future_goes_on_and_fails_silently_after_a_waiter_was_cancelled() -> None:
    """Regression: `asyncio.shield` of Python 3.14 logs such an error."""
    errors: list[str] = []

    async def scenario() -> None:
        loop = asyncio.get_running_loop()
        loop.set_exception_handler(lambda _, context: errors.append(context["message"]))
        future: asyncio.Future[None] = loop.create_future()

        async def wait() -> None:
            await shared(future)

        cancelled, other = asyncio.ensure_future(wait()), asyncio.ensure_future(wait())
        await asyncio.sleep(0)
        cancelled.cancel()
        await asyncio.wait([cancelled])
        assert not future.done()
        future.set_exception(ConnectionError("lost"))
        assert isinstance((await asyncio.gather(other, return_exceptions=True))[0], ConnectionError)

    asyncio.run(scenario())
    assert errors == []
