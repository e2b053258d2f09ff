"""Callbacks that run once at the end of an event-loop iteration: write appended records, send responses.

One loop callback runs all of them, in the order in which they were added. If each scheduled the next one with
`call_soon`, the loop would poll all sockets in between: two more polls for every produce request that does not wait for
the disk.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import TypeVar

A = TypeVar("A")

# Step 1 writes the appended records, and step 2 sends the responses that became ready. Callbacks added in step 2 run in
# the next iteration. Otherwise one connection with many pipelined requests could keep the loop from all others.
STEPS_PER_ITERATION = 2
# While requests keep arriving, a commit or a response to a follower may wait for a few iterations, or for more if they
# are short. Each costs as much processor time as dozens of small requests.
GATHERED_ITERATIONS = 3
GATHERED_ITERATIONS_MAX = 12
GATHERED_S_MAX = 0.004


class EndOfIteration:
    __slots__ = ("_has_begun", "_loop", "_waiting", "is_ending")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._waiting: deque[Callable[[], None]] = deque()
        self._has_begun = False
        # Whether the callbacks are running, so that fewer steps are left for those that are added now.
        self.is_ending = False

    @property
    def has_work(self) -> bool:
        return len(self._waiting) > 0

    def add(self, callback: Callable[[], None]) -> None:
        """Run `callback` once, at the end of this iteration."""
        if not self._waiting and not self._has_begun:
            self._loop.call_soon(self._end)
        self._waiting.append(callback)

    def add_to_next(self, callback: Callable[[], None]) -> None:
        """Run `callback` in the next iteration, after the event loop has polled its sockets."""
        self._loop.call_soon(callback)

    def run(self, work: Callable[[A], None], argument: A) -> None:
        """Run `work`, and then immediately the callbacks that it has passed to `add`.

        Use it for work that another thread hands to the event loop. The loop usually has nothing else to do in that
        iteration, so there is no reason to wait for its end."""
        self._has_begun = True
        try:
            work(argument)
        finally:
            self._end()

    def _end(self) -> None:
        waiting, steps_left = self._waiting, STEPS_PER_ITERATION
        self._has_begun = self.is_ending = True
        try:
            while steps_left and (count := len(waiting)):
                steps_left -= 1
                while count:
                    count -= 1
                    waiting.popleft()()
        finally:
            self._has_begun = self.is_ending = False
            if waiting:  # left over because they were added in the last step, or because a callback raised
                self._loop.call_soon(self._end)


def may_gather(iteration_count: int, waited_s: float) -> bool:
    """Whether work that has waited this long for further records may wait for one more iteration."""
    return iteration_count < (GATHERED_ITERATIONS_MAX if waited_s <= GATHERED_S_MAX else GATHERED_ITERATIONS)
