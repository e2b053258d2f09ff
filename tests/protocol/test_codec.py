"""Tests of the message codec: defaults, nulls, tagged fields, versions, constructors, and expected bytes written by
hand.
"""

from __future__ import annotations

import copy

import pytest
from support.codecs.generated import Generator, all_messages, versions_of

from millstream.protocol import (
    ZERO_UUID,
    ProtocolError,
    decode,
    decoder,
    encode,
    encoder,
    sliced_decoder,
    sliced_encoder,
)
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.encoding import DETACHED_BYTES_MIN, Detached
from millstream.protocol.messages import BETWEEN_KAFKA_NODES, REQUESTS, RESPONSES
from millstream.protocol.messages.api_versions import ApiVersion, ApiVersionsRequest, ApiVersionsResponse
from millstream.protocol.messages.committed_offsets import (
    OffsetFetchRequest,
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestTopic,
)
from millstream.protocol.messages.consumer_groups import Assignment, ConsumerGroupHeartbeatResponse
from millstream.protocol.messages.fetch import (
    FetchableTopicResponse,
    FetchRequest,
    FetchResponse,
    LeaderIdAndEpoch,
    PartitionData,
    ReplicaState,
)
from millstream.protocol.messages.groups import DeletableGroupResult, DeleteGroupsResponse, HeartbeatRequest
from millstream.protocol.messages.list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from millstream.protocol.messages.metadata import MetadataRequest, MetadataRequestTopic
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData
from millstream.protocol.messages.transactions import InitProducerIdRequest
from millstream.protocol.primitives import put_uvarint, read_uvarint, uvarint
from millstream.protocol.schema import Message
from millstream.protocol.source import ITEMS_PER_YIELD


def test_every_api_has_a_request_and_a_response_class() -> None:
    assert set(REQUESTS) == set(RESPONSES) == set(ApiKey) - BETWEEN_KAFKA_NODES
    assert {REQUESTS.get(key) for key in BETWEEN_KAFKA_NODES} == {None}


@pytest.mark.parametrize("key", list(REQUESTS), ids=lambda key: key.name)
def test_request_and_response_have_the_same_versions(key: ApiKey) -> None:
    request, response = REQUESTS[key].__schema__, RESPONSES[key].__schema__
    assert (request.versions, request.flexible_since) == (response.versions, response.flexible_since)
    assert request.cls.__name__.removesuffix("Request") == response.cls.__name__.removesuffix("Response")


@pytest.mark.parametrize("cls", all_messages(), ids=lambda cls: cls.__name__)
def test_default_message_survives_a_round_trip(cls: type[Message]) -> None:
    for version in versions_of(cls):
        assert decode(cls, version, encode(cls(), version)) == cls()


@pytest.mark.parametrize("cls", all_messages(), ids=lambda cls: cls.__name__)
def test_decoder_reads_a_message_inside_a_buffer(cls: type[Message]) -> None:
    version = versions_of(cls)[-1]
    message = Generator(cls.__name__).message(cls, version)
    encoded = encode(message, version)
    decoded, end = decoder(cls, version)(memoryview(b"before" + encoded + b"after"), 6)
    assert (decoded, end) == (message, 6 + len(encoded))


@pytest.mark.parametrize("cls", all_messages(), ids=lambda cls: cls.__name__)
def test_sliced_codec_returns_the_same_result(cls: type[Message]) -> None:
    version = versions_of(cls)[-1]
    message = Generator(cls.__name__).message(cls, version)
    out = bytearray()
    for _ in sliced_encoder(cls, version)(message, out):
        pass
    assert out == encode(message, version)
    steps = sliced_decoder(cls, version)(memoryview(out), 0)
    with pytest.raises(StopIteration) as end:
        while True:
            next(steps)
    assert end.value.value == (message, len(out))


