"""What the active controller learns from heartbeats: which brokers are alive, and what they report of their replicas.

This is not replicated. A new controller starts a full session timeout for every broker, and gets all reports again.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable, Iterable

from millstream.broker.metadata import ReplicaReports
from millstream.protocol import TopicIdPartition

# How long an unclean election waits for all active replicas to report, in heartbeats, where their logs end.
REPORTS_MAX_MS = 1000


class BrokerSessions:
    """When the session of each broker was last renewed. Times are monotonic milliseconds of this node."""

    def __init__(self) -> None:
        self._renewed_ms: dict[int, int] = {}
        # Brokers that have sent something since this node became the controller.
        self._known_alive: set[int] = set()

    def begin(self, node_ids: Iterable[int], now_ms: int) -> None:
        self._renewed_ms = dict.fromkeys(node_ids, now_ms)
        self._known_alive.clear()

    def shorten(self, node_id: int, silent_ms: int) -> None:
        """Shorten the session of a broker that is known to have sent nothing for `silent_ms`."""
        if node_id in self._renewed_ms:
            self._renewed_ms[node_id] -= silent_ms

    def extend_all(self, ms: int) -> None:
        """Extend all sessions by the time in which this node could not receive heartbeats."""
        for node_id in self._renewed_ms:
            self._renewed_ms[node_id] += ms

    def renew(self, node_id: int, now_ms: int) -> None:
        self._renewed_ms[node_id] = now_ms
        self._known_alive.add(node_id)

    def ended(self, node_id: int) -> None:
        """Stop counting a broker as alive, because its process has ended.

        Its session is kept, and expires as usual unless the broker is fenced earlier."""
        self._known_alive.discard(node_id)

    def forget(self, node_id: int) -> None:
        self._renewed_ms.pop(node_id, None)
        self._known_alive.discard(node_id)

    def silent(self, node_ids: Iterable[int]) -> set[int]:
        """Brokers that have sent nothing since this node became the controller, or that have failed since."""
        return set(node_ids) - self._known_alive

    def is_valid(self, node_id: int, now_ms: int, timeout_ms: int) -> bool:
        renewed_ms = self._renewed_ms.get(node_id)
        return renewed_ms is not None and now_ms - renewed_ms < timeout_ms

    def expired(self, now_ms: int, timeout_ms: int) -> list[int]:
        return [node_id for node_id, renewed_ms in self._renewed_ms.items() if now_ms - renewed_ms >= timeout_ms]


class ReportedReplicas:
    """The replicas that lost records or have no leader, as of the last heartbeat of each broker."""

    def __init__(self) -> None:
        self.by_node: dict[int, ReplicaReports] = {}
        # By broker, and then by partition and leader epoch: when the broker first reported its replica.
        self._since_ms: dict[int, dict[tuple[TopicIdPartition, int], int]] = {}
        self._changed = asyncio.Event()

    def clear(self) -> None:
        self.by_node.clear()
        self._since_ms.clear()

    def forget(self, node_id: int) -> None:
        self.by_node.pop(node_id, None)
        self._since_ms.pop(node_id, None)

    def store(self, node_id: int, reports: ReplicaReports, now_ms: int) -> None:
        before = self._since_ms.get(node_id, {})
        self.forget(node_id)
        if reports:
            self.by_node[node_id] = reports
            places = [(key, report.leader_epoch) for key, report in reports.items()]
            self._since_ms[node_id] = {place: before.get(place, now_ms) for place in places}
            self._changed.set()

    def overdue(self, node_id: int, now_ms: int) -> set[TopicIdPartition]:
        """The partitions for which an unclean election has waited long enough for the reports of other brokers.

        The wait lasts REPORTS_MAX_MS, from the first heartbeat in which `node_id` reported its own replica."""
        since_ms = self._since_ms.get(node_id, {})
        return {key for (key, _), first_ms in since_ms.items() if now_ms - first_ms >= REPORTS_MAX_MS}

    async def wait_until(self, is_complete: Callable[[], bool]) -> None:
        """Wait for replica reports in heartbeats until `is_complete()` is true, but at most for REPORTS_MAX_MS."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(REPORTS_MAX_MS / 1000):
                while not is_complete():
                    self._changed.clear()
                    await self._changed.wait()
