"""Values and tombstones in a compacted topic, with and without transactions. Tombstones expire within the run."""

from __future__ import annotations

from histories.actors import fork, read, together, transact, write
from histories.plan import Feature


class Compaction(Feature):
    async def prepare(self) -> None:
        await self.run.create_topic("table", self.random, is_compacted=True)

    async def work(self) -> None:
        run, random, topics = self.run, self.random, ["table"]
        producers = [transact(run, fork(random), client, topics) for client in random.choices(run.clients, k=2)]
        plain = write(run, fork(random), random.choice(run.clients), topics)
        await together([*producers, plain, read(run, fork(random), topics)])
