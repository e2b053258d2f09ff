"""A share group gets every committed record, and no aborted one."""

from __future__ import annotations

from histories.actors import fork, together, transact, write
from histories.groups import Group
from histories.plan import Feature
from millstream.broker.client.configs import Alterations, alter_configs
from millstream.protocol.config_numbers import ResourceType

CONFIGS = {"share.auto.offset.reset": "earliest", "share.isolation.level": "read_committed"}


class ShareGroups(Feature):
    share = 0.3

    async def prepare(self) -> None:
        run = self.run
        await run.create_topic("shared", self.random)
        alterations = Alterations(CONFIGS)

        def configure(client) -> None:
            alter_configs(client, ResourceType.GROUP, "sharers", alterations, validate_only=False)

        await run.until_none("setting is not changed", lambda: run.cluster.administer(configure))
        clients = [client for client in run.clients if client.name != "librdkafka"]
        self._group = Group(run, "sharers", "shared", clients, ["share"])

    async def work(self) -> None:
        run, random = self.run, self.random
        producers = [act(run, fork(random), random.choice(run.clients), ["shared"]) for act in (write, transact)]
        await together([*producers, self._group.consume(fork(random))])

    async def finish(self) -> None:
        await self._group.catch_up(self.random)
