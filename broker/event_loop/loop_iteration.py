"""Callbacks that run once at the end of an event-loop iteration: write appended records, send responses.

One loop callback runs all of them, in the order in which they were added. If each scheduled the next one with
`call_soon`, the loop would poll all sockets in between: two more polls for every produce request that does not wait for
the disk.

A commit, or a response to a consumer or a follower, costs as much as many small requests. One rule decides how long
such work gathers records: **only while each poll of the sockets brings more, and for `GATHERED_S_MAX` at most.** There
is no timer, so the loop never sleeps while work gathers. The limit is checked once in each iteration.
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
GATHERED_S_MAX = 0.01


class EndOfIteration:
    __slots__ = ("_busy_at_s", "_gathering", "_has_begun", "_is_busy", "_loop", "_stays_busy", "_waiting", "is_ending")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._waiting: deque[Callable[[], None]] = deque()
        self._has_begun = False
        # Whether the callbacks are running, so that fewer steps are left for those that are added now.
        self.is_ending = False
        # Whether `_check_gathering` is scheduled, and whether `mark_busy` was called since its last run.
        self._is_busy = self._stays_busy = False
        self._busy_at_s = 0.0
        # The work that gathers, with its deadlines.
        self._gathering: dict[Callable[[], None], float] = {}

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

        Use it for work that another thread or a leader hands over. The loop usually has nothing else to do in that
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

    # --- gathering -----------------------------------------------------------------------------------------------

    def mark_busy(self) -> None:
        """Let work gather until after the next poll, because records have arrived or are expected."""
        self._stays_busy, self._busy_at_s = True, self._loop.time()
        if not self._is_busy:
            self._is_busy = True
            self._loop.call_soon(self._check_gathering)

    def gather(self, work: Callable[[], None]) -> bool:
        """Run `work` once, when the loop has no more records or the time is up.

        Returns False if that is so already. The caller then runs the work."""
        if work not in self._gathering:
            deadline_s = self._busy_at_s + GATHERED_S_MAX  # so a long iteration counts as waiting
            if not self._is_busy or self._loop.time() >= deadline_s:
                return False
            self._gathering[work] = deadline_s
        return True

    def cancel_gathering(self, work: Callable[[], None]) -> None:
        self._gathering.pop(work, None)

    def _check_gathering(self) -> None:
        self._is_busy, self._stays_busy = self._stays_busy, False
        due = [*self._gathering]
        if self._is_busy:
            self._loop.call_soon(self._check_gathering)
            now_s = self._loop.time()
            due = [work for work in due if self._gathering[work] <= now_s]
        if due:
            # The newest first. That is usually a commit, and the disk then works while the responses are built.
            for work in reversed(due):
                del self._gathering[work]
                self._waiting.append(work)
            self._end()
