"""The store of the settings, together with the server that a conflicting environment variable names.

That server may have segments of this cluster. It is asked for objects that the settings' server does not deliver, and
gets all listings and deletions. Nothing is written to it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import TypeVar

from millstream.broker.extensions.tiering.cloud_variables import Conflict
from millstream.broker.extensions.tiering.object_store import (
    BucketMissing,
    ObjectMissing,
    ObjectsRefused,
    ObjectStore,
    ObjectStoreError,
)

T = TypeVar("T")


class FallbackStore:
    def __init__(self, store: ObjectStore, other: ObjectStore, conflicts: Sequence[Conflict]) -> None:
        self.conflicts = conflicts
        self._store = store
        self._other = other
        self._variable = next(each.variable for each in conflicts if each.is_address)
        self._other_has_objects = False
        # While the settings' server is down, it is asked last. Otherwise each read would wait for its retries.
        self._is_down = False

    async def put(self, key: str, parts: AsyncIterator[bytes]) -> None:
        await self._store.put(key, parts)
        self._is_down = False

    async def get_range(self, key: str, start: int, end: int) -> bytes:
        return await self._from_either(lambda store: store.get_range(key, start, end))

    async def head(self, key: str) -> int | None:
        async def size_in(store: ObjectStore) -> int:
            if (size := await store.head(key)) is None:
                raise ObjectMissing
            return size

        with suppress(ObjectMissing):
            return await self._from_either(size_in)
        return None

    async def list(self, prefix: str) -> list[str]:
        keys = await self._store.list(prefix)
        with self._unless_foreign():
            keys += await self._from_other(lambda store: store.list(prefix))
        return sorted(set(keys))

    async def delete(self, keys: Sequence[str]) -> None:
        await self._store.delete(keys)
        with self._unless_foreign():
            await self._from_other(lambda store: store.delete(keys))

    @contextmanager
    def _unless_foreign(self) -> Iterator[None]:
        """A variable may be meant for another program. The refusals of its server must not hold up retention."""
        try:
            yield
        except (ObjectsRefused, BucketMissing):
            if self._other_has_objects:
                raise

    async def _from_either(self, call: Callable[[ObjectStore], Awaitable[T]]) -> T:
        """An object is missing only if both servers say so."""
        if self._is_down:
            with suppress(ObjectStoreError):
                return await self._from_other(call)
            self._is_down = False
        try:
            return await call(self._store)
        except ObjectMissing:
            return await self._from_other(call)
        except ObjectStoreError:
            with suppress(ObjectStoreError):
                result = await self._from_other(call)
                self._is_down = True
                return result
            raise

    async def _from_other(self, call: Callable[[ObjectStore], Awaitable[T]]) -> T:
        try:
            result = await call(self._other)
        except ObjectMissing:
            raise
        except ObjectStoreError as error:
            where = f"at the server of {self._variable}"
            raise type(error)(f"{where}: {error}", f"{where}: {error.cause}") from None
        self._other_has_objects |= bool(result)
        return result
