"""Every client appends to one topic with idempotence, and one without it, which is the default of librdkafka."""

from __future__ import annotations

from histories.actors import fork, read, together, write
from histories.plan import Feature


class Appends(Feature):
    share = 1.0

    async def prepare(self) -> None:
        await self.run.create_topic("appends", self.random)

    async def work(self) -> None:
        run, random, topics = self.run, self.random, ["appends"]
        writers = [write(run, fork(random), client, topics) for client in run.producers]
        plain = write(run, fork(random), random.choice([run.clients[0], *run.clients]), topics, idempotent=False)
        await together([*writers, plain, read(run, fork(random), topics)])
