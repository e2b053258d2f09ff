"""Many timers that share one `Alarm`, which is set for the earliest deadline.

The deadlines are in a heap. Every heartbeat moves a deadline later. That does not change the heap: when the old entry
reaches the top, it is pushed again with the new deadline. So a member has one heap entry, however often it heartbeats.
"""

from __future__ import annotations

import asyncio
import heapq
from collections import deque
from collections.abc import Callable

from millstream.broker.coordination.decision import TimerKey
from millstream.broker.event_loop.alarm import Alarm
from millstream.broker.event_loop.callbacks import ignore
from millstream.broker.platform.clock import Clock

# The entries of cancelled timers are dropped when they outnumber the others by more than this.
OBSOLETE_ENTRIES_KEPT = 2


class Timers:
    """Calls `on_expired(key)` on the event loop when a timer expires. Each schedule expires at most once."""

    def __init__(self, clock: Clock, loop: asyncio.AbstractEventLoop, on_expired: Callable[[TimerKey], None]) -> None:
        self._clock = clock
        self._alarm = Alarm(loop)
        self._on_expired = on_expired
        self._deadlines: dict[TimerKey, int] = {}
        # The deadline of the valid heap entry of each key. Heap entries with another deadline are obsolete.
        self._entries: dict[TimerKey, int] = {}
        self._heap: list[tuple[int, TimerKey]] = []
        self._closed = False

    def schedule(self, key: TimerKey, delay_ms: int) -> None:
        if self._closed:
            return
        deadline = self._clock.monotonic_ms() + delay_ms
        self._deadlines[key] = deadline
        entry = self._entries.get(key)
        if entry is None or deadline < entry:
            self._push(key, deadline)

    def cancel(self, key: TimerKey) -> None:
        self._deadlines.pop(key, None)
        if len(self._heap) > 2 * len(self._deadlines) + OBSOLETE_ENTRIES_KEPT:
            self._drop_obsolete()

    def close(self) -> None:
        """Cancel all timers, and ignore later schedules."""
        self._closed = True
        self._on_expired = ignore
        self._deadlines.clear()
        self._entries.clear()
        self._heap.clear()
        self._alarm.close()

    def _push(self, key: TimerKey, deadline: int) -> None:
        self._entries[key] = deadline
        heapq.heappush(self._heap, (deadline, key))
        if self._heap[0][0] == deadline:
            self._set_alarm()

    def _drop_obsolete(self) -> None:
        self._entries = {key: entry for key, entry in self._entries.items() if key in self._deadlines}
        self._heap = [(entry, key) for key, entry in self._entries.items()]
        heapq.heapify(self._heap)

    def _set_alarm(self) -> None:
        self._alarm.set(max(self._heap[0][0] - self._clock.monotonic_ms(), 0) / 1000, self._fire)

    def _fire(self) -> None:
        now = self._clock.monotonic_ms()
        due = self._take_due(now)
        try:
            while due:
                key = due.popleft()
                # A timer that expired before this one may have cancelled or moved it.
                if self._deadlines.get(key, now + 1) <= now:
                    del self._deadlines[key]
                    self._on_expired(key)
        finally:
            # If `on_expired` raised, keep the timers that are due but have not expired yet.
            for key in due:
                if key in self._deadlines and key not in self._entries:
                    self._push(key, self._deadlines[key])
            if self._heap:
                self._set_alarm()

    def _take_due(self, now: int) -> deque[TimerKey]:
        due: deque[TimerKey] = deque()
        while self._heap and self._heap[0][0] <= now:
            entry, key = heapq.heappop(self._heap)
            if self._entries.get(key) != entry:
                continue
            del self._entries[key]
            deadline = self._deadlines.get(key)
            if deadline is None:
                continue
            if deadline > now:
                self._push(key, deadline)
            else:
                due.append(key)
        return due
