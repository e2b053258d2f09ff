"""Exceptions of background work reach health if they recur, whatever their type."""

import asyncio
from contextlib import closing
from itertools import cycle

import pytest
import uvloop
from support.groups.loop import VirtualTimeLoop

from millstream.broker.event_loop.background import BackgroundTasks, Drainer
from millstream.broker.event_loop.task_failures import QUIET_S, RECURS_AFTER_S, failures_of, note_unhandled
from millstream.broker.health.background import task_findings


class Panic(BaseException):
    """Like the exception of a Rust library."""


@pytest.fixture
def loop():
    with closing(VirtualTimeLoop()) as loop:
        yield loop


def findings_before_each_run(loop, errors, period_s):
    """Each run of a periodic task raises the next of `errors`, unless that is None."""
    seen, errors, done = [], cycle(errors), asyncio.Event()

    async def run():
        seen.append(list(task_findings(1, loop)))
        if len(seen) == 6:
            done.set()
        if error := next(errors):
            raise error("secret")

    async def scenario():
        background = BackgroundTasks()
        background.every(period_s, "retention", run)
        await done.wait()
        await background.stop()

    loop.run(scenario())
    return seen


@pytest.mark.parametrize("error", [KeyError, OSError, MemoryError, Panic, SystemExit, asyncio.CancelledError])
def test_periodic_task_is_reported_until_it_works_again(loop, error):
    seen = findings_before_each_run(loop, [error] * 3 + [None] * 3, period_s=30)

    assert [len(each) for each in seen] == [0, 0, 1, 1, 0, 0]
    [finding] = seen[2]
    assert finding.kind == "background_task_fails"
    assert "retention" in finding.text and error.__name__ in finding.text and "secret" not in finding.text


def test_task_that_fails_every_other_time_is_reported(loop):
    assert all(findings_before_each_run(loop, [KeyError, None], period_s=5)[3:])


def test_short_burst_of_failures_is_not_reported(loop):
    assert not any(findings_before_each_run(loop, [KeyError] * 3 + [None] * 3, period_s=1))


async def drain():
    raise Panic


def tick():
    raise Panic


@pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop])
def test_unhandled_exceptions_of_tasks_and_callbacks_count_but_not_those_of_connections(new_loop):
    with closing(new_loop()) as loop:
        failures = failures_of(loop)
        for name in ("drain", "tick", "event loop"):
            failures.failed(name, KeyError(), loop.time() - 2 * RECURS_AFTER_S)
        loop.set_exception_handler(note_unhandled)

        Drainer("queue", drain, loop=loop).begin()
        loop.call_soon(tick)
        loop.call_exception_handler({"message": "", "exception": Panic(), "transport": None})
        loop.run_until_complete(asyncio.sleep(0))

        assert failures.recurring(loop.time()) == {"drain": "Panic", "tick": "Panic"}
        assert not failures.recurring(loop.time() + QUIET_S)
