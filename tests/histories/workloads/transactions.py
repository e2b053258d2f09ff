"""Every client commits and aborts transactions over two topics, beside a producer without transactions."""

from __future__ import annotations

from histories.actors import fork, read, together, transact, write
from histories.plan import Feature

TOPICS = ["debits", "credits"]


class Transactions(Feature):
    async def prepare(self) -> None:
        for topic in TOPICS:
            await self.run.create_topic(topic, self.random, partitions=self.random.randint(1, 2))

    async def work(self) -> None:
        run, random = self.run, self.random
        producers = [transact(run, fork(random), client, TOPICS) for client in run.clients]
        plain = write(run, fork(random), random.choice(run.clients), TOPICS)
        await together([*producers, plain, read(run, fork(random), TOPICS)])
