"""The record formats of `__consumer_offsets`, compared with bytes written by hand from Kafka's schemas."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.broker.groups.classic.group import ClassicGroup, GroupState, Member
from millstream.broker.groups.classic.rebalance import empty_generation, generation, new_group
from millstream.broker.groups.records import (
    CommittedOffset,
    DeletedOffset,
    GroupRecord,
    OffsetRecord,
    decode_record,
    encode_record,
)
from millstream.protocol.errors import ProtocolError
from millstream.protocol.messages.group_records import (
    GroupMetadataValue,
    MemberMetadata,
    OffsetCommitKey,
    OffsetCommitValue,
)
from millstream.protocol.versioned import encode_prefixed, encode_versioned

TOPIC_ID = bytes(range(16))

OFFSET_KEY = b"\x00\x01" + b"\x00\x01g" + b"\x00\x01t" + b"\x00\x00\x00\x07"
OFFSET_V3 = (
    b"\x00\x03"
    + (300).to_bytes(8, "big")  # offset
    + (4).to_bytes(4, "big")  # leader epoch
    + b"\x00\x02hi"  # metadata
    + (1000).to_bytes(8, "big")  # commit timestamp
)
OFFSET_V1 = (
    b"\x00\x01"
    + (300).to_bytes(8, "big")
    + b"\x00\x02hi"
    + (1000).to_bytes(8, "big")
    + (5000).to_bytes(8, "big")  # expire timestamp
)
OFFSET_V4 = (
    b"\x00\x04"
    + (300).to_bytes(8, "big")
    + (4).to_bytes(4, "big")
    + b"\x03hi"
    + (1000).to_bytes(8, "big")
    + b"\x01\x00\x10"  # one tagged field: tag 0, 16 bytes
    + TOPIC_ID
)
GROUP_KEY = b"\x00\x02" + b"\x00\x01g"
GROUP_V3 = (
    b"\x00\x03"
    + b"\x00\x08consumer"
    + (2).to_bytes(4, "big")  # generation
    + b"\x00\x05range"
    + b"\x00\x01m"  # leader
    + (1000).to_bytes(8, "big")  # current state timestamp
    + (1).to_bytes(4, "big")  # members
    + b"\x00\x01m"
    + b"\xff\xff"  # no instance id
    + b"\x00\x01c"
    + b"\x00\x02/h"
    + (60_000).to_bytes(4, "big")  # rebalance timeout
    + (10_000).to_bytes(4, "big")  # session timeout
    + b"\x00\x00\x00\x03sub"
    + b"\x00\x00\x00\x03asg"
)


def offset_record(**fields):
    return CommittedOffset("g", "t", 7, offset=300, metadata="hi", commit_timestamp_ms=1000, **fields)


@pytest.mark.parametrize(
    ("record", "value"),
    [
        (offset_record(leader_epoch=4), OFFSET_V3),
        (offset_record(leader_epoch=-1, expire_timestamp_ms=5000), OFFSET_V1),
        (offset_record(leader_epoch=4, topic_id=TOPIC_ID), OFFSET_V4),
        (DeletedOffset("g", "t", 7), None),
    ],
)
def test_offset_record_has_kafkas_format(record: OffsetRecord, value: bytes | None) -> None:
    assert encode_record(record) == (OFFSET_KEY, value)
    assert decode_record(OFFSET_KEY, value) == record


INT32, INT64 = st.integers(-(2**31), 2**31 - 1), st.integers(-(2**63), 2**63 - 1)
TEXT = st.builds(str.__mul__, st.text("aé€", max_size=3), st.sampled_from([1, 126, 127, 3000]))


@given(st.builds(CommittedOffset, TEXT, TEXT, INT32, INT64, INT32, TEXT, INT64), st.sampled_from([1, 3, 4]))
def test_offset_record_has_the_bytes_of_the_general_codec(record, version):
    key = OffsetCommitKey(group=record.group_id, topic=record.topic, partition=record.partition)
    value = OffsetCommitValue(
        offset=record.offset, metadata=record.metadata, commit_timestamp=record.commit_timestamp_ms
    )
    value.leader_epoch = record.leader_epoch
    value.expire_timestamp = record.expire_timestamp_ms = 5000 if version == 1 else -1
    value.topic_id = record.topic_id = TOPIC_ID if version == 4 else bytes(16)

    assert encode_record(record) == (encode_prefixed(1, key, 0), encode_versioned(value, version))


def test_offset_record_of_kafka_0_8_is_decoded() -> None:
    key = b"\x00\x00" + OFFSET_KEY[2:]
    value = b"\x00\x00" + (300).to_bytes(8, "big") + b"\x00\x02hi" + (1000).to_bytes(8, "big")
    assert decode_record(key, value) == offset_record(leader_epoch=-1)


def stable_group() -> ClassicGroup:
    group = ClassicGroup("g")
    member = Member(
        member_id="m",
        group_instance_id=None,
        client_id="c",
        client_host="/h",
        rebalance_timeout_ms=60_000,
        session_timeout_ms=10_000,
        protocols=[("own", b"other"), ("range", b"sub")],
    )
    group.add(member, "consumer")
    group.generation_id, group.protocol_name = 2, "range"
    return group


def test_group_record_has_kafkas_format() -> None:
    record = generation(stable_group(), {"m": b"asg"}, 1000)
    assert encode_record(record) == (GROUP_KEY, GROUP_V3)
    assert decode_record(GROUP_KEY, GROUP_V3) == record


def test_record_of_an_empty_generation_has_kafkas_format() -> None:
    group = stable_group()
    record = empty_generation(group, 1000)
    value = b"\x00\x03\x00\x08consumer\x00\x00\x00\x03\xff\xff\xff\xff" + (1000).to_bytes(8, "big") + bytes(4)
    assert encode_record(record) == (GROUP_KEY, value)


def test_records_of_new_and_deleted_groups_have_kafkas_format() -> None:
    value = b"\x00\x03\x00\x00\x00\x00\x00\x00\xff\xff\xff\xff" + (1000).to_bytes(8, "big") + bytes(4)
    assert encode_record(new_group("g", 1000)) == (GROUP_KEY, value)
    assert encode_record(GroupRecord("g", None)) == (GROUP_KEY, None)
    assert decode_record(GROUP_KEY, None) == GroupRecord("g", None)


def test_group_record_v0_is_replayed_without_rebalance_timeout_and_timestamp() -> None:
    value = (
        b"\x00\x00\x00\x08consumer\x00\x00\x00\x02\x00\x05range\x00\x01m\x00\x00\x00\x01"
        b"\x00\x01m\x00\x01c\x00\x02/h\x00\x00\x27\x10\x00\x00\x00\x03sub\x00\x00\x00\x03asg"
    )
    record = decode_record(GROUP_KEY, value)
    assert isinstance(record, GroupRecord) and record.value is not None
    group = ClassicGroup("g")
    group.replay(record.value)
    assert group.state is GroupState.STABLE
    assert group.members["m"].rebalance_timeout_ms == group.members["m"].session_timeout_ms == 10_000
    assert group.state_timestamp_ms is None


@pytest.mark.parametrize("kind", [4, 24, 900])
def test_records_of_other_group_types_are_ignored(kind: int) -> None:
    assert decode_record(kind.to_bytes(2, "big") + b"whatever", b"\x00\x00") is None


@pytest.mark.parametrize(
    ("key", "value"),
    [
        (b"", None),
        (b"\x00", None),
        (OFFSET_KEY[:-1], None),
        (OFFSET_KEY, b"\x00\x09" + OFFSET_V3[2:]),
        (GROUP_KEY, b""),
    ],
)
def test_decoding_a_damaged_record_raises(key: bytes, value: bytes | None) -> None:
    with pytest.raises(ProtocolError):
        decode_record(key, value)


def test_replay_keeps_all_protocols_of_a_current_member() -> None:
    group = stable_group()
    group.state = GroupState.COMPLETING_REBALANCE
    record = generation(group, {"m": b"asg"}, 1000)
    assert record.value is not None
    group.replay(record.value)
    assert group.members["m"].protocols == [("own", b"other"), ("range", b"sub")]
    assert group.members["m"].assignment == b"asg"


def test_replay_of_a_later_generation_replaces_the_protocols_of_its_members() -> None:
    group = ClassicGroup("g")
    for protocol, subscription in (("range", b"old"), ("sticky", b"new")):
        member = MemberMetadata(member_id="m", client_id="c", client_host="/h", subscription=subscription)
        group.replay(
            GroupMetadataValue(protocol_type="connect", generation=1, protocol=protocol, leader="m", members=[member])
        )
    assert group.members["m"].protocols == [("sticky", b"new")]
    assert group.select_protocol() == "sticky"
