"""Encoding of metadata records: stable bytes, and errors for unknown formats."""

from __future__ import annotations

import msgspec
import pytest
from support.processes.metadata_node import registration

from millstream.broker.metadata import (
    NO_LEADER,
    MetadataDelta,
    PartitionChangeRecord,
    PartitionRecord,
    RemoveTopicRecord,
    TopicRecord,
    UnknownMetadata,
    decode_records,
    encode_records,
)
from millstream.broker.metadata.image import EMPTY_IMAGE
from millstream.broker.metadata.records import FORMAT_VERSION


def test_bytes_of_an_entry_are_those_of_format_8() -> None:
    """Stored logs have these bytes. A change needs a new format version."""
    entry = encode_records([TopicRecord("a", b"i" * 16), PartitionRecord(b"i" * 16, 0, [1, 2], [1], 1)])
    assert msgspec.msgpack.decode(entry) == [
        8,
        [
            {"kind": "topic", "name": "a", "topic_id": b"i" * 16},
            {
                "kind": "partition",
                "topic_id": b"i" * 16,
                "partition": 0,
                "replicas": [1, 2],
                "isr": [1],
                "leader": 1,
            },
        ],
    ]


def test_endpoint_is_encoded_as_an_array() -> None:
    (record,) = msgspec.msgpack.decode(encode_records([registration(1)]))[1]
    assert record["endpoints"] == [["PLAINTEXT", "host-1", 9092]]


def test_entry_is_refused_when_its_kind_of_record_is_unknown() -> None:
    entry = msgspec.msgpack.encode([FORMAT_VERSION, [{"kind": "teleport", "to": "x"}]])
    with pytest.raises(UnknownMetadata, match="teleport"):
        decode_records(entry)


def test_entry_is_refused_when_a_field_is_unknown() -> None:
    entry = msgspec.msgpack.encode([FORMAT_VERSION, [{"kind": "remove_topic", "topic_id": b"", "why": "x"}]])
    with pytest.raises(UnknownMetadata, match="why"):
        decode_records(entry)


def test_entry_is_refused_before_decoding_its_records_when_the_format_is_newer() -> None:
    entry = msgspec.msgpack.encode([FORMAT_VERSION + 1, "anything"])
    with pytest.raises(UnknownMetadata, match=f"format {FORMAT_VERSION + 1}"):
        decode_records(entry)


@pytest.mark.parametrize("payload", [b"", b"\x90", b"\x01", b"\x92\x01", b"\x92\x01\x91\x80", b"\xc1"])
def test_payload_is_refused_when_it_is_not_an_entry(payload: bytes) -> None:
    with pytest.raises(UnknownMetadata):
        decode_records(payload)


def test_leader_epoch_increases_with_each_leader_and_partition_epoch_with_each_change() -> None:
    topic_id = b"i" * 16
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all([TopicRecord("a", topic_id), PartitionRecord(topic_id, 0, [1, 2], [1, 2], 1)])
    delta.replay(PartitionChangeRecord(topic_id, 0, isr=[1]))
    delta.replay(PartitionChangeRecord(topic_id, 0, leader=NO_LEADER))
    delta.replay(PartitionChangeRecord(topic_id, 0, leader=1))
    partition = delta.complete(1).topics_by_name["a"].partitions[0]
    assert (partition.leader, partition.leader_epoch, partition.partition_epoch) == (1, 2, 3)
    assert (partition.isr, partition.replicas) == ((1,), (1, 2))


def test_delta_does_not_list_a_topic_that_was_created_and_removed_in_it() -> None:
    topic_id = b"i" * 16
    delta = MetadataDelta(EMPTY_IMAGE)
    delta.replay_all([TopicRecord("a.b", topic_id), PartitionRecord(topic_id, 0, [1], [1], 1)])
    delta.replay(RemoveTopicRecord(topic_id))
    image = delta.complete(1)
    assert not image.topics_by_name
    assert not image.names_by_collision_key
    assert not delta.created_topics
    assert not delta.deleted_topics
