"""A simulated object store for all brokers of a world.

It is slow, and it fails often: a request is lost, or its response. A request that has left its broker is carried out
even if the broker is then paused or killed. Objects are never lost.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator, Mapping, Sequence
from typing import TYPE_CHECKING, Any, TypeVar

from millstream.broker.extensions.tiering.object_store import (
    LOG,
    ObjectMissing,
    ObjectsRefused,
    ObjectStoreError,
    object_key,
    object_keys,
)
from millstream.broker.metadata import RemoteLog, RemoteSegment

if TYPE_CHECKING:
    from simulation.machines.cluster import SimulatedCluster
    from simulation.machines.process import Process
    from simulation.machines.world import World

T = TypeVar("T")

# How long a request or a response is on its way. Most are fast.
WAY_S = (0.001, 0.002, 0.005, 0.01, 0.5)
LOST_SHARE = 0.05


class SimulatedObjectStore:
    """`objects` has their content by key."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.rng = random.Random(world.rng.getrandbits(64))
        self.objects: dict[str, bytes] = {}
        self.requests: Counter[str] = Counter()
        # The names of the methods that fail.
        self.refused: set[str] = set()
        # The names of the methods whose requests wait for ever.
        self.unanswered: set[str] = set()

    def put(self, key: str, data: bytes) -> None:
        assert key not in self.objects, f"{key} would be overwritten"
        self.objects[key] = data

    def get_range(self, key: str, start: int, end: int) -> bytes:
        if key not in self.objects:
            raise ObjectMissing(f"{key} does not exist")
        return self.objects[key][start:end]

    def list(self, prefix: str) -> list[str]:
        keys = sorted(key for key in self.objects if key.startswith(f"{prefix}/"))
        if any("//" in key for key in keys):
            raise ObjectsRefused(f"{prefix}: Encountered object with invalid path")  # as obstore does
        return keys

    def delete(self, keys: Sequence[str]) -> None:
        for key in keys:
            self.objects.pop(key, None)

    def head(self, key: str) -> int | None:
        return None if key not in self.objects else len(self.objects[key])


def open_object_store(process: Process, url: str, options: Mapping[str, str]) -> ObjectStoreClient:
    """All brokers of a world have the same store."""
    world = process.world
    if world.object_store is None:
        world.object_store = SimulatedObjectStore(world)
    return ObjectStoreClient(world.object_store, process)


def copied_data(
    world: World, topic_id: bytes, partition: int, copies: RemoteLog
) -> Iterator[tuple[RemoteSegment, bytes]]:
    """Yields each readable segment with the content of its file."""
    assert world.object_store is not None
    for segment in copies.segments:
        yield segment, world.object_store.objects[object_key(topic_id, partition, segment, LOG)]


class ObjectStoreClient:
    """The `ObjectStore` of one broker process."""

    def __init__(self, store: SimulatedObjectStore, process: Process) -> None:
        self._store = store
        self._process = process

    async def put(self, key: str, parts: AsyncIterator[bytes]) -> None:
        data = b"".join([part async for part in parts])
        await self._request("put", lambda: self._store.put(key, data))

    async def get_range(self, key: str, start: int, end: int) -> bytes:
        return await self._request("get_range", lambda: self._store.get_range(key, start, end))

    async def list(self, prefix: str) -> list[str]:
        return await self._request("list", lambda: self._store.list(prefix))

    async def delete(self, keys: Sequence[str]) -> None:
        await self._request("delete", lambda: self._store.delete(keys))

    async def head(self, key: str) -> int | None:
        return await self._request("head", lambda: self._store.head(key))

    async def _request(self, name: str, act: Callable[[], T]) -> T:
        store, rng = self._store, self._store.rng
        store.requests[name] += 1
        answer: asyncio.Future[Any] = self._process.loop.create_future()
        is_carried_out, is_answered = rng.random() >= LOST_SHARE, rng.random() >= LOST_SHARE

        def arrive() -> None:
            result: Any = None
            if is_carried_out and name not in store.refused:
                try:
                    result = act()
                except ObjectStoreError as error:
                    result = error
            if not (is_carried_out and is_answered) or name in store.refused:
                result = ObjectStoreError("the connection was closed", f"no response to {name}")
            store.world.after(rng.choice(WAY_S), self._process.loop.call_soon, settle, result)

        def settle(result: Any) -> None:
            if answer.done():
                return
            if isinstance(result, ObjectStoreError):
                answer.set_exception(result)
            else:
                answer.set_result(result)

        if name not in store.unanswered:
            store.world.after(rng.choice(WAY_S), arrive)
        found: T = await answer
        return found


def store_has_only_copies(cluster: SimulatedCluster) -> bool:
    """Whether the object store has exactly the objects that the metadata names."""
    store = cluster.world.object_store
    if store is None:
        return True
    image = max((broker.image for broker in cluster.brokers.values()), key=lambda image: image.metadata_offset)
    named = {
        key
        for (topic_id, partition), copies in image.remote_logs.items()
        for segment in copies.segments
        for key in object_keys(topic_id, partition, segment)
    }
    return named == set(store.objects)
