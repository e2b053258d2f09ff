"""Faults that report no error. They last until the healthy nodes accept writes again, which they must do in time."""

from __future__ import annotations

import asyncio
import contextlib
import signal
from collections.abc import Sequence
from random import Random

from support.faults import sick_host
from support.faults.sick_host import delayed

from histories import probes
from histories.cluster import Broker, Node, Shape
from histories.history import Anomaly
from histories.plan import Feature
from histories.run import POLL_S, Run
from millstream.broker.client.topics import create_topic

# Enough for a busy computer, and less than the 30 s after which a follower that only lags leaves the in-sync set.
WRITABLE_WITHIN_S = 25.0
# Two broker sessions. Every fault lasts at least so long.
NOTICED_S = 4.0
# A slow replica stays in sync while `min.insync.replicas` needs it. Probes must then end within their timeout.
SLOW_SYNC_S = 0.4
SLOW_LOOKUP_S = 10
# The nodes reach each other by name.
HOST = "node-{}.localhost"
FORGOTTEN_CONNECTIONS_SHARE = 0.15
# The share of sick nodes that are also paused or killed.
STANDSTILL_SHARE = 0.25


class SickNodes(Feature):
    share = 0.7

    def __init__(self, run: Run, random: Random) -> None:
        super().__init__(run, random)
        self._nodes = run.cluster.members
        self._links = run.cluster.with_links(HOST).links
        sick_host.prepare(self._nodes, run.directory)

    @staticmethod
    def fits(shape: Shape, broker: Broker) -> bool:
        return shape == Shape(3) and not broker.kafka_version and sick_host.IS_AVAILABLE

    async def prepare(self) -> None:
        def create(client) -> None:
            if probes.TOPIC not in [topic.name for topic in client.topics(None)]:
                create_topic(client, probes.TOPIC, partitions=probes.PARTITIONS, replication_factor=3)

        await self.run.until_none("topic is not created", lambda: self.run.cluster.administer(create))

    async def work(self) -> None:
        run, random = self.run, self.random
        while await run.goes_on_after(random.uniform(0.5, 6)):
            episode = random.choice([self._sick_node] * 6 + [self._controller_away, self._forget, self._cut_all_links])
            async with run.nodes_lock:
                await run.until_none("not writable", self._starting)
                await episode()
                await run.wait_for_progress()

    async def _starting(self) -> str:
        return "" if await asyncio.to_thread(probes.states, self._nodes) else "a node without faults does not answer"

    # --- episodes ---

    async def _sick_node(self) -> None:
        run, random = self.run, self.random
        victim, *healthy = random.sample(self._nodes, len(self._nodes))
        sicknesses = self._sicknesses(victim, *healthy)
        chosen = random.sample(list(sicknesses), random.choice([1, 1, 2]))
        with contextlib.ExitStack() as faults:
            for name in chosen:
                faults.enter_context(run.event(f"{name} of {victim.node_id}"))
                faults.enter_context(sicknesses[name])
                await asyncio.sleep(random.uniform(0, 2))
            if random.random() < FORGOTTEN_CONNECTIONS_SHARE:
                self._forget_connections()
            # A name matters only for new connections.
            if "slow name" in chosen or random.random() < STANDSTILL_SHARE:
                await self._bring_to_standstill(victim, faults)
            await asyncio.sleep(NOTICED_S)
            if "cut links" in chosen:
                await self._require_no_writes([victim])
            await self._require_writes(healthy)
            await run.goes_on_after(random.choice([0, 3, 8]))

    def _sicknesses(self, victim: Node, one: Node, other: Node) -> dict[str, contextlib.AbstractContextManager]:
        links = self._links
        return {
            "hung syncs": delayed([victim], "syncs"),
            "hung writes": delayed([victim], "writes"),
            "slow syncs": delayed([victim], "syncs", SLOW_SYNC_S),
            "slow name": delayed([one, other], HOST.format(victim.node_id), SLOW_LOOKUP_S),
            "cut links": links.cut(victim.node_id, one.node_id, other.node_id),
            f"cut link to {one.node_id}": links.cut(victim.node_id, one.node_id),
            f"lost output to {one.node_id}": links.holding(
                lambda flow: (flow.sender, flow.receiver) == (victim.node_id, one.node_id)
            ),
            "lost input": links.holding(lambda flow: flow.receiver == victim.node_id),
        }

    async def _bring_to_standstill(self, victim: Node, faults: contextlib.ExitStack) -> None:
        how = self.random.choice(["kill", "pause"])
        faults.enter_context(self.run.event(f"{how} of {victim.node_id}"))
        if how == "kill":
            await victim.end(signal.SIGKILL)
            faults.callback(victim.begin)
        else:
            victim.signal(signal.SIGSTOP)
            faults.callback(victim.signal, signal.SIGCONT)

    async def _controller_away(self) -> None:
        await self._require_writes(self._nodes)
        ports = set(self.run.cluster.controller_ports.values())
        with self.run.event("no controller can be reached"), self._links.holding(lambda flow: flow.port in ports):
            await asyncio.sleep(NOTICED_S)
            # A change that only some nodes have received must wait for a controller.
            states = await asyncio.to_thread(probes.states, self._nodes)
            await self._require_writes(self._nodes, excused=[index for index in states if len(states[index]) > 1])

    async def _forget(self) -> None:
        self._forget_connections()
        await self._require_writes(self._nodes)

    def _forget_connections(self) -> None:
        with self.run.event("a firewall forgets the connections between nodes"):
            self._links.forget_connections()

    async def _cut_all_links(self) -> None:
        with self.run.event("all links between nodes are cut"), self._links.holding(lambda flow: True):
            await asyncio.sleep(NOTICED_S)
            await self._require_no_writes(self._nodes)
        await self._require_writes(self._nodes)

    # --- checks ---

    async def _require_writes(self, healthy: Sequence[Node], excused: Sequence[int] = ()) -> None:
        run, ids = self.run, {node.node_id for node in healthy}
        waiting = set(range(probes.PARTITIONS)) - set(excused)
        with run.event(f"wait for writes on {sorted(ids)}") as event:
            while True:
                # A sick node may keep the partitions that it can still serve.
                for node in sorted(self._nodes, key=lambda node: node not in healthy):
                    if waiting:
                        waiting -= await asyncio.to_thread(probes.accepted, node, -1)
                states = await asyncio.to_thread(probes.states, healthy)
                waiting -= {index for index in states if not any(ids & isr for _, isr in states[index])}
                if not waiting or run.now() > event.began + WRITABLE_WITHIN_S:
                    break
                await asyncio.sleep(POLL_S)
        if waiting:
            detail = f"partitions {sorted(waiting)} on the healthy nodes {sorted(ids)} at {run.now():.0f} s: {states}"
            run.anomalies.append(Anomaly("not writable", detail))

    async def _require_no_writes(self, cut_off: Sequence[Node]) -> None:
        for node in cut_off:
            if accepted := await asyncio.to_thread(probes.accepted, node, 1):
                detail = f"node {node.node_id} acknowledges for partitions {sorted(accepted)} at {self.run.now():.0f} s"
                self.run.anomalies.append(Anomaly("stale leader", detail))