@pytest.mark.parametrize(("topics", "partitions"), [(1, 3199), (3200, 0), (800, 3)])
def test_sliced_codec_yields_regularly_however_the_items_are_nested(topics: int, partitions: int) -> None:
    message = ListOffsetsRequest(topics=[ListOffsetsTopic(partitions=[ListOffsetsPartition()] * partitions)] * topics)
    out, expected = bytearray(), 1 + 3200 // ITEMS_PER_YIELD

    assert len(list(sliced_encoder(ListOffsetsRequest, 7)(message, out))) == expected
    assert len(list(sliced_decoder(ListOffsetsRequest, 7)(memoryview(out), 0))) == expected


def test_encoder_appends_to_the_output() -> None:
    out = bytearray(b"before")
    encoder(HeartbeatRequest, 0)(HeartbeatRequest(group_id="g", generation_id=1, member_id="m"), out)
    assert out == b"before\0\1g\0\0\0\1\0\1m"


@pytest.mark.parametrize("version", versions_of(FetchResponse))
def test_detached_records_complete_the_output(version: int) -> None:
    long, longer = b"a" * DETACHED_BYTES_MIN, memoryview(b"b" * (DETACHED_BYTES_MIN + 1))
    contents = [long, b"short", longer, b"", None, b"c" * (DETACHED_BYTES_MIN - 1)]
    partitions = [PartitionData(partition_index=index, records=records) for index, records in enumerate(contents)]
    response = FetchResponse(responses=[FetchableTopicResponse(partitions=partitions)])
    out, detached = bytearray(), list[Detached]()

    encoder(FetchResponse, version)(response, out, detached)

    assert [records for _, records in detached] == [long, longer]
    for position, records in reversed(detached):
        out[position:position] = records
    assert out == encode(response, version)


def test_decode_fails_when_bytes_follow_the_message() -> None:
    with pytest.raises(ProtocolError, match="1 bytes after the end"):
        decode(HeartbeatRequest, 0, encode(HeartbeatRequest(), 0) + b"\0")


@pytest.mark.parametrize("version", [-1, 5, 100])
def test_codec_fails_when_the_version_does_not_exist(version: int) -> None:
    with pytest.raises(ProtocolError, match=f"HeartbeatRequest has no version {version}"):
        decoder(HeartbeatRequest, version)
    with pytest.raises(ProtocolError, match=f"HeartbeatRequest has no version {version}"):
        encode(HeartbeatRequest(), version)


def test_unstable_version_is_supported_but_not_advertised() -> None:
    assert InitProducerIdRequest.__schema__.versions == (0, 5)
    message = InitProducerIdRequest(transactional_id="t", enable2_pc=True)
    assert decode(InitProducerIdRequest, 6, encode(message, 6)) == message


# Versions that none of the other implementations has; see test_messages_against_kafka_java.py.


def test_api_versions_v5_has_the_expected_bytes() -> None:
    message = ApiVersionsRequest(client_software_name="c", client_software_version="v", cluster_id="x", node_id=2)
    assert encode(message, 5) == b"\2c\2v\2x\0\0\0\2\0"
    assert encode(ApiVersionsRequest(), 5) == b"\1\1\0\xff\xff\xff\xff\0"


def test_delete_groups_v3_has_the_expected_bytes() -> None:
    result = DeletableGroupResult(group_id="g", error_code=68, error_message="no")
    assert encode(DeleteGroupsResponse(results=[result]), 3) == b"\0\0\0\0\2\2g\0\x44\3no\0\0"


def test_txn_offset_commit_v6_has_the_expected_bytes() -> None:
    topic = TxnOffsetCommitRequestTopic(name="unsent", topic_id=bytes(range(16)))
    message = TxnOffsetCommitRequest(transactional_id="t", group_id="g", topics=[topic])
    expected = b"\2t\2g" + bytes(8 + 2) + b"\xff\xff\xff\xff\1\0\2" + bytes(range(16)) + b"\1\0\0"
    assert encode(message, 6) == expected


# Nulls.


