"""Groups whose members come and go, and read one topic."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from random import Random
from typing import Any

from histories.actors import fork, together
from histories.checks import unconsumed
from histories.clients import ClientProgram
from histories.log_model import LogModel
from histories.run import Run
from histories.session import opened

MEMBERS = 2


@dataclass
class Group:
    run: Run
    name: str
    topic: str
    clients: Sequence[ClientProgram]
    protocols: Sequence[str]

    @classmethod
    def chosen(cls, run: Run, random: Random, name: str, topic: str) -> Group:
        """Of the classic protocol, the newer one, or both.

        Classic members of different clients have no assignor in common by default, so they are not mixed."""
        protocols = random.choice([["classic"], ["consumer"], ["classic", "consumer"]])
        return cls(run, name, topic, [random.choice(run.clients)] if "classic" in protocols else run.clients, protocols)

    def member_settings(self, random: Random) -> dict[str, Any]:
        settings = {"group": self.name, "protocol": random.choice(self.protocols), "subscribe": [self.topic]}
        return settings | {"read_committed": True, "fetch_bytes": self.run.fetch_bytes}

    async def consume(self, random: Random) -> None:
        """While the run is active."""
        await together(self._members(fork(random)) for _ in range(MEMBERS))

    async def catch_up(self, random: Random) -> None:
        """A last member must get every committed record that no member has read."""

        async def missing() -> object:
            while await session.poll():
                pass
            return [send.id for send in unconsumed(LogModel(self.run.history), self.name, self.topic)]

        async with opened(self.run, random.choice(self.clients), **self.member_settings(random)) as session:
            await self.run.until_none("not consumed", missing)

    async def _members(self, random: Random) -> None:
        while self.run.is_active:
            async with opened(self.run, random.choice(self.clients), **self.member_settings(random)) as session:
                for _ in range(random.randint(5, 40)):
                    if self.run.is_active:
                        await session.poll()
                        await self.run.pause(random)
