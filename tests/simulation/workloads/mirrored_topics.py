"""Clients of a topic that is copied from another cluster, and becomes an ordinary one during the run.

Producers try to write all the time. Consumers read the copy, and continue with the records of this cluster.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING

from millstream.broker.controller.mirrors import Change, SetMirror, SetTopicState
from millstream.broker.extensions.mirrors.mirrors import Mirrors
from millstream.broker.metadata import EMPTY_IMAGE, MetadataImage, MirrorState, MirrorTopic
from millstream.broker.node.node import Node
from millstream.protocol import TopicPartition
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.fetch import FetchRequest
from simulation.clients import Client, ClientContext, Consumer, IdempotentProducer, ReplicaMover
from simulation.invariants.history import History
from simulation.machines.mirror_source import CLUSTER_ID, SimulatedSource, use_simulated_sources
from simulation.workloads.workload import RunningClients

if TYPE_CHECKING:
    from simulation.machines.cluster import SimulatedCluster

MIRROR = "main"
TOPIC = "copied"
PRODUCER_PAUSE_S = 0.1
CONSUMER_PAUSE_S = 0.1
COMMAND_PAUSE_S = 0.5
# When the copy becomes an ordinary topic.
COPIED_S_MAX = 8.0
SETTINGS = {
    "bootstrap.servers": "source:9092",
    "topics.include": TOPIC,
    "fetch.backoff.ms": "50",
    "mirror.failed.retry.max.backoff.ms": "500",
    "mirror.metadata.refresh.interval.ms": "300",
}


class MirrorOperator(Client):
    """Creates the mirror, lets it pause and continue, and ends it."""

    def __init__(self, name: str, context: ClientContext, cluster: SimulatedCluster, source: SimulatedSource) -> None:
        super().__init__(name, context)
        self._cluster = cluster
        self._source = source
        self._image = EMPTY_IMAGE

    async def run(self) -> None:
        await self._repeat(SetMirror(MIRROR, CLUSTER_ID, SETTINGS, is_new=True), lambda: self._has_mirror)
        await self._repeat(None, lambda: self._copy is not None)
        for _ in range(self.rng.randrange(3)):
            await self.pause(self.rng.uniform(0, COPIED_S_MAX / 3))
            for state in (MirrorState.PAUSED, MirrorState.MIRRORING):
                await self._repeat(self._change_to(state), lambda state=state: self._copy.state == state)  # type: ignore[misc]
        await self.pause(self.rng.uniform(0, COPIED_S_MAX / 3))
        await self._repeat(self._change_to(MirrorState.STOPPING), lambda: self._copy.state == MirrorState.STOPPED)
        self._source.stop()
        self.close()

    async def _repeat(self, change: Change | None, is_done: Callable[[], bool]) -> None:
        """A command may be lost, or carried out without an answer."""

        async def attempt() -> str | None:
            if is_done():
                return None
            self._command(change)
            await self.pause(self.rng.uniform(0, COMMAND_PAUSE_S))
            return "it is not done yet"

        await self.retry(f"{change}", attempt)

    def _command(self, change: Change | None) -> None:
        ready = [broker for broker in self._cluster.running if broker.has_joined and not broker.is_paused]
        if change is not None and ready:
            broker = self.rng.choice(ready)
            assert broker.process is not None and broker.node is not None
            broker.process.spawn(carry_out(broker.node, change))

    def _change_to(self, state: MirrorState) -> SetTopicState:
        return SetTopicState(MIRROR, [self._copy.topic_id], state)

    def _newest(self) -> MetadataImage:
        """The newest metadata that a node has had so far. It is kept here, because all nodes may be down."""
        images = [self._image, *(broker.image for broker in self._cluster.running)]
        self._image = max(images, key=lambda image: image.metadata_offset)
        return self._image

    @property
    def _has_mirror(self) -> bool:
        return MIRROR in self._newest().mirrors

    @property
    def _copy(self) -> MirrorTopic:
        return next(iter(self._newest().mirror_topics.values()), None)  # type: ignore[return-value]


class CopyReader(Consumer):
    """Also reads the records of transactions that are open or aborted."""

    def _request(self, epoch: int) -> FetchRequest:
        request = super()._request(epoch)
        request.isolation_level = 0
        return request


async def carry_out(node: Node, change: Change) -> None:
    mirroring = node._optional._mirroring
    if mirroring is not None:
        mirrors: Mirrors = mirroring._mirrors or mirroring._begin()
        with contextlib.suppress(KafkaError):
            await mirrors.change(change)


class MirrorClients(RunningClients):
    async def run(self, client: Client) -> None:
        await client.run()  # the mirror creates the topic

    @property
    def are_done(self) -> bool:
        """Consumers of committed records can read everything, although the source had open transactions."""
        return super().are_done and not any(
            partition.last_stable_offset < partition.high_watermark
            for broker in self._cluster.running
            for partition in broker.table or ()
            if partition.leading is not None
        )


def start_mirror_clients(cluster: SimulatedCluster, history: History, rng: Random) -> MirrorClients:
    rng = Random(rng.getrandbits(64))
    partitions: list[TopicPartition] = [(TOPIC, index) for index in range(rng.choice((1, 2)))]
    use_simulated_sources(cluster.world)
    source = SimulatedSource(cluster.world, history, Random(rng.getrandbits(64)), TOPIC, len(partitions))
    cluster.world.mirror_source = source

    def context() -> ClientContext:
        return ClientContext(cluster.bootstrap, history, Random(rng.getrandbits(64)))

    clients: list[Client] = [
        MirrorOperator("operator", context(), cluster, source),
        *(IdempotentProducer(f"p{number}", context(), partitions, pause_s=PRODUCER_PAUSE_S) for number in (1, 2)),
        *(CopyReader(f"c{number}", context(), rng.choice(partitions), pause_s=CONSUMER_PAUSE_S) for number in (1, 2)),
    ]
    if rng.random() < 0.3:
        nodes = sorted(cluster.brokers)
        clients.append(ReplicaMover("mover", context(), partitions, node_ids=nodes, replication_factor=3))
    running = MirrorClients(cluster, clients, TOPIC, partitions=len(partitions), replicas=3)
    running.start()
    return running
