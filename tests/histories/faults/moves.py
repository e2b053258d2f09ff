"""Partitions get other replicas and leaders, also those of the coordinators, and also while they are still moving."""

from __future__ import annotations

import contextlib
from functools import partial

from histories.cluster import NODE_ID_STEP, Broker, Shape
from histories.ending import wait_until_in_sync
from histories.plan import Feature
from histories.run import ADMIN_ERRORS
from millstream.broker.client.reassignments import elect_leaders, reassign
from millstream.protocol import TopicPartition


class Moves(Feature):
    share = 0.6

    @staticmethod
    def fits(shape: Shape, broker: Broker) -> bool:
        return shape.nodes * shape.processes > 1

    async def work(self) -> None:
        while await self.run.goes_on_after(self.random.uniform(0.5, 3)):
            with contextlib.suppress(*ADMIN_ERRORS):
                await self._move()

    async def finish(self) -> None:
        """Partitions get a new replica of their final logs. Earlier, later deletions may free a replica that is stuck.

        Removing a replica also removes the evidence of its faults, so most are kept."""
        run, random = self.run, self.random
        ids = sorted(run.cluster.broker_ids())
        replicas = await wait_until_in_sync(run)
        kept = {}
        for partition in run.partitions():
            is_everywhere = len(replicas[partition]) == len(ids) > 1
            kept[partition] = replicas[partition][: -1 if is_everywhere and random.random() < 0.5 else None]
        await self._reassign(kept)
        await self._reassign({each: own + [id for id in ids if id not in own][:1] for each, own in kept.items()})

    async def _reassign(self, replicas: dict[TopicPartition, list[int]]) -> None:
        move = partial(reassign, replicas=replicas)
        with self.run.event(f"move {replicas}"):
            await self.run.until_none("move is refused", lambda: self.run.cluster.administer(move))
        await wait_until_in_sync(self.run)

    async def _move(self) -> None:
        cluster, random = self.run.cluster, self.random
        topic = random.choice(await cluster.administer(lambda client: client.topics(None)))
        partition = (topic.name, random.randrange(len(topic.partitions)))
        # Coordinators need two replicas in sync, also while a node is down.
        count = cluster.replicas if topic.is_internal else random.randint(min(2, cluster.replicas), cluster.replicas)
        nodes = random.sample(cluster.members, count)
        replicas = [node.node_id + NODE_ID_STEP * random.randrange(node.processes) for node in nodes]
        with self.run.event(f"move {partition} to {replicas}"):
            await cluster.administer(lambda client: reassign(client, {partition: replicas}))
            await cluster.administer(lambda client: elect_leaders(client, [partition], unclean=False))
