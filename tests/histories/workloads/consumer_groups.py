"""A consumer group with automatic commits reads every committed record at least once."""

from __future__ import annotations

from histories.actors import fork, together, transact, write
from histories.groups import Group
from histories.plan import Feature


class ConsumerGroups(Feature):
    share = 0.4

    async def prepare(self) -> None:
        await self.run.create_topic("events", self.random, partitions=3)
        self._group = Group.chosen(self.run, self.random, "readers", "events")

    async def work(self) -> None:
        run, random = self.run, self.random
        producers = [act(run, fork(random), random.choice(run.clients), ["events"]) for act in (write, transact)]
        await together([*producers, self._group.consume(fork(random))])

    async def finish(self) -> None:
        await self._group.catch_up(self.random)
