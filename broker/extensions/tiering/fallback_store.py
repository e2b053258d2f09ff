"""The store of the settings, together with the one to which conflicting environment variables lead.

Releases up to 0.10.0 obeyed such variables, so their uploads may be reachable only through them. Nothing new is written
to another server.

| the variables have | their store is used |
|---|---|
| other credentials | for a call that the server refuses with the credentials of the settings |
| another address | for objects that the settings' server does not deliver, and for all listings and deletions |

A variable may complete the credentials of the settings, which the server then never accepts alone. Once it has accepted
them, a refused upload or deletion stays refused: the operator may have withheld that permission on purpose.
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
    one_part,
    rejoined,
)

T = TypeVar("T")


class FallbackStore:
    def __init__(self, store: ObjectStore, former: ObjectStore, conflicts: Sequence[Conflict]) -> None:
        self.conflicts = conflicts
        self._store = store
        self._former = former
        # The variable with another address, or "".
        self._elsewhere = next((each.variable for each in conflicts if each.is_address), "")
        self._former_has_objects = False
        # While the settings' server is down, it is asked last. Otherwise each read would wait for its retries.
        self._is_down = False
        # The stores whose credentials the server has accepted. Used only if both have the same server.
        self._accepted: set[ObjectStore] = set()

    async def put(self, key: str, parts: AsyncIterator[bytes]) -> None:
        if self._elsewhere or self._store in self._accepted:
            await self._store.put(key, parts)
            self._is_down = False
        elif self._former in self._accepted:
            await self._former.put(key, parts)
        else:
            # Only an object of one part can be sent twice. The upload of each segment begins with such an object.
            first, second = await anext(parts, b""), await anext(parts, None)
            if second is None:
                await self._with_either_credentials(lambda store: store.put(key, one_part(first)))
            else:
                await self._store.put(key, rejoined(first, second, parts))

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
        if not self._elsewhere:
            return await self._with_either_credentials(lambda store: store.list(prefix))
        keys = await self._store.list(prefix)
        with self._unless_foreign():
            keys += await self._from_former(lambda store: store.list(prefix))
        return sorted(set(keys))

    async def delete(self, keys: Sequence[str]) -> None:
        if self._elsewhere:
            await self._store.delete(keys)
            with self._unless_foreign():
                await self._from_former(lambda store: store.delete(keys))
        elif self._store in self._accepted:
            await self._store.delete(keys)
        elif keys:  # without a request, the server has accepted nothing
            await self._with_either_credentials(lambda store: store.delete(keys))

    async def _with_either_credentials(self, call: Callable[[ObjectStore], Awaitable[T]]) -> T:
        try:
            return await self._noting_acceptance(self._store, call)
        except ObjectsRefused as refusal:
            try:
                return await self._noting_acceptance(self._former, call)
            except ObjectStoreError:
                if self._former in self._accepted:
                    raise
                raise refusal from None

    async def _noting_acceptance(self, store: ObjectStore, call: Callable[[ObjectStore], Awaitable[T]]) -> T:
        try:
            result = await call(store)
        except ObjectMissing:
            self._accepted.add(store)
            raise
        self._accepted.add(store)
        return result

    @contextmanager
    def _unless_foreign(self) -> Iterator[None]:
        """A variable may be meant for another program. The refusals of its server must not hold up retention."""
        try:
            yield
        except (ObjectsRefused, BucketMissing):
            if self._former_has_objects:
                raise

    async def _from_either(self, call: Callable[[ObjectStore], Awaitable[T]]) -> T:
        """With two servers, an object is missing only if both say so."""
        if not self._elsewhere:
            return await self._with_either_credentials(call)
        if self._is_down:
            with suppress(ObjectStoreError):
                return await self._from_former(call)
            self._is_down = False
        try:
            return await call(self._store)
        except ObjectMissing:
            return await self._from_former(call)
        except ObjectStoreError:
            with suppress(ObjectStoreError):
                result = await self._from_former(call)
                self._is_down = True
                return result
            raise

    async def _from_former(self, call: Callable[[ObjectStore], Awaitable[T]]) -> T:
        try:
            result = await call(self._former)
        except ObjectMissing:
            raise
        except ObjectStoreError as error:
            where = f"at the server of {self._elsewhere}"
            raise type(error)(f"{where}: {error}", f"{where}: {error.cause}") from None
        self._former_has_objects |= bool(result)
        return result
