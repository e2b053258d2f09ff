"""Records of consumer, share and streams groups in `__consumer_offsets`. Each record is one part of a group.

    consumer   share   streams    part
        3        11       17      GROUP           the group epoch. Without this record, there is no group
        5        10       19      MEMBER          what a member says about itself
        6        12       20      TARGET_EPOCH    the group epoch of the target assignment
        7        13       21      TARGET          the target assignment of a member
        8        14       22      ASSIGNMENT      what a member has
       16                         EXPRESSION      the topics that match a regular expression
                 15               SHARE_STATES    the partitions that have a share state
                          23      TOPOLOGY        what a Kafka Streams application reads and writes

The number is the type of the record: the first two bytes of its key. Type 4 also belongs to consumer groups. Newer
versions of Kafka do not write it, so it is ignored.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from functools import cache
from importlib import import_module
from typing import Any

from millstream.protocol import Message, TopicIdPartition
from millstream.protocol.messages.groups import CONSUMER_PROTOCOL, SHARE_PROTOCOL, STREAMS_PROTOCOL
from millstream.protocol.versioned import decode_body, decode_versioned, encode_prefixed, encode_versioned

_KEY_VERSION = 0
_VALUE_VERSION = 0


class Part(StrEnum):
    """The part of a group that a record stores.

    Each value is the middle of the names of Kafka's key and value messages. For example, MEMBER is "MemberMetadata", as
    in ShareGroupMemberMetadataKey."""

    GROUP = "Metadata"
    MEMBER = "MemberMetadata"
    TARGET_EPOCH = "TargetAssignmentMetadata"
    TARGET = "TargetAssignmentMember"
    ASSIGNMENT = "CurrentMemberAssignment"
    EXPRESSION = "RegularExpression"
    SHARE_STATES = "StatePartitionMetadata"
    TOPOLOGY = "Topology"


_PARTS = {
    3: (CONSUMER_PROTOCOL, Part.GROUP),
    5: (CONSUMER_PROTOCOL, Part.MEMBER),
    6: (CONSUMER_PROTOCOL, Part.TARGET_EPOCH),
    7: (CONSUMER_PROTOCOL, Part.TARGET),
    8: (CONSUMER_PROTOCOL, Part.ASSIGNMENT),
    10: (SHARE_PROTOCOL, Part.MEMBER),
    11: (SHARE_PROTOCOL, Part.GROUP),
    12: (SHARE_PROTOCOL, Part.TARGET_EPOCH),
    13: (SHARE_PROTOCOL, Part.TARGET),
    14: (SHARE_PROTOCOL, Part.ASSIGNMENT),
    15: (SHARE_PROTOCOL, Part.SHARE_STATES),
    16: (CONSUMER_PROTOCOL, Part.EXPRESSION),
    17: (STREAMS_PROTOCOL, Part.GROUP),
    19: (STREAMS_PROTOCOL, Part.MEMBER),
    20: (STREAMS_PROTOCOL, Part.TARGET_EPOCH),
    21: (STREAMS_PROTOCOL, Part.TARGET),
    22: (STREAMS_PROTOCOL, Part.ASSIGNMENT),
    23: (STREAMS_PROTOCOL, Part.TOPOLOGY),
}
_TYPES = {part: record_type for record_type, part in _PARTS.items()}


@dataclass(frozen=True, slots=True)
class PartRecord:
    """A record that stores one part of a group.

    `value=None` deletes the part. `name` is the member or the regular expression that it belongs to, if any."""

    group_type: str
    group_id: str
    part: Part
    value: Message | None
    name: str = ""


@cache
def message_classes(group_type: str, part: Part) -> tuple[type[Any], type[Any]]:
    """The message classes for the key and the value of a record. Their module is imported at the first use."""
    prefix = "" if group_type == CONSUMER_PROTOCOL else f"{group_type}_"
    messages = import_module(f"millstream.protocol.messages.{prefix}group_records")
    name = f"{group_type.title()}Group{part}"
    return getattr(messages, f"{name}Key"), getattr(messages, f"{name}Value")


def encode_part(record: PartRecord) -> tuple[bytes, bytes | None]:
    """Returns key and value of the log record."""
    place = (record.group_type, record.part)
    key_class, _ = message_classes(*place)
    # The key has the group id. Some keys also have a member id or a regular expression, which is `record.name`.
    key = key_class(**dict(zip(key_class.__slots__, (record.group_id, record.name), strict=False)))
    encoded_key = encode_prefixed(_TYPES[place], key, _KEY_VERSION)
    return encoded_key, None if record.value is None else encode_versioned(record.value, _VALUE_VERSION)


def decode_part(record_type: int, key: bytes, value: bytes | None) -> PartRecord | None:
    """Decode a record that stores a part of a group. Returns None for unknown record types. Raises ProtocolError."""
    if record_type not in _PARTS:
        return None
    group_type, part = _PARTS[record_type]
    key_class, value_class = message_classes(group_type, part)
    decoded_key = decode_body(key_class, _KEY_VERSION, key)
    group_id, *name = [getattr(decoded_key, field) for field in key_class.__slots__]
    decoded_value = None if value is None else decode_versioned(value_class, value)
    return PartRecord(group_type, group_id, part, decoded_value, *name)


def by_topic(partitions: Iterable[TopicIdPartition]) -> dict[bytes, list[int]]:
    """Ascending partition numbers by topic id, as records and responses list them."""
    topics: defaultdict[bytes, list[int]] = defaultdict(list)
    for topic_id, index in partitions:
        topics[topic_id].append(index)
    return {topic_id: sorted(topics[topic_id]) for topic_id in sorted(topics)}
