"""An object store in memory. Tests let it fail, or hold its responses back."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence

from millstream.broker.extensions.tiering.object_store import ObjectMissing, ObjectStoreError


class MemoryStore:
    """`reads` has every call of `get_range`. While `held_back` is set, reads wait for it."""

    def __init__(self) -> None:
        self.objects: dict[str, bytes] = {}
        self.reads: list[tuple[str, int, int]] = []
        self.error = ""
        self.latency_s = 0.0
        self.held_back: asyncio.Event | None = None
        self.response_bytes_max: int | None = None

    async def put(self, key: str, parts: AsyncIterator[bytes]) -> None:
        self._check()
        self.objects[key] = b"".join([part async for part in parts])

    async def get_range(self, key: str, start: int, end: int) -> bytes:
        self.reads.append((key, start, end))
        if self.latency_s:
            await asyncio.sleep(self.latency_s)
        if self.held_back is not None:
            await self.held_back.wait()
        self._check()
        if key not in self.objects:
            raise ObjectMissing(f"{key} does not exist")
        return self.objects[key][start:end][: self.response_bytes_max]

    async def list(self, prefix: str) -> list[str]:
        self._check()
        return [key for key in self.objects if key.startswith(f"{prefix}/")]

    async def delete(self, keys: Sequence[str]) -> None:
        self._check()
        for key in keys:
            self.objects.pop(key, None)

    async def head(self, key: str) -> int | None:
        self._check()
        return len(self.objects[key]) if key in self.objects else None

    def _check(self) -> None:
        if self.error:
            raise ObjectStoreError(self.error)
