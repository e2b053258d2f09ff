"""Calls that hang outside the node have limits, and do not delay a stop."""

import asyncio
import threading

import pytest

from millstream.broker.platform.outside_threads import OutsideThreads


@pytest.fixture
def answer():
    answer = threading.Event()
    yield answer
    answer.set()


def test_caller_gets_the_result_or_the_error():
    threads = OutsideThreads("test", threads_max=1, call_s_max=None)
    assert asyncio.run(threads.run(int, "7")) == 7
    with pytest.raises(ValueError, match="seven"):
        asyncio.run(threads.run(int, "seven"))


def test_calls_beyond_the_limit_wait_for_a_thread(answer):
    threads = OutsideThreads("test", threads_max=2, call_s_max=None)
    calls = [threads.submit(lambda: answer.wait() and threading.current_thread()) for _ in range(10)]
    answer.set()
    assert len({call.result() for call in calls}) <= 2


def test_call_times_out_and_never_begins_when_all_threads_hang(answer):
    threads, begun = OutsideThreads("test", threads_max=1, call_s_max=0.001), []
    threads.submit(answer.wait)

    with pytest.raises(TimeoutError, match="no answer within"):
        asyncio.run(threads.run(begun.append, "late"))

    answer.set()
    assert threads.submit(begun.copy).result() == []


def test_event_loop_ends_while_a_call_waits(answer):
    threads, begun = OutsideThreads("test", threads_max=1, call_s_max=None), threading.Event()

    async def begin():
        call = asyncio.create_task(threads.run(lambda: (begun.set(), answer.wait())))
        await asyncio.to_thread(begun.wait)
        return call

    assert asyncio.run(begin()).cancelled()