def test_decoder_fails_when_a_null_is_not_allowed_in_the_version() -> None:
    assert decode(MetadataRequest, 1, b"\xff\xff\xff\xff").topics is None
    with pytest.raises(ProtocolError, match="null"):
        decode(MetadataRequest, 0, b"\xff\xff\xff\xff")
    assert decode(OffsetFetchRequest, 2, b"\0\1g\xff\xff\xff\xff").topics is None
    with pytest.raises(ProtocolError, match="null"):
        decode(OffsetFetchRequest, 1, b"\0\1g\xff\xff\xff\xff")
    assert decode(MetadataRequest, 10, b"\2" + ZERO_UUID + b"\0\0\1\0\0\0").topics == [MetadataRequestTopic(name=None)]
    with pytest.raises(ProtocolError, match="null"):
        decode(MetadataRequest, 9, b"\2\0\0\1\0\0\0")


def test_encoder_fails_when_a_null_is_not_allowed_in_the_version() -> None:
    with pytest.raises(TypeError):
        encode(MetadataRequest(topics=None), 0)
    with pytest.raises(AttributeError):
        encode(MetadataRequest(topics=[MetadataRequestTopic(name=None)]), 9)


@pytest.mark.parametrize("group", [b"\xff\xff", b"\xff\xfe", b"\x80\x00"])
def test_decoder_fails_when_a_string_length_is_negative(group: bytes) -> None:
    with pytest.raises(ProtocolError):
        decode(HeartbeatRequest, 0, group + b"\0\0\0\1\0\0")


def test_nullable_struct_is_decoded_and_encoded() -> None:
    message = ConsumerGroupHeartbeatResponse(assignment=Assignment())
    present = encode(message, 0)
    assert decode(ConsumerGroupHeartbeatResponse, 0, present) == message
    absent = encode(ConsumerGroupHeartbeatResponse(), 0)
    assert absent.endswith(b"\xff\0") and present.endswith(b"\1\1\0\0")
    assert decode(ConsumerGroupHeartbeatResponse, 0, absent).assignment is None
    with pytest.raises(ProtocolError, match="starts with 2 instead of 1 or -1"):
        decode(ConsumerGroupHeartbeatResponse, 0, absent[:-2] + b"\2\0")


# Tagged fields.


def test_tagged_field_is_not_sent_when_it_has_its_default() -> None:
    assert encode(FetchResponse(), 16) == bytes(4 + 2 + 4) + b"\1\0"
    assert encode(ApiVersionsResponse(finalized_features_epoch=-1), 3)[-1] == 0


def test_tagged_struct_is_not_sent_when_it_equals_its_default() -> None:
    replica = FetchRequest(replica_state=ReplicaState(replica_id=-1, replica_epoch=-1))
    assert encode(replica, 15) == encode(FetchRequest(), 15)
    assert encode(FetchRequest(replica_state=ReplicaState(replica_id=3)), 15) != encode(FetchRequest(), 15)


def test_unknown_tagged_fields_survive_a_round_trip() -> None:
    message = HeartbeatRequest(group_id="g", unknown_tagged_fields=[(7, b"seven"), (300, b""), (1 << 30, bytes(200))])
    decoded = decode(HeartbeatRequest, 4, encode(message, 4))
    assert decoded.unknown_tagged_fields == message.unknown_tagged_fields
    assert decoded == message


def test_known_and_unknown_tagged_fields_are_sorted_by_tag() -> None:
    partition = PartitionData(
        current_leader=LeaderIdAndEpoch(leader_id=1, leader_epoch=2), unknown_tagged_fields=[(9, b"n"), (0x80, b"m")]
    )
    message = FetchResponse(node_endpoints=[], unknown_tagged_fields=[(5, b"five")])
    assert encode(message, 16).endswith(b"\1\5\4five")
    fetched = FetchResponse(responses=[FetchableTopicResponse(partitions=[partition])])
    encoded = encode(fetched, 16)
    assert b"\3\1\x09\0\0\0\1\0\0\0\2\0\x09\1n\x80\1\1m" in encoded
    assert decode(FetchResponse, 16, encoded) == fetched


def test_unknown_tagged_fields_are_dropped_when_the_version_is_not_flexible() -> None:
    assert encode(HeartbeatRequest(unknown_tagged_fields=[(1, b"x")]), 3) == encode(HeartbeatRequest(), 3)


