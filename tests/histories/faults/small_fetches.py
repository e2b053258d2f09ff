"""Consumers and followers ask for less than many batches have, so responses end inside transactions and batches."""

from __future__ import annotations

from typing import ClassVar

from histories.plan import Feature


class SmallFetches(Feature):
    share = 0.3
    settings: ClassVar = {"replica.fetch.max.bytes": "700", "replica.fetch.response.max.bytes": "2000"}

    async def prepare(self) -> None:
        self.run.fetch_bytes = self.random.choice([1024, 4096])
