"""Crashed and stopped brokers, as clients see them in Metadata and FindCoordinator.

A client requests metadata within a millisecond of a crash, before the controller has fenced the broker. If the answer
names the dead leader, some clients ask again only a second later. So each leader is probed before an answer names it.
The answer waits until the leader has replied or is replaced, for CONFIRMATION_S at most.

A crashed broker stays listed for one session timeout, as in Kafka. librdkafka closes the connection to a broker that is
missing from the list. It then forgets the new leader that the same answer names.

A broker that has stopped cleanly leaves the list at once, as in Kafka. Otherwise Java's share consumers and admin
clients would keep asking it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass

from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import MetadataDelta, MetadataImage, MetadataPublisher
from millstream.broker.network import PeerUnreachable
from millstream.broker.network.request import Session

# How long a Metadata or FindCoordinator response waits for a leader that does not answer its probe, counted from the
# start of the probe. Electing another leader takes about 50 ms.
CONFIRMATION_S = 0.3
# The pause after a failed probe before the same broker is probed again. A broker that only this node cannot reach is
# never fenced, so its probes keep failing. The pause keeps them from delaying every response.
NEXT_PROBE_S = 5.0
# After a slow confirmation, the requests of that connection get none for a while. They are served one at a time, so
# their waits would add up faster than the connection's queue drains.
SLOW_CONFIRMATION_S = 0.02
NEXT_CONFIRMATION_S = 1.0


@dataclass(frozen=True, slots=True)
class _Probe:
    """A running check of whether one broker is alive. Requests wait for it until `deadline_s`, in event-loop time."""

    task: asyncio.Future[None]
    deadline_s: float


class Departures:
    """Checks that leaders are alive before a response names them, and keeps fenced brokers listed for a while.

    `probe(node_id)` returns when that node has answered, or raises PeerUnreachable.
    """

    def __init__(
        self,
        publisher: MetadataPublisher,
        *,
        node_id: int,
        probe: Callable[[int], Awaitable[object]],
        listed_ms: Callable[[], int],
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._publisher = publisher
        self._node_id = node_id
        self._probe = probe
        self._listed_ms = listed_ms
        self._loop = loop
        self._probes: dict[int, _Probe] = {}
        # Fenced brokers that metadata responses still list, each with the time when that ends.
        self._departed: dict[int, float] = {}
        publisher.subscribe(self._on_image_change)

    async def confirm(self, leaders: Iterable[int], client: Session) -> None:
        """Return when each of these brokers has answered or is fenced, after CONFIRMATION_S at the latest."""
        brokers, now_s = self._publisher.image.brokers, self._loop.time()
        if now_s < client.next_confirmation_s:
            return
        active = [node_id for node_id in leaders if node_id in brokers and not brokers[node_id].fenced]
        probes = [self._probe_of(node_id) for node_id in active if node_id != self._node_id]
        waiting = [probe for probe in probes if probe.deadline_s > now_s]
        if waiting:
            latest_s = max(probe.deadline_s for probe in waiting)
            await asyncio.wait([probe.task for probe in waiting], timeout=latest_s - now_s)
            if self._loop.time() - now_s >= SLOW_CONFIRMATION_S:
                client.next_confirmation_s = self._loop.time() + NEXT_CONFIRMATION_S

    def endpoints(self, listener_name: str) -> dict[int, tuple[str, int]]:
        """The (host, port) of each recently fenced broker that Metadata responses may still list, by node id."""
        if not self._departed:
            return {}
        now_s, brokers = self._loop.time(), self._publisher.image.brokers
        self._departed = {node_id: until_s for node_id, until_s in self._departed.items() if until_s > now_s}
        return {
            node_id: brokers[node_id].endpoints[listener_name]
            for node_id in self._departed
            if listener_name in brokers[node_id].endpoints
        }

    def close(self) -> None:
        for probe in list(self._probes.values()):
            probe.task.cancel()

    def _probe_of(self, node_id: int) -> _Probe:
        """The current probe of this broker, or a new one."""
        probe = self._probes.get(node_id)
        if probe is None:
            task = start_task(
                self._run_probe(node_id), TaskKind.ROUTINE, name=f"confirm-leader-{node_id}", loop=self._loop
            )
            probe = self._probes[node_id] = _Probe(task, self._loop.time() + CONFIRMATION_S)
            task.add_done_callback(lambda _: self._probes.pop(node_id))
        return probe

    async def _run_probe(self, node_id: int) -> None:
        """Probe one broker. Ends when the broker has answered. Fencing the broker cancels it."""
        try:
            await self._probe(node_id)
        except PeerUnreachable:
            await asyncio.sleep(NEXT_PROBE_S)

    def _on_image_change(self, delta: MetadataDelta, image: MetadataImage) -> None:
        for node_id in delta.changed_broker_ids:
            broker, former = image.brokers.get(node_id), delta.base.brokers.get(node_id)
            if broker is not None and not broker.fenced:
                self._departed.pop(node_id, None)
                continue
            if node_id in self._probes:
                self._probes[node_id].task.cancel()
            if broker is None:
                self._departed.pop(node_id, None)
            elif former is not None and not former.fenced:
                self._departed[node_id] = self._loop.time() + self._listed_ms() / 1000
