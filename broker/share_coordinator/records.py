"""The records of `__share_group_state`, in Kafka's format: snapshots of share partitions, and updates after them."""

from __future__ import annotations

from base64 import urlsafe_b64encode
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from typing import Any, TypeAlias

from millstream.broker.event_loop.slices import Steps
from millstream.broker.share_coordinator.state_batches import StateBatch, StateBatches
from millstream.protocol.encoding import sliced_encoder
from millstream.protocol.messages import share_group_state
from millstream.protocol.messages.share_state_records import (
    KEYS,
    ShareSnapshotKey,
    ShareSnapshotValue,
    ShareUpdateKey,
    ShareUpdateValue,
)
from millstream.protocol.versioned import VERSION_BYTES, decode_versioned, encode_versioned

# Batches of a long state that are encoded in one step.
BATCHES_PER_STEP = 100
# The start offset of a group that has not read from the partition yet. share.auto.offset.reset decides where it begins.
NO_START_OFFSET = -1
# Keys begin with their type. The rest is the same for both types.
_SNAPSHOT_TYPE, _UPDATE_TYPE = b"\0\0", b"\0\1"


@dataclass(frozen=True, slots=True)
class SharePartitionId:
    """A partition as one share group reads it."""

    group_id: str
    topic_id: bytes
    index: int

    @property
    def coordinator_key(self) -> str:
        """The key for FindCoordinator. Its hash determines the partition of `__share_group_state`, as in Kafka."""
        return f"{self.group_id}:{urlsafe_b64encode(self.topic_id).decode().rstrip('=')}:{self.index}"


@dataclass(frozen=True, slots=True)
class ShareState:
    """The stored state of a share partition.

    All records before `start_offset` are finished: acknowledged or archived. `batches` has the state of later records.
    Records that it does not contain were never delivered, or their delivery had no result yet.

    `state_epoch` is that of the group when the state was initialized. `leader_epoch` is that of the last reader.
    `delivery_complete_count` is the number of finished records from `start_offset` on, or -1 if it is unknown."""

    snapshot_epoch: int
    state_epoch: int
    leader_epoch: int
    start_offset: int
    delivery_complete_count: int
    created_ms: int
    written_ms: int
    batches: tuple[StateBatch, ...] = ()


@dataclass(frozen=True, slots=True)
class ShareSnapshot:
    """The complete state. `state=None` deletes the share partition.

    `encoded` is the value of the log record if it was encoded in slices. `state` then has no batches."""

    partition: SharePartitionId
    state: ShareState | None
    encoded: bytes | None = None


@dataclass(frozen=True, slots=True)
class ShareUpdate:
    """A change of the state. `batches` only has what changed."""

    partition: SharePartitionId
    snapshot_epoch: int
    leader_epoch: int
    start_offset: int
    delivery_complete_count: int
    batches: tuple[StateBatch, ...]


ShareRecord: TypeAlias = ShareSnapshot | ShareUpdate


def encode_record(record: ShareRecord) -> tuple[bytes, bytes | None]:
    """Returns key and value of the log record."""
    partition = record.partition
    key_type = ShareUpdateKey if isinstance(record, ShareUpdate) else ShareSnapshotKey
    key = KEYS.encode(key_type(group_id=partition.group_id, topic_id=partition.topic_id, partition=partition.index))
    if isinstance(record, ShareUpdate):
        update = ShareUpdateValue(
            snapshot_epoch=record.snapshot_epoch,
            leader_epoch=record.leader_epoch,
            start_offset=record.start_offset,
            delivery_complete_count=record.delivery_complete_count,
            state_batches=encoded_batches(record.batches),
        )
        return key, encode_versioned(update, 0)
    state = record.state
    if state is None or record.encoded is not None:
        return key, record.encoded
    return key, encode_versioned(_snapshot_value(state, encoded_batches(state.batches)), 0)


