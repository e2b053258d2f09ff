"""Members of a group copy a topic in transactions, which also commit their offsets. Each record is copied once."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from random import Random

from histories.actors import ABORTED_SHARE, fork, together, transactional, write
from histories.checks import copies
from histories.groups import MEMBERS, Group
from histories.history import Anomaly, Send
from histories.log_model import LogModel
from histories.plan import Feature
from histories.session import Draft
from millstream.broker.client.offsets import committed_offsets

SOURCE, TARGET = "originals", "copies"


class ExactlyOnce(Feature):
    share = 0.4

    async def prepare(self) -> None:
        await self.run.create_topic(SOURCE, self.random)
        await self.run.create_topic(TARGET, self.random)
        self.run.complete_topics |= {SOURCE, TARGET}
        self._group = Group.chosen(self.run, self.random, "copiers", SOURCE)

    async def work(self) -> None:
        run, random = self.run, self.random
        copiers = [self._copy(fork(random), number, lambda: run.is_active) for number in range(MEMBERS)]
        await together([*copiers, write(run, fork(random), random.choice(run.clients), [SOURCE])])

    async def finish(self) -> None:
        self._originals = [send for send in self.run.history.of(Send) if send.partition[0] == SOURCE]
        placed = sorted((send.partition, send.offset) for send in self._originals if send.offset is not None)
        ends = {partition: offset + 1 for partition, offset in placed}
        behind = dict(ends)

        async def lag() -> object:
            reached = await self.run.cluster.administer(lambda client: committed_offsets(client, self._group.name))
            for partition in [each for each in behind if reached.get(each, 0) >= ends[each]]:
                del behind[partition]
            return behind

        await together([self._copy(self.random, 0, lambda: bool(behind)), self.run.until_none("not consumed", lag)])

    def check(self, model: LogModel) -> Iterable[Anomaly]:
        return copies(model, self._originals, TARGET)

    async def _copy(self, random: Random, number: int, goes_on: Callable[[], bool]) -> None:
        run = self.run
        while goes_on():
            client, targets = random.choice(self._group.clients), run.partitions(TARGET)
            async with transactional(run, client, f"copier-{number}", **self._group.member_settings(random)) as session:
                # While the run is active, members leave after some time.
                leaves_at = run.now() + random.uniform(5, 25)
                while goes_on() and not (run.is_active and run.now() > leaves_at):
                    if records := await session.poll():
                        await session.begin()
                        await session.send([Draft(random.choice(targets), record.id) for record in records])
                        await session.end(commit=random.random() > ABORTED_SHARE, consumed=records)
                    await run.pause(random)
            await run.pause(random)
