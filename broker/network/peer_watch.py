"""Deadlines on the progress of all connections to other nodes.

TCP notices a lost connection only after minutes, and behind a proxy never. So progress is counted in received bytes.
Silence alone does not tell a lost connection from a busy node. A second connection does:

| what is seen | what happens |
|---|---|
| nothing was received for IDLE_S | a small request is sent, so that firewalls remember the connection |
| a response is SILENCE_S overdue | a second connection is tried |
| the node answers there, and not on the first | the first is closed |
| the second is accepted, and waits | nothing, until its handshake times out: the node is busy or paused |
| the second fails, and the response is GIVE_UP_S overdue | the first is closed |
| nothing was received for the timeout of a request | the connection is closed |

Connections are seldom lost alone. Silent ones to the same listener are closed with the first, although their requests
may take longer.

Time is counted in ticks, so a pause of this process is not blamed on another node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any

from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.event_loop.ticker import Ticker
from millstream.broker.network.peer_link import PeerLink

IDLE_S = 5.0
SILENCE_S = 1.0
GIVE_UP_S = 3.0
# After the second connection has worked, the first gets this much more time, and twice as long as the second took.
GRACE_S = 0.125

# Tries a second connection. Returns why it failed, or "" if the node answered.
Trial = Callable[[], Coroutine[Any, Any, str]]


@dataclass(slots=True)
class _Watched:
    try_another: Trial
    silence_s: float
    trial: asyncio.Task[str] | None = None

    def end_trial(self) -> None:
        if self.trial is not None:
            self.trial.cancel()
            self.trial = None


class PeerWatch:
    """Checks open connections until they end."""

    def __init__(self, loop: asyncio.AbstractEventLoop, ticker: Ticker | None = None) -> None:
        self._loop = loop
        self._links: dict[PeerLink, _Watched] = {}
        self._ticker = ticker or Ticker(loop)

    def add(self, link: PeerLink, try_another: Trial, silence_s: float) -> None:
        """`silence_s` replaces SILENCE_S for this connection."""
        self._links[link] = _Watched(try_another, silence_s)
        self._ticker.subscribe(self._check_all)

    def remove(self, link: PeerLink) -> None:
        self._links.pop(link).end_trial()
        if not self._links:
            self._ticker.unsubscribe(self._check_all)

    def _check_all(self) -> None:
        for link, watched in self._links.items():
            self._check(link, watched)
        for link in self._links:
            link.count_time(self._ticker.period_ms / 1000)

    def _check(self, link: PeerLink, watched: _Watched) -> None:
        if (timeout_s := link.exceeded_timeout_s()) is not None:
            link.abort(f"no response within {timeout_s * 1000:.0f} ms")
        elif link.overdue_s < watched.silence_s:
            watched.end_trial()
            if link.is_idle and link.silent_s >= IDLE_S:
                link.ping()
        elif watched.trial is None:
            watched.trial = start_task(
                _try(watched.try_another), TaskKind.AWAITED, name="second-connection", loop=self._loop
            )
        elif watched.trial.done():
            trial, watched.trial = watched.trial, None
            if not (problem := trial.result()):
                self._close(link, "a new connection works")
                self._close_idle(link.address[0])
            elif link.overdue_s >= GIVE_UP_S:
                self._close(link, f"a new connection failed: {problem}")

    def _close(self, lost: PeerLink, outcome: str) -> None:
        for link in self._links:
            if link.address == lost.address and link.silent_s >= SILENCE_S and not link.is_idle:
                link.give_up(f"nothing was received for {link.silent_s:.0f} s, and {outcome}")

    def _close_idle(self, host: str) -> None:
        """Close idle connections that may be lost, too. Making them again is faster than finding out."""
        for link in self._links:
            if link.address[0] == host and link.silent_s >= SILENCE_S and link.is_idle:
                link.abort("another connection to its host was lost")


async def _try(try_another: Trial) -> str:
    loop = asyncio.get_running_loop()
    began_s = loop.time()
    problem = await try_another()
    # A node that is busy, or continues after a pause, serves its connections in any order.
    await asyncio.sleep(GRACE_S if problem else GRACE_S + min(2 * (loop.time() - began_s), GIVE_UP_S))
    return problem
