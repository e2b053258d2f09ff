"""Brokers that fail again and again wait longer each time before they lead again.

A failure counts when the same process becomes active again: after a pause, a broken link or a sick disk. Every node
counts from the metadata, so a new controller knows the failures that happened while it was running.

The wait is no ban. A broker that waits is still elected if no other in-sync replica can lead.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.metadata import MetadataDelta, MetadataImage

# The wait after the second failure. It doubles with each further one.
WAIT_S_FIRST = 10.0
WAIT_S_MAX = 1800.0
# Failures are forgotten after this time without one.
FORGET_MS = 3_600_000
# Failures within this time count as one. A starting node also sees all earlier ones at once.
SAME_FAILURE_MS = 2000


@dataclass(frozen=True, slots=True)
class _Failures:
    count: int
    last_ms: int


class Relapses:
    """The recent failures of each broker's current process."""

    def __init__(self, monotonic_ms: Callable[[], int]) -> None:
        self._monotonic_ms = monotonic_ms
        self._failures: dict[int, _Failures] = {}
        # The broker epoch in which each broker was last active.
        self._active_epochs: dict[int, int] = {}

    def on_metadata_update(self, delta: MetadataDelta, image: MetadataImage) -> None:
        for node_id in delta.changed_broker_ids:
            broker = image.brokers.get(node_id)
            if broker is None or broker.broker_epoch != self._active_epochs.get(node_id):
                self._failures.pop(node_id, None)
                self._active_epochs.pop(node_id, None)
                if broker is not None and broker.is_active:
                    self._active_epochs[node_id] = broker.broker_epoch
            elif broker.is_active and not delta.base.brokers[node_id].is_active:
                self.add(node_id)

    def add(self, node_id: int) -> None:
        """Count a failure, and begin the wait."""
        now_ms, former = self._monotonic_ms(), self._failures.get(node_id)
        if former is None or now_ms - former.last_ms >= SAME_FAILURE_MS:
            self._failures[node_id] = _Failures(self.count(node_id) + 1, now_ms)

    def count(self, node_id: int) -> int:
        failures = self._failures.get(node_id)
        return 0 if failures is None or self._monotonic_ms() - failures.last_ms >= FORGET_MS else failures.count

    def waiting(self) -> set[int]:
        """The brokers that should not lead yet."""
        now_ms = self._monotonic_ms()
        return {
            node_id
            for node_id, each in self._failures.items()
            if each.count > 1
            and now_ms - each.last_ms < 1000 * growing_pause_s(each.count - 1, WAIT_S_FIRST, WAIT_S_MAX)
        }
