"""The fetches of a follower that wait at the leader. Each lets the leader send one response, and the oldest is next."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable

from millstream.broker.event_loop.earliest_timer import EarliestTimer
from millstream.broker.network.request import Deferred
from millstream.protocol.messages.fetch import FetchResponse

# With more waiting fetches, the oldest is answered at once. A follower may have twice as many under way.
WAITING_MAX = 24


class ReplicaWaits(deque["_Wait"]):
    """`answer` returns the response for a fetch that cannot wait any longer."""

    def __init__(self, answer: Callable[[], FetchResponse], loop: asyncio.AbstractEventLoop) -> None:
        self._answer = answer
        self._loop = loop
        # One timer for all fetches, because few of them wait until their deadline.
        self._timer = EarliestTimer(loop, self._end_expired)

    def add(self, max_wait_ms: int) -> Deferred[FetchResponse]:
        if len(self) >= WAITING_MAX:
            self._end_oldest()
        wait = _Wait(self, self._loop.time() + max_wait_ms / 1000)
        self.append(wait)
        self._timer.run_within(max_wait_ms)
        return wait

    def end_all(self) -> None:
        while self:
            self._end_oldest()

    def _end_oldest(self) -> None:
        self.popleft().resolve(self._answer())

    def _end_expired(self) -> None:
        while self:
            left_ms = round((self[0].deadline_s - self._loop.time()) * 1000)
            if left_ms > 0:
                self._timer.run_within(left_ms)
                return
            self._end_oldest()


class _Wait(Deferred[FetchResponse]):
    __slots__ = ("_waits", "deadline_s")

    def __init__(self, waits: ReplicaWaits, deadline_s: float) -> None:
        super().__init__()
        self._waits = waits
        self.deadline_s = deadline_s

    def next_request_arrived(self) -> None:
        """That request is no fetch, for example a new login. Acknowledgements would wait behind it."""
        self._waits.end_all()

    def node_is_stopping(self) -> None:
        self._waits.end_all()

    def abandon(self) -> None:
        if not self.resolved:
            self._waits.remove(self)
            self.resolve(None)
