"""Decides when a commit begins. It has no clock and does no I/O.

A commit costs as much processor time as many small requests, so a busy event loop collects more for each:

| at the end of an event-loop iteration | the commit begins |
|---|---|
| few entries are not durable yet, or many requests wait for it | at once |
| otherwise | when the loop has no more requests, and after a few iterations at the latest |

A running commit delays it further, unless `SyncOverlap` lets several run.
"""

from __future__ import annotations

from millstream.broker.event_loop.loop_iteration import may_gather

# With this many entries waiting, a commit is delayed to collect more.
DELAYED_ENTRIES_MIN = 8
# A commit begins when this many requests wait for it, so that the event loop has others to handle during its sync.
MANY_REQUESTS_MIN = 40


class CommitPolicy:
    def __init__(self) -> None:
        self._delayed_iterations = self._delayed_requests = 0

    def begins_at_once(self, entry_count: int, request_count: int) -> bool:
        """Call it after each iteration with appends. If False, ask `waits_longer` in each of the next iterations.

        `entry_count` entries are not durable yet. `request_count` new requests wait for nothing but the disk."""
        self._delayed_requests += request_count
        if entry_count >= DELAYED_ENTRIES_MIN and self._delayed_requests < MANY_REQUESTS_MIN:
            return False
        self._delayed_requests = 0
        return True

    def waits_longer(self, has_requests: bool, waited_s: float) -> bool:
        if has_requests and may_gather(self._delayed_iterations, waited_s):
            self._delayed_iterations += 1
            return True
        self._delayed_iterations = self._delayed_requests = 0
        return False
