"""A bit flips in a closed segment of one replica, and the others have the right bytes. In the end, all have them.

The topic is read only at the end: no broker can keep consumers from damage that it has not found yet."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import ClassVar

from histories.actors import fork, together, transact, write
from histories.cluster import Broker, Shape
from histories.plan import Feature
from histories.run import ADMIN_ERRORS
from histories.segment_files import batches, read_replica, segments
from millstream.protocol import TopicPartition

TOPIC = "archive"
# Positions in a batch. No checksum covers the base offset and the length, or the leader epoch after them.
OFFSET_AND_LENGTH = range(12)
FIRST_CHECKED = 17


class FlippedBits(Feature):
    share = 0.4
    settings: ClassVar = {"log.check.interval.ms": "3000"}

    @staticmethod
    def fits(shape: Shape, broker: Broker) -> bool:
        return shape.nodes > 1 and not broker.kafka_version

    async def prepare(self) -> None:
        await self.run.create_topic(TOPIC, self.random, is_compacted=self.random.random() < 0.5)

    async def work(self) -> None:
        run, random = self.run, self.random
        producers = [act(run, fork(random), random.choice(run.clients), [TOPIC]) for act in (write, transact)]
        await together([*producers, self._flip_bits()])

    async def finish(self) -> None:
        async def damage() -> object:
            return [place for partition in self.run.partitions(TOPIC) for place in (await self._replicas(partition))[1]]

        await self.run.until_none("damaged replica", damage)

    async def _flip_bits(self) -> None:
        while await self.run.goes_on_after(self.random.uniform(2, 8)):
            partition = self.random.choice(self.run.partitions(TOPIC))
            with contextlib.suppress(*ADMIN_ERRORS, FileNotFoundError):
                directories, damage = await self._replicas(partition)
                if len(directories) > 1 and not damage and (closed := segments(self.random.choice(directories))[:-1]):
                    self._flip(self.random.choice(closed))

    async def _replicas(self, partition: TopicPartition) -> tuple[list[Path], list[str]]:
        """The directories of the replicas that are in sync, and the damage in those of all replicas."""
        cluster = self.run.cluster
        [topic] = await cluster.administer(lambda client: client.topics([TOPIC]))
        found = [each for each in topic.partitions if each.partition_index == partition[1]]
        everywhere = [cluster.directory_of(id, partition) for each in found for id in each.replica_nodes]
        damage = [place for directory in everywhere for place in read_replica(directory, partition).damage]
        return [cluster.directory_of(id, partition) for each in found for id in each.isr_nodes], damage

    def _flip(self, file: Path) -> None:
        random = self.random
        with file.open("r+b") as opened:
            if not (stored := list(batches(opened.read()))):
                return
            start, data = random.choice(stored)
            # A compacted log has gaps, so another base offset may look right.
            is_unchecked = not self.run.topics[TOPIC].is_compacted and random.random() < 0.25
            index = random.choice(OFFSET_AND_LENGTH if is_unchecked else range(FIRST_CHECKED, len(data)))
            with self.run.event(f"flip a bit of byte {index} of the batch at {start} in {file}"):
                opened.seek(start + index)
                opened.write(bytes([data[index] ^ (1 << random.randrange(8))]))