def test_decoder_fails_when_a_tagged_field_has_another_size() -> None:
    good = encode(FetchRequest(cluster_id="c"), 12)
    assert good.endswith(b"\1\0\2\2c")
    for size in (1, 3):
        with pytest.raises(ProtocolError):
            decode(FetchRequest, 12, good[:-3] + bytes([size]) + b"\2c")


# Objects.


def test_constructor_fails_when_given_positional_or_unknown_arguments() -> None:
    with pytest.raises(TypeError):
        HeartbeatRequest("g")  # type: ignore[call-arg, arg-type]
    with pytest.raises(TypeError):
        HeartbeatRequest(group="g")  # type: ignore[call-arg]
    with pytest.raises(AttributeError):
        HeartbeatRequest().group = "g"  # type: ignore[attr-defined]


def test_messages_do_not_share_default_lists() -> None:
    first, second = ApiVersionsResponse(), ApiVersionsResponse()
    first.api_keys.append(ApiVersion(api_key=1))
    assert second.api_keys == []


def test_default_of_a_tagged_struct_is_shared_and_read_only() -> None:
    assert PartitionData().current_leader is PartitionData().current_leader
    assert PartitionData().current_leader == LeaderIdAndEpoch()
    with pytest.raises(AttributeError, match="create a new one"):
        PartitionData().current_leader.leader_id = 1


def test_deep_copy_is_equal_and_independent() -> None:
    message = FetchResponse(responses=[FetchableTopicResponse(partitions=[PartitionData(partition_index=1)])])
    copied = copy.deepcopy(message)
    assert copied == message
    copied.responses[0].partitions[0].partition_index = 2
    assert copied != message


def test_messages_are_compared_by_value_and_show_their_fields() -> None:
    assert HeartbeatRequest(group_id="g") == HeartbeatRequest(group_id="g") != HeartbeatRequest(group_id="h")
    assert HeartbeatRequest() != ApiVersionsRequest()
    assert repr(ApiVersion(api_key=3)) == "ApiVersion(api_key=3, min_version=0, max_version=0)"


def test_records_are_decoded_as_views_and_bytes_as_copies() -> None:
    partition = PartitionProduceData(records=b"batch")
    frame = encode(ProduceRequest(topic_data=[TopicProduceData(name="t", partition_data=[partition])]), 9)
    records = decode(ProduceRequest, 9, frame).topic_data[0].partition_data[0].records
    assert isinstance(records, memoryview)
    assert bytes(records) == b"batch"
    assert records.obj is frame


def test_encoder_fails_when_a_uuid_has_the_wrong_length() -> None:
    with pytest.raises(AssertionError, match="16 bytes"):
        encode(ProduceRequest(topic_data=[TopicProduceData(topic_id=bytes(17))]), 13)


@pytest.mark.parametrize(
    "value", [0, 1, 127, 128, 255, 300, (1 << 14) - 1, 1 << 14, (1 << 21) - 1, 1 << 21, (1 << 31) - 1]
)
def test_unsigned_varint_survives_a_round_trip(value: int) -> None:
    out = bytearray()
    put_uvarint(out, value)
    assert read_uvarint(memoryview(out), 0) == (value, len(out))
    assert len(out) == max(1, -(-value.bit_length() // 7))
    if value >= 128:
        assert uvarint(value) == out


@pytest.mark.parametrize("length", [0, 1, 125, 126, 127, 128, 16382, 16383, 16384, 70_000, 1 << 21])
def test_records_survive_a_round_trip_when_their_length_takes_several_bytes(length: int) -> None:
    for version in (8, 9):
        partition = PartitionProduceData(index=1, records=bytes(length))
        message = ProduceRequest(topic_data=[TopicProduceData(name="t", partition_data=[partition] * 2)])
        encoded = encode(message, version)
        assert decode(ProduceRequest, version, encoded) == message
        size = length.to_bytes(4, "big") if version == 8 else varint(length + 1)
        assert encoded.count(b"\0\0\0\1" + size + bytes(length)) == 2


def varint(value: int) -> bytes:
    out = bytearray()
    put_uvarint(out, value)
    return bytes(out)
