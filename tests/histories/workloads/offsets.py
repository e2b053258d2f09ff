"""Each client commits rising offsets for a group of its own. An acknowledged offset never goes back."""

from __future__ import annotations

import contextlib
import itertools
from random import Random

from histories.actors import fork, together
from histories.clients import ClientProgram
from histories.history import OffsetRead
from histories.plan import Feature
from histories.run import ADMIN_ERRORS
from histories.session import opened, position
from millstream.broker.client.offsets import committed_offsets

PARTITION = ("positions", 0)


class Offsets(Feature):
    share = 0.3

    async def prepare(self) -> None:
        await self.run.create_topic(PARTITION[0], self.random, partitions=1)

    async def work(self) -> None:
        await together(self._commit(fork(self.random), client) for client in self.run.clients)

    async def finish(self) -> None:
        for client in self.run.clients:
            await self.run.until_none("offsets are not served", lambda group=client.name: self._read(group))

    async def _commit(self, random: Random, client: ClientProgram) -> None:
        run, offsets = self.run, itertools.count(1)
        while run.is_active:
            async with opened(
                run, client, group=client.name, assign=[position(PARTITION)], read_committed=True
            ) as session:
                while await run.goes_on_after(random.uniform(0, 1)):
                    await session.commit(PARTITION, next(offsets))
                    await run.pause(random)
                    with contextlib.suppress(*ADMIN_ERRORS):
                        await self._read(client.name)
            await run.pause(random)

    async def _read(self, group: str) -> None:
        with self.run.recording(OffsetRead(group=group, partition=PARTITION)) as read:
            found = await self.run.cluster.administer(lambda client: committed_offsets(client, group))
            read.offset = found.get(PARTITION, -1)
