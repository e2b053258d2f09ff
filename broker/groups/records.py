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
from typing import TypeAlias

from millstream.broker.coordination import Decision
from millstream.broker.groups.common.records import PartRecord, decode_part, encode_part
from millstream.protocol.messages.group_records import (
    GroupMetadataKey,
    GroupMetadataValue,
    OffsetCommitKey,
    OffsetCommitValue,
)
from millstream.protocol.primitives import ZERO_UUID
from millstream.protocol.versioned import decode_body, decode_versioned, encode_prefixed, encode_versioned, read_prefix

LEGACY_OFFSET_KEY_TYPE = 0
OFFSET_KEY_TYPE = 1
GROUP_METADATA_KEY_TYPE = 2

_OFFSET_VERSION = 3
_OFFSET_VERSION_WITH_EXPIRY = 1
_OFFSET_VERSION_WITH_TOPIC_ID = 4
_GROUP_METADATA_VERSION = 3
_KEY_VERSION = 0


@dataclass(frozen=True, slots=True)
class OffsetRecord:
    """A committed offset. `value=None` deletes it."""

    group_id: str
    topic: str
    partition: int
    value: OffsetCommitValue | None


@dataclass(frozen=True, slots=True)
class GroupRecord:
    """A generation of a group. `value=None` deletes the group."""

    group_id: str
    value: GroupMetadataValue | None


GroupLogRecord: TypeAlias = OffsetRecord | GroupRecord | PartRecord
GroupDecision: TypeAlias = Decision[GroupLogRecord]


def encode_record(record: GroupLogRecord) -> tuple[bytes, bytes | None]:
    """Returns key and value of the log record."""
    if isinstance(record, PartRecord):
        return encode_part(record)
    if isinstance(record, GroupRecord):
        key = encode_prefixed(GROUP_METADATA_KEY_TYPE, GroupMetadataKey(group=record.group_id), _KEY_VERSION)
        return key, None if record.value is None else encode_versioned(record.value, _GROUP_METADATA_VERSION)
    offset_key = OffsetCommitKey(group=record.group_id, topic=record.topic, partition=record.partition)
    key = encode_prefixed(OFFSET_KEY_TYPE, offset_key, _KEY_VERSION)
    return key, None if record.value is None else encode_versioned(record.value, _offset_version(record.value))


def decode_record(key: bytes, value: bytes | None) -> GroupLogRecord | None:
    """Decode a record of `__consumer_offsets`.

    Returns None for unknown record types. Raises ProtocolError, also for a version that a newer Kafka wrote."""
    kind = read_prefix(key)
    if kind in (LEGACY_OFFSET_KEY_TYPE, OFFSET_KEY_TYPE):
        offset_key = decode_body(OffsetCommitKey, _KEY_VERSION, key)
        committed = None if value is None else decode_versioned(OffsetCommitValue, value)
        return OffsetRecord(offset_key.group, offset_key.topic, offset_key.partition, committed)
    if kind == GROUP_METADATA_KEY_TYPE:
        metadata = None if value is None else decode_versioned(GroupMetadataValue, value)
        return GroupRecord(decode_body(GroupMetadataKey, _KEY_VERSION, key).group, metadata)
    return decode_part(kind, key, value)


def _offset_version(value: OffsetCommitValue) -> int:
    if value.expire_timestamp != -1:
        return _OFFSET_VERSION_WITH_EXPIRY
    if value.topic_id != ZERO_UUID:
        return _OFFSET_VERSION_WITH_TOPIC_ID
    return _OFFSET_VERSION
