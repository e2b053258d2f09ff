"""The object store: five calls that every provider has.

Objects are never changed. Calls may be cancelled, and an object then exists completely or not at all.
"""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Sequence
from typing import Protocol

import msgspec

from millstream.broker.metadata import RemoteSegment
from millstream.wal import CorruptionError


class ObjectStoreError(Exception):
    """The object store did not do what was requested. The same call may succeed later.

    `cause` is for health warnings. Unlike the message, it has no names of objects and no durations."""

    def __init__(self, message: str = "", cause: str = "") -> None:
        super().__init__(message)
        self.cause = cause


class ObjectMissing(ObjectStoreError):
    """The requested object does not exist, for example because it was deleted after the caller learned its key."""

    def __init__(self, message: str = "", cause: str = "an object does not exist") -> None:
        super().__init__(message, cause)


class BucketMissing(ObjectStoreError):
    """The server does not have the bucket. That says nothing about its objects: the address may be wrong."""


class ObjectsRefused(ObjectStoreError):
    """The store has responded, and will do the same until an operator acts, such as for a missing permission."""


class ObjectStore(Protocol):
    """The interface of an object store.

    All methods raise ObjectStoreError, also if the store does not respond in time. Keys are relative to the configured
    URL."""

    async def put(self, key: str, parts: AsyncIterator[bytes]) -> None: ...

    async def get_range(self, key: str, start: int, end: int) -> bytes:
        """Returns the bytes from `start` to `end`, exclusive. Raises ObjectMissing."""
        ...

    async def list(self, prefix: str) -> list[str]:
        """Returns the keys below the folder `prefix`."""
        ...

    async def delete(self, keys: Sequence[str]) -> None:
        """Delete objects. Those that do not exist are ignored."""
        ...

    async def head(self, key: str) -> int | None:
        """Returns the size of an object, or None if it does not exist."""
        ...


async def get_complete_range(store: ObjectStore, key: str, start: int, end: int) -> bytes:
    """Like `get_range`, but fails if the response has fewer bytes than requested.

    Raises CorruptionError if the stored object is too short, and ObjectStoreError if only the response is."""
    data = await store.get_range(key, start, end)
    if len(data) == end - start:
        return data
    size = await store.head(key)
    if size is not None and size < end:
        raise CorruptionError(f"{key} is damaged: it has only {size} bytes")
    raise ObjectStoreError(f"{key}: the response has {len(data)} of {end - start} bytes")


async def get_object(store: ObjectStore, key: str) -> bytes:
    """Returns a small object. Raises ObjectMissing."""
    size = await store.head(key)
    if size is None:
        raise ObjectMissing(f"{key} does not exist")
    return await get_complete_range(store, key, 0, size) if size else b""


async def one_part(data: bytes) -> AsyncIterator[bytes]:
    yield data


async def rejoined(first: bytes, second: bytes, rest: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """All parts of an object, after the caller has read two of them."""
    yield first
    yield second
    async for part in rest:
        yield part


# How a remote segment is laid out in the object store.
#
# Every remote segment has two objects:
#
# | object | content |
# |---|---|
# | `TOPIC_ID/PARTITION/WRITER-BASE_OFFSET-SEGMENT_ID.log` | the segment file, byte for byte |
# | `TOPIC_ID/PARTITION/WRITER-BASE_OFFSET-SEGMENT_ID.indexes` | `SegmentIndexes` as MessagePack |
#
# WRITER has the owning cluster and the leader epoch, see `metadata.writer_of`. Ids are hexadecimal. The segment id is
# new for each attempt, so no attempt overwrites the objects of another one.

LOG = ".log"
INDEXES = ".indexes"
# A folder also has the temporary files of uploads that were interrupted.
_SEGMENT_KEY = re.compile(r"[0-9a-f]{32}/[0-9]+/([0-9]{10,19})-([0-9]{20})-([0-9a-f]{32})\.(log|indexes)(\.tmp)?")
_PROBE_KEY = re.compile(r"[0-9a-f]{32}/[0-9]+/([0-9]{1,9})-[0-9a-f]{32}\.probe(\.tmp)?")


class SegmentIndexes(msgspec.Struct, frozen=True):
    """The indexes and state that are stored beside a remote segment, each in the format of its local file."""

    offset_index: bytes
    time_index: bytes
    # The transactions that were aborted by a marker in this segment.
    transaction_index: bytes
    # The producer state at the end of the segment. Empty if there are no producers.
    producer_snapshot: bytes
    # The leader epochs up to the end of the segment.
    leader_epochs: bytes


def decode_indexes(data: bytes, key: str) -> SegmentIndexes:
    """Decode the `.indexes` object of a remote segment. Raises CorruptionError if `data` is not one."""
    try:
        return msgspec.msgpack.decode(data, type=SegmentIndexes)
    except msgspec.DecodeError as error:
        raise CorruptionError(f"{key} is damaged: {error}") from error


def topic_prefix(topic_id: bytes) -> str:
    return topic_id.hex()


def partition_prefix(topic_id: bytes, partition: int) -> str:
    return f"{topic_id.hex()}/{partition}"


def object_key(topic_id: bytes, partition: int, segment: RemoteSegment, suffix: str) -> str:
    name = f"{segment.writer:010d}-{segment.base_offset:020d}-{segment.segment_id.hex()}"
    return f"{partition_prefix(topic_id, partition)}/{name}{suffix}"


def probe_key(topic_id: bytes, partition: int, owner: int, probe_id: bytes) -> str:
    """The key of an object that only tests the store."""
    return f"{partition_prefix(topic_id, partition)}/{owner}-{probe_id.hex()}.probe"


def probes_of(owner: int, keys: Sequence[str]) -> list[str]:
    return [key for key in keys if (found := _PROBE_KEY.fullmatch(key)) and int(found[1]) == owner]


def object_keys(topic_id: bytes, partition: int, segment: RemoteSegment) -> list[str]:
    return [object_key(topic_id, partition, segment, suffix) for suffix in (LOG, INDEXES)]


def partition_of_key(key: str) -> tuple[bytes, int]:
    """Returns the topic id and the partition in the name of an object."""
    topic_id, partition, _ = key.split("/")
    return bytes.fromhex(topic_id), int(partition)


def segment_of_key(key: str) -> RemoteSegment | None:
    """An empty segment with the id, writer and base offset in the name of an object. None for other kinds of names."""
    if (found := _SEGMENT_KEY.fullmatch(key)) is None:
        return None
    offset = int(found[2])
    return RemoteSegment(bytes.fromhex(found[3]), int(found[1]), offset, offset, offset, 0, -1, 0, ())