def encode_in_slices(state: ShareState, batches: StateBatches) -> Steps[bytes]:
    """Encode a snapshot's value in steps. If `batches` change meanwhile, it may have some of the changes."""
    found = _LateBatches()
    offset = state.start_offset
    while part := batches.part(offset, BATCHES_PER_STEP):
        found += part
        offset = part[-1].last_offset + 1
        yield
    value = bytearray(VERSION_BYTES)  # version 0
    yield from sliced_encoder(ShareSnapshotValue, 0)(_snapshot_value(state, found), value)
    return bytes(value)


class _LateBatches(list[Any]):
    """A list that converts each batch to a protocol message only while it is iterated over, to save memory."""

    def __iter__(self) -> Iterator[share_group_state.StateBatch]:
        return (encoded for each in super().__iter__() for encoded in encoded_batches((each,)))


def _snapshot_value(state: ShareState, batches: list[share_group_state.StateBatch]) -> ShareSnapshotValue:
    return ShareSnapshotValue(
        snapshot_epoch=state.snapshot_epoch,
        state_epoch=state.state_epoch,
        leader_epoch=state.leader_epoch,
        start_offset=state.start_offset,
        delivery_complete_count=state.delivery_complete_count,
        create_timestamp=state.created_ms,
        write_timestamp=state.written_ms,
        state_batches=batches,
    )


def decode_record(key: bytes, value: bytes | None) -> ShareRecord | None:
    """Decode a record of `__share_group_state`. Returns None for unknown types. Raises ProtocolError."""
    decoded = KEYS.decode(key)
    if decoded is None:
        return None
    partition = SharePartitionId(decoded.group_id, decoded.topic_id, decoded.partition)
    if value is None:
        return ShareSnapshot(partition, None)
    if isinstance(decoded, ShareUpdateKey):
        update = decode_versioned(ShareUpdateValue, value)
        return ShareUpdate(
            partition,
            snapshot_epoch=update.snapshot_epoch,
            leader_epoch=update.leader_epoch,
            start_offset=update.start_offset,
            delivery_complete_count=update.delivery_complete_count,
            batches=decoded_batches(update.state_batches),
        )
    snapshot = decode_versioned(ShareSnapshotValue, value)
    state = ShareState(
        snapshot_epoch=snapshot.snapshot_epoch,
        state_epoch=snapshot.state_epoch,
        leader_epoch=snapshot.leader_epoch,
        start_offset=snapshot.start_offset,
        delivery_complete_count=snapshot.delivery_complete_count,
        created_ms=snapshot.create_timestamp,
        written_ms=snapshot.write_timestamp,
        batches=decoded_batches(snapshot.state_batches),
    )
    return ShareSnapshot(partition, state)


def snapshot_key_of_update(key: bytes) -> bytes | None:
    """The key of the snapshot that an update changes. None if `key` is not that of an update."""
    return _SNAPSHOT_TYPE + key[len(_UPDATE_TYPE) :] if key.startswith(_UPDATE_TYPE) else None


def encoded_batches(batches: Iterable[StateBatch]) -> list[share_group_state.StateBatch]:
    """The batches in the format of records and of messages between brokers."""
    return [
        share_group_state.StateBatch(first_offset=first, last_offset=last, delivery_state=state, delivery_count=count)
        for first, last, state, count in batches
    ]


def decoded_batches(batches: Iterable[share_group_state.StateBatch]) -> tuple[StateBatch, ...]:
    return tuple(
        [StateBatch(each.first_offset, each.last_offset, each.delivery_state, each.delivery_count) for each in batches]
    )


def dump_record(key: bytes, value: bytes | None) -> dict[str, Any]:
    """The fields of a record, for `millstream log dump`. Raises ProtocolError."""
    record = decode_record(key, value)
    if record is None:
        return {"problem": "unknown type of record"}
    fields: dict[str, Any] = {"share_partition": record.partition.coordinator_key}
    state = record.state if isinstance(record, ShareSnapshot) else record
    if state is None:
        return fields | {"type": "deletion"}
    return fields | {
        "type": "update" if isinstance(record, ShareUpdate) else "snapshot",
        "snapshot_epoch": state.snapshot_epoch,
        "leader_epoch": state.leader_epoch,
        "start_offset": state.start_offset,
        "batches": [list(batch) for batch in state.batches],
    }
