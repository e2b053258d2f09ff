"""Blocking calls to other clusters do not delay a stop."""

from __future__ import annotations

import asyncio
import threading

import pytest

from millstream.broker.extensions.mirrors.daemon_thread import in_daemon_thread


def test_caller_gets_the_result_or_the_error():
    assert asyncio.run(in_daemon_thread(int, "7")) == 7
    with pytest.raises(ValueError, match="seven"):
        asyncio.run(in_daemon_thread(int, "seven"))


def test_event_loop_ends_while_a_call_waits():
    answer = threading.Event()

    async def begin():
        call = asyncio.create_task(in_daemon_thread(answer.wait))
        await asyncio.sleep(0)
        return call

    try:
        assert asyncio.run(begin()).cancelled()
    finally:
        answer.set()
