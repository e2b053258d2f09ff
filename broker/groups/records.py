"""Encodes and decodes the records of `__consumer_offsets`, in Kafka's format.

    key     int16 type, then the fields of the key          types 0 and 1: an offset, type 2: a group
    value   int16 version, then the fields of the value     no value: a tombstone

Like Kafka, the coordinator writes version 3 of both values, with two exceptions for offsets:
- version 1 if the client set an expiry time (`retention_time_ms`, OffsetCommit v2–v4);
- version 4 if the client sent the topic id (OffsetCommit v10).

It reads all versions. `common/records.py` has the other key types.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from struct import Struct
from typing import TypeAlias

import msgspec

from millstream.broker.coordination import Decision
from millstream.broker.groups.common.records import PartRecord, decode_part, encode_part
from millstream.protocol.messages.group_records import (
    GroupMetadataKey,
    GroupMetadataValue,
    OffsetCommitKey,
    OffsetCommitValue,
)
from millstream.protocol.primitives import ZERO_UUID, put_uvarint
from millstream.protocol.versioned import decode_body, decode_versioned, encode_prefixed, encode_versioned, read_prefix

LEGACY_OFFSET_KEY_TYPE = 0
OFFSET_KEY_TYPE = 1
GROUP_METADATA_KEY_TYPE = 2

_OFFSET_VERSION = 3
_OFFSET_VERSION_WITH_EXPIRY = 1
_OFFSET_VERSION_WITH_TOPIC_ID = 4
_GROUP_METADATA_VERSION = 3
_KEY_VERSION = 0

NO_EXPIRY = -1
_CACHED_KEY_PREFIXES_MAX = 256

_int32, _int64 = Struct(">i").pack, Struct(">q").pack
# The fields before the metadata's text: version, offset, leader epoch (not in v1), and a size (a varint in v4).
_head_v1, _head_v3, _head_v4 = Struct(">hqh").pack, Struct(">hqih").pack, Struct(">hqi").pack
# One tagged field, with the tag 0 and 16 bytes.
_TOPIC_ID_TAG = b"\x01\x00\x10"


class CommittedOffset(msgspec.Struct, gc=False):
    """The offset that a group has committed for one partition: first a record, and after its replay the state.

    `expire_timestamp_ms` is NO_EXPIRY and `topic_id` is all zeros if the commit request did not contain them.
    Replay sets `record_offset`, the position of the record in `__consumer_offsets`, and `since_ms`, the time of
    the first commit of this offset."""

    group_id: str
    topic: str
    partition: int
    offset: int
    leader_epoch: int
    metadata: str
    commit_timestamp_ms: int
    expire_timestamp_ms: int = NO_EXPIRY
    topic_id: bytes = ZERO_UUID
    record_offset: int = -1
    since_ms: int = 0


@dataclass(frozen=True, slots=True)
class DeletedOffset:
    group_id: str
    topic: str
    partition: int


@dataclass(frozen=True, slots=True)
class GroupRecord:
    """A generation of a group. `value=None` deletes the group."""

    group_id: str
    value: GroupMetadataValue | None


Offsets: TypeAlias = list[CommittedOffset]
OffsetRecord: TypeAlias = CommittedOffset | DeletedOffset
GroupLogRecord: TypeAlias = OffsetRecord | GroupRecord | PartRecord
GroupDecision: TypeAlias = Decision[GroupLogRecord]


def encode_record(record: GroupLogRecord) -> tuple[bytes, bytes | None]:
    """Returns key and value of the log record."""
    if isinstance(record, CommittedOffset):
        return _key_prefix(record.group_id, record.topic) + _int32(record.partition), _encode_offset(record)
    if isinstance(record, PartRecord):
        return encode_part(record)
    if isinstance(record, GroupRecord):
        key = encode_prefixed(GROUP_METADATA_KEY_TYPE, GroupMetadataKey(group=record.group_id), _KEY_VERSION)
        return key, None if record.value is None else encode_versioned(record.value, _GROUP_METADATA_VERSION)
    return _key_prefix(record.group_id, record.topic) + _int32(record.partition), None


@lru_cache(_CACHED_KEY_PREFIXES_MAX)
def _key_prefix(group_id: str, topic: str) -> bytes:
    """The key of an offset without its last field, the partition."""
    return encode_prefixed(OFFSET_KEY_TYPE, OffsetCommitKey(group=group_id, topic=topic), _KEY_VERSION)[:-4]


def _encode_offset(record: CommittedOffset) -> bytes:
    """The bytes of an `OffsetCommitValue`."""
    metadata, timestamp = record.metadata.encode(), _int64(record.commit_timestamp_ms)
    if record.expire_timestamp_ms != NO_EXPIRY:
        head = _head_v1(_OFFSET_VERSION_WITH_EXPIRY, record.offset, len(metadata))
        return head + metadata + timestamp + _int64(record.expire_timestamp_ms)
    if record.topic_id == ZERO_UUID:
        return _head_v3(_OFFSET_VERSION, record.offset, record.leader_epoch, len(metadata)) + metadata + timestamp
    out = bytearray(_head_v4(_OFFSET_VERSION_WITH_TOPIC_ID, record.offset, record.leader_epoch))
    put_uvarint(out, len(metadata) + 1)
    return b"".join((out, metadata, timestamp, _TOPIC_ID_TAG, record.topic_id))


def decode_record(key: bytes, value: bytes | None) -> GroupLogRecord | None:
    """Decode a record of `__consumer_offsets`.

    Returns None for unknown record types. Raises ProtocolError, also for a version that a newer Kafka wrote."""
    kind = read_prefix(key)
    if kind in (LEGACY_OFFSET_KEY_TYPE, OFFSET_KEY_TYPE):
        offset_key = decode_body(OffsetCommitKey, _KEY_VERSION, key)
        names = offset_key.group, offset_key.topic, offset_key.partition
        if value is None:
            return DeletedOffset(*names)
        stored = decode_versioned(OffsetCommitValue, value)
        timestamps = stored.commit_timestamp, stored.expire_timestamp
        return CommittedOffset(
            *names, stored.offset, stored.leader_epoch, stored.metadata, *timestamps, stored.topic_id
        )
    if kind == GROUP_METADATA_KEY_TYPE:
        metadata = None if value is None else decode_versioned(GroupMetadataValue, value)
        return GroupRecord(decode_body(GroupMetadataKey, _KEY_VERSION, key).group, metadata)
    return decode_part(kind, key, value)
