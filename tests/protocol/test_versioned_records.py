"""Tests of formats that start with their version: the consumer protocol and the records of internal topics."""

from __future__ import annotations

import pytest
from support.codecs.generated import Generator

from millstream.protocol import ProtocolError
from millstream.protocol.messages import group_records, transaction_records
from millstream.protocol.messages.consumer_protocol import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    TopicPartition,
    decode_embedded,
    encode_embedded,
)
from millstream.protocol.messages.group_records import GroupMetadataKey, OffsetCommitKey, OffsetCommitValue
from millstream.protocol.messages.transaction_records import TransactionLogKey, TransactionLogValue
from millstream.protocol.schema import Message
from millstream.protocol.versioned import decode_versioned, encode_versioned


def test_subscription_starts_with_its_version() -> None:
    subscription = ConsumerProtocolSubscription(topics=["t"])
    assert encode_embedded(subscription, 0) == b"\0\0\0\0\0\1\0\1t\xff\xff\xff\xff"
    for version in range(4):
        assert decode_embedded(ConsumerProtocolSubscription, encode_embedded(subscription, version)) == subscription


def test_assignment_is_decoded_in_all_versions() -> None:
    assignment = ConsumerProtocolAssignment(assigned_partitions=[TopicPartition(topic="t", partitions=[0, 2])])
    assert decode_embedded(ConsumerProtocolAssignment, encode_embedded(assignment, 1)) == assignment


def test_subscription_is_decoded_as_the_newest_version_when_it_is_newer() -> None:
    subscription = ConsumerProtocolSubscription(topics=["t"], generation_id=4, rack_id="r")
    newer = b"\0\x09" + encode_embedded(subscription, 3)[2:] + b"fields of version 9"
    assert decode_embedded(ConsumerProtocolSubscription, newer) == subscription


@pytest.mark.parametrize("data", [b"", b"\0", b"\xff\xff\0\0\0\0", b"\0\1\0\0\0\1", b"\0\0\0\0\0\1\0\1"])
def test_subscription_decoder_fails_when_malformed(data: bytes) -> None:
    with pytest.raises(ProtocolError):
        decode_embedded(ConsumerProtocolSubscription, data)


def test_offset_commit_record_has_kafkas_bytes() -> None:
    key = OffsetCommitKey(group="g", topic="t", partition=3)
    value = OffsetCommitValue(offset=5, leader_epoch=2, metadata="m", commit_timestamp=7)
    assert group_records.KEYS.encode(key) == b"\0\1\0\1g\0\1t\0\0\0\3"
    assert encode_versioned(value, 3) == (b"\0\3" + b"\0\0\0\0\0\0\0\5" + b"\0\0\0\2" + b"\0\1m" + b"\0\0\0\0\0\0\0\7")
    assert group_records.KEYS.decode(group_records.KEYS.encode(key)) == key
    assert decode_versioned(OffsetCommitValue, encode_versioned(value, 3)) == value


@pytest.mark.parametrize(("record_type", "cls"), group_records.KEYS.classes.items())
def test_consumer_offsets_key_starts_with_its_type(record_type: int, cls: type[Message]) -> None:
    key = Generator(record_type).message(cls, 0)
    encoded = group_records.KEYS.encode(key)
    assert encoded[:2] == bytes([0, record_type])
    assert group_records.KEYS.decode(encoded) == key


def test_key_decoder_returns_none_when_the_type_is_unknown() -> None:
    assert group_records.KEYS.decode(b"\0\x63whatever") is None
    assert transaction_records.KEYS.decode(b"\0\1whatever") is None
    with pytest.raises(ProtocolError):
        group_records.KEYS.decode(b"\0")
    with pytest.raises(ProtocolError):
        group_records.KEYS.decode(group_records.KEYS.encode(GroupMetadataKey(group="g")) + b"more")


def test_value_decoder_fails_when_the_version_is_unknown() -> None:
    with pytest.raises(ProtocolError, match="OffsetCommitValue has no version 5"):
        decode_versioned(OffsetCommitValue, b"\0\5" + bytes(40))


def test_transaction_log_record_has_kafkas_bytes() -> None:
    key = TransactionLogKey(transactional_id="tx")
    assert transaction_records.KEYS.encode(key) == b"\0\0\0\2tx"
    assert transaction_records.KEYS.decode(b"\0\0\0\2tx") == key
    value = TransactionLogValue(producer_id=1, transaction_partitions=None, client_transaction_version=2)
    encoded = encode_versioned(value, 1)
    assert encoded[:2] == b"\0\1" and encoded.endswith(b"\1\2\2\0\2")
    assert decode_versioned(TransactionLogValue, encoded) == value
