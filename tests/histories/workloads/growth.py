"""Topics are created, and topics of all workloads get more partitions. Clients use them at once."""

from __future__ import annotations

from functools import partial

from histories.actors import fork, read, together, transact, write
from histories.plan import Feature
from millstream.broker.client.topics import add_partitions
from millstream.protocol import ErrorCode, KafkaError

PARTITIONS_MAX = 4


class Growth(Feature):
    share = 0.4

    async def prepare(self) -> None:
        await self.run.create_topic("new-0", self.random, partitions=1)

    async def work(self) -> None:
        run, random, newest = self.run, self.random, ["new-0"]
        producers = [act(run, fork(random), random.choice(run.clients), newest) for act in (write, transact)]
        await together([*producers, read(run, fork(random), newest), self._grow(newest)])

    async def _grow(self, newest: list[str]) -> None:
        run = self.run
        while await run.goes_on_after(self.random.uniform(2, 8)):
            topic = self.random.choice(list(run.topics.values()))
            if self.random.random() < 0.5 or topic.partitions == PARTITIONS_MAX:
                name = f"new-{len(run.topics)}"
                await run.create_topic(name, self.random, partitions=1)
                newest[:] = [name]
            else:
                add = partial(_add_partitions, topic.name, topic.partitions + 1)
                with run.event(f"add a partition to {topic.name}"):
                    await run.until_none("partition is not created", partial(run.cluster.administer, add))
                topic.partitions += 1


def _add_partitions(topic: str, count: int, client) -> None:
    try:
        add_partitions(client, topic, count)
    except KafkaError as error:
        if error.code is not ErrorCode.INVALID_PARTITIONS:  # an earlier attempt has added it
            raise
