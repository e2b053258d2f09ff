"""Threads that compute let the event loop run soon."""

from __future__ import annotations

import asyncio
import gc
import sys

import pytest

from millstream.broker.event_loop.background import SWITCH_INTERVAL_S, ShortPauses, in_interruptible_worker, in_worker


def test_threads_switch_often_until_the_last_work_has_ended() -> None:
    usual, thresholds, pauses = sys.getswitchinterval(), gc.get_threshold(), ShortPauses()

    pauses.thread_started()
    assert sys.getswitchinterval() == pytest.approx(SWITCH_INTERVAL_S) and gc.get_threshold() == thresholds
    with pauses:
        pauses.thread_ended()
        assert sys.getswitchinterval() == pytest.approx(SWITCH_INTERVAL_S)
        assert gc.get_threshold() != thresholds

    assert (sys.getswitchinterval(), gc.get_threshold()) == (usual, thresholds)


def test_threads_switch_often_only_while_work_runs_that_grows_with_the_data():
    async def scenario():
        usual = sys.getswitchinterval()

        assert await in_interruptible_worker(sys.getswitchinterval) == pytest.approx(SWITCH_INTERVAL_S)
        with pytest.raises(ZeroDivisionError):
            await in_interruptible_worker(divmod, 1, 0)

        assert await in_worker(sys.getswitchinterval) == usual

    asyncio.run(scenario())
