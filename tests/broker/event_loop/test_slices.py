"""Long work in slices: other callbacks and other long work run in between."""

from __future__ import annotations

import asyncio
import gc
import sys
import weakref
from contextlib import suppress

import pytest

from millstream.broker.event_loop.background import SWITCH_INTERVAL_S
from millstream.broker.event_loop.slices import SLICE_MS, Slices, Steps


class Work:
    """Steps that each advance a simulated clock by one millisecond."""

    def __init__(self) -> None:
        self.now_ms = 0
        self.done: list[str] = []

    def steps(self, name: str, count: int) -> Steps[str]:
        for _ in range(count):
            self.now_ms += 1
            self.done.append(name)
            yield
        return name

    def slices(self, slice_ms: int = SLICE_MS) -> Slices:
        return Slices(asyncio.get_running_loop(), now_ms=lambda: self.now_ms, slice_ms=slice_ms)


def test_short_work_ends_before_the_event_loop_runs_other_callbacks() -> None:
    async def scenario() -> None:
        work = Work()
        asyncio.get_running_loop().call_soon(work.done.append, "another callback")
        assert await work.slices().run(work.steps("short", SLICE_MS - 1)) == "short"
        assert "another callback" not in work.done

    asyncio.run(scenario())


@pytest.mark.parametrize("slice_ms", [2, SLICE_MS])
def test_other_callbacks_run_after_every_slice_of_long_work(slice_ms: int) -> None:
    async def scenario() -> None:
        work = Work()
        longest_ms = last_ms = 0

        def watch() -> None:
            nonlocal longest_ms, last_ms
            longest_ms, last_ms = max(longest_ms, work.now_ms - last_ms), work.now_ms
            loop.call_soon(watch)

        loop = asyncio.get_running_loop()
        loop.call_soon(watch)
        slices = work.slices(slice_ms)
        names = [str(number) for number in range(20)]
        assert await asyncio.gather(*(slices.run(work.steps(name, 100)) for name in names)) == names
        assert len(work.done) == 20 * 100
        assert longest_ms <= 2 * slice_ms

    asyncio.run(scenario())


def test_short_work_that_begins_in_one_iteration_shares_a_slice() -> None:
    async def scenario() -> None:
        work = Work()
        slices = work.slices()

        runs = [slices.start(work.steps(str(number), 1)) for number in range(3 * SLICE_MS)]

        assert len(work.done) == SLICE_MS
        assert not slices.has_time()
        await asyncio.gather(*runs)
        assert len(work.done) == 3 * SLICE_MS

    asyncio.run(scenario())


def test_short_function_waits_for_the_next_iteration_when_the_slice_is_over() -> None:
    async def scenario() -> None:
        work = Work()
        slices = work.slices()
        assert await slices.run_short(lambda: "at once") == "at once"
        slices.start(work.steps("long", SLICE_MS))

        later = asyncio.ensure_future(slices.run_short(lambda: work.done.append("later")))

        await asyncio.sleep(0)
        assert await later is None
        assert work.done[-1] == "later"

    asyncio.run(scenario())


def test_other_threads_get_the_interpreter_soon_while_long_work_runs() -> None:
    async def scenario() -> None:
        usual_s = sys.getswitchinterval()
        work = Work()
        running = work.slices().start(work.steps("long", 2 * SLICE_MS))
        assert sys.getswitchinterval() == pytest.approx(SWITCH_INTERVAL_S)
        await running
        await asyncio.sleep(0)
        assert sys.getswitchinterval() == usual_s

    asyncio.run(scenario())


def test_short_work_does_not_wait_for_long_work_to_end() -> None:
    async def scenario() -> None:
        work = Work()
        slices = work.slices()
        long = [asyncio.ensure_future(slices.run(work.steps("long", 1000))) for _ in range(10)]
        await asyncio.sleep(0)
        await slices.run(work.steps("short", 1))
        # Each of the others had one slice as new work, and slices as old work beside it.
        assert work.done.index("short") <= 10 * 2 * SLICE_MS
        await asyncio.gather(*long)

    asyncio.run(scenario())


def test_steps_continue_when_the_future_that_they_yielded_is_done() -> None:
    def waiting(future: asyncio.Future[str]) -> Steps[str]:
        yield future
        return future.result()

    async def scenario() -> None:
        work = Work()
        slices = work.slices()
        future: asyncio.Future[str] = asyncio.get_running_loop().create_future()
        running = slices.start(waiting(future))
        assert await slices.run(work.steps("another", 2 * SLICE_MS)) == "another"
        assert not running.done()
        future.set_result("done")
        assert await running == "done"

    asyncio.run(scenario())


def test_error_of_a_step_reaches_the_caller() -> None:
    def failing(work: Work) -> Steps[None]:
        yield from work.steps("before", 2 * SLICE_MS)
        raise ValueError("a bad item")

    async def scenario() -> None:
        work = Work()
        with pytest.raises(ValueError, match="a bad item"):
            await work.slices().run(failing(work))

    asyncio.run(scenario())


def test_cancelled_work_is_closed_and_does_no_further_step() -> None:
    closed: list[bool] = []

    def endless(work: Work) -> Steps[None]:
        try:
            while True:
                yield from work.steps("endless", 1)
        finally:
            closed.append(True)

    async def scenario() -> None:
        work = Work()
        running = asyncio.ensure_future(work.slices().run(endless(work)))
        await asyncio.sleep(0)
        running.cancel()
        await asyncio.wait([running])
        done = len(work.done)
        for _ in range(3):
            await asyncio.sleep(0)
        assert closed
        assert len(work.done) == done

    asyncio.run(scenario())


def test_paced_work_pauses_after_each_step_until_it_is_most_urgent() -> None:
    async def scenario() -> None:
        work, seen_ms, loop = Work(), set(), asyncio.get_running_loop()

        def watch() -> None:
            seen_ms.add(work.now_ms)
            loop.call_soon(watch)

        loop.call_soon(watch)
        steps = work.steps("paced", 7 + SLICE_MS)
        assert await work.slices().run_paced(steps, urgency=lambda: work.now_ms // 2) == "paced"
        assert sorted(seen_ms)[:7] == [1, 2, 3, 4, 5, 6, 6 + SLICE_MS]

    asyncio.run(scenario())


def test_paced_work_is_closed_when_it_is_cancelled_during_a_pause() -> None:
    async def scenario() -> None:
        work = Work()
        steps = work.steps("paced", 100)
        running = asyncio.create_task(work.slices().run_paced(steps, lambda: 0))
        asyncio.get_running_loop().call_soon(running.cancel)
        await asyncio.wait([running])
        assert (work.done, list(steps)) == (["paced"], [])

    asyncio.run(scenario())


def test_failed_work_is_freed_without_a_garbage_collection():
    references = []

    def fail():
        request = {"large"}
        references.append(weakref.ref(request))
        yield
        raise ValueError

    async def run():
        with suppress(ValueError):
            await Slices(asyncio.get_running_loop(), now_ms=lambda: 0).run(fail())
        return references[0]()

    gc.disable()
    try:
        assert asyncio.run(run()) is None
    finally:
        gc.enable()
