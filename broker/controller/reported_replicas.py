"""What brokers report of their replicas in heartbeats. A new controller gets all reports again."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Callable

from millstream.broker.metadata import ReplicaReports
from millstream.protocol import TopicIdPartition

# How long an unclean election waits for all active replicas to report, in heartbeats, where their logs end.
REPORTS_MAX_MS = 1000
# How long an election after a power failure waits for replicas that were already out of sync, or lack files.
ABSENT_REPLICAS_MAX_MS = 15_000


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

    def overdue(self, node_id: int, now_ms: int, wait_ms: int = REPORTS_MAX_MS) -> set[TopicIdPartition]:
        """The partitions for which an election has waited long enough for the reports of other brokers.

        The wait lasts `wait_ms`, from the first heartbeat in which `node_id` reported its own replica."""
        since_ms = self._since_ms.get(node_id, {})
        return {key for (key, _), first_ms in since_ms.items() if now_ms - first_ms >= wait_ms}

    async def wait_until(self, is_complete: Callable[[], bool]) -> None:
        """Wait for replica reports in heartbeats until `is_complete()` is true, but at most for REPORTS_MAX_MS."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(REPORTS_MAX_MS / 1000):
                while not is_complete():
                    self._changed.clear()
                    await self._changed.wait()
