"""Retention by time or by size deletes segments under producers, open transactions and consumers."""

from __future__ import annotations

from histories.actors import fork, read, together, transact, write
from histories.plan import Feature

POLICIES = ({"retention_ms": 2000}, {"retention_ms": 8000}, {"retention_bytes": 5000}, {"retention_bytes": 50_000})


class Retention(Feature):
    share = 0.4

    async def prepare(self) -> None:
        await self.run.create_topic("expiring", self.random, **self.random.choice(POLICIES))

    async def work(self) -> None:
        run, random, topics = self.run, self.random, ["expiring"]
        producers = [act(run, fork(random), random.choice(run.clients), topics) for act in (write, transact)]
        await together([*producers, read(run, fork(random), topics)])
