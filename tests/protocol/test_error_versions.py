"""No response has an error code that its version does not have."""

from __future__ import annotations

from collections import Counter

import pytest

from millstream.protocol import ApiKey, ErrorCode, decode, response_encoder, sliced_response_encoder
from millstream.protocol.encoding import counting_encoder, sliced_counting_encoder
from millstream.protocol.fields import ArrayOf, StructOf
from millstream.protocol.messages import RESPONSES

# From the comments of Kafka's message specifications: the first version of each API that has the code.
SINCE = {
    "COORDINATOR_LOAD_IN_PROGRESS": {"TXN_OFFSET_COMMIT": 2},
    "FENCED_INSTANCE_ID": {
        "JOIN_GROUP": 5,
        "SYNC_GROUP": 3,
        "HEARTBEAT": 3,
        "LEAVE_GROUP": 3,
        "OFFSET_COMMIT": 7,
        "TXN_OFFSET_COMMIT": 3,
    },
    "FENCED_LEADER_EPOCH": {"FETCH": 9, "LIST_OFFSETS": 4, "OFFSET_FOR_LEADER_EPOCH": 2},
    "GROUP_DELETION_FAILED": {"DELETE_GROUPS": 3},
    "GROUP_ID_NOT_FOUND": {"OFFSET_COMMIT": 9, "TXN_OFFSET_COMMIT": 6},
    "ILLEGAL_GENERATION": {"TXN_OFFSET_COMMIT": 3},
    "INVALID_REGULAR_EXPRESSION": {"CONSUMER_GROUP_HEARTBEAT": 1},
    "KAFKA_STORAGE_ERROR": {"PRODUCE": 4, "FETCH": 6},
    "LISTENER_NOT_FOUND": {"METADATA": 6},
    "MEMBER_ID_REQUIRED": {"JOIN_GROUP": 4},
    "MISMATCHED_ENDPOINT_TYPE": {"DESCRIBE_CLUSTER": 1},
    "OFFSET_MOVED_TO_TIERED_STORAGE": {"FETCH": 14},
    "OFFSET_NOT_AVAILABLE": {"FETCH": 11, "LIST_OFFSETS": 5},
    "PRODUCER_FENCED": {"INIT_PRODUCER_ID": 4, "ADD_PARTITIONS_TO_TXN": 2, "ADD_OFFSETS_TO_TXN": 2, "END_TXN": 2},
    "REBOOTSTRAP_REQUIRED": {"API_VERSIONS": 5},
    "STALE_MEMBER_EPOCH": {"OFFSET_COMMIT": 9, "OFFSET_FETCH": 9, "TXN_OFFSET_COMMIT": 6},
    "THROTTLING_QUOTA_EXCEEDED": {"CREATE_TOPICS": 6, "DELETE_TOPICS": 5, "CREATE_PARTITIONS": 3},
    "TOPIC_DELETION_DISABLED": {"DELETE_TOPICS": 3},
    "TRANSACTION_ABORTABLE": {
        "PRODUCE": 11,
        "FIND_COORDINATOR": 5,
        "INIT_PRODUCER_ID": 5,
        "ADD_PARTITIONS_TO_TXN": 5,
        "ADD_OFFSETS_TO_TXN": 4,
        "END_TXN": 4,
        "TXN_OFFSET_COMMIT": 4,
    },
    "UNKNOWN_LEADER_EPOCH": {"FETCH": 9, "LIST_OFFSETS": 4, "OFFSET_FOR_LEADER_EPOCH": 2},
    "UNKNOWN_MEMBER_ID": {"OFFSET_FETCH": 9, "TXN_OFFSET_COMMIT": 3},
    "UNKNOWN_TOPIC_ID": {
        "PRODUCE": 13,
        "FETCH": 13,
        "METADATA": 12,
        "OFFSET_COMMIT": 10,
        "OFFSET_FETCH": 10,
        "DELETE_TOPICS": 6,
        "TXN_OFFSET_COMMIT": 6,
    },
    "UNSTABLE_OFFSET_COMMIT": {"OFFSET_FETCH": 7},
    "UNSUPPORTED_ENDPOINT_TYPE": {"DESCRIBE_CLUSTER": 1},
}


def has(api, version, code):
    return version >= SINCE.get(code.name, {}).get(api.name, 0)


def filled(cls, code):
    """A struct with one item in each array of structs, and `code` in all fields for errors."""
    struct = cls()
    for field in cls.__schema__.fields:
        if isinstance(field.wire, ArrayOf) and isinstance(field.wire.item, StructOf):
            setattr(struct, field.name, [filled(field.wire.item.schema.cls, code)])
        elif "error_code" in field.name:
            setattr(struct, field.name, code)
    return struct


def codes_in(struct, version):
    for field in struct.__schema__.fields:
        if not field.in_version(version):
            continue
        if isinstance(field.wire, ArrayOf) and isinstance(field.wire.item, StructOf):
            yield from codes_in(getattr(struct, field.name)[0], version)
        elif "error_code" in field.name:
            yield ErrorCode(getattr(struct, field.name))


def received(response, version):
    """The codes that a client finds in the response."""
    at_once, in_slices = bytearray(), bytearray()
    response_encoder(type(response), version)(response, at_once)
    list(sliced_response_encoder(type(response), version)(response, in_slices))
    assert at_once == in_slices
    return set(codes_in(decode(type(response), version, bytes(at_once)), version))


@pytest.mark.parametrize("api", [key for key in ApiKey if key in RESPONSES], ids=lambda key: key.name)
def test_each_code_is_sent_unchanged_or_becomes_an_error_that_the_version_has(api) -> None:
    oldest, newest = RESPONSES[api].__schema__.versions
    for code in ErrorCode:
        response = filled(RESPONSES[api], code)
        for version in range(oldest, newest + 1):
            found = received(response, version)
            if has(api, version, code):
                assert found <= {code}, (version, code)
            else:
                [substitute] = found
                assert substitute is not ErrorCode.NONE, (version, code)
                assert has(api, version, substitute), (version, code)
                assert substitute.retriable or not code.retriable, (version, code)


@pytest.mark.parametrize(
    ("api", "version", "code", "substitute"),
    [
        ("PRODUCE", 3, "KAFKA_STORAGE_ERROR", "NOT_LEADER_OR_FOLLOWER"),
        ("PRODUCE", 10, "TRANSACTION_ABORTABLE", "INVALID_TXN_STATE"),
        ("FETCH", 5, "KAFKA_STORAGE_ERROR", "NOT_LEADER_OR_FOLLOWER"),
        ("LIST_OFFSETS", 4, "OFFSET_NOT_AVAILABLE", "LEADER_NOT_AVAILABLE"),
        ("METADATA", 5, "LISTENER_NOT_FOUND", "LEADER_NOT_AVAILABLE"),
        ("OFFSET_COMMIT", 8, "GROUP_ID_NOT_FOUND", "ILLEGAL_GENERATION"),
        ("DELETE_TOPICS", 2, "TOPIC_DELETION_DISABLED", "INVALID_REQUEST"),
        ("INIT_PRODUCER_ID", 3, "PRODUCER_FENCED", "INVALID_PRODUCER_EPOCH"),
        ("TXN_OFFSET_COMMIT", 1, "COORDINATOR_LOAD_IN_PROGRESS", "COORDINATOR_NOT_AVAILABLE"),
        ("TXN_OFFSET_COMMIT", 5, "STALE_MEMBER_EPOCH", "ILLEGAL_GENERATION"),
        ("TXN_OFFSET_COMMIT", 5, "GROUP_ID_NOT_FOUND", "ILLEGAL_GENERATION"),
        ("DESCRIBE_CLUSTER", 0, "MISMATCHED_ENDPOINT_TYPE", "INVALID_REQUEST"),
    ],
)
def test_older_version_gets_the_same_code_as_from_kafka(api, version, code, substitute) -> None:
    assert received(filled(RESPONSES[ApiKey[api]], ErrorCode[code]), version) == {ErrorCode[substitute]}


@pytest.mark.parametrize(
    ("api", "version", "code", "counted"),
    [
        ("METADATA", 12, "NONE", {}),
        ("METADATA", 12, "LISTENER_NOT_FOUND", {"LISTENER_NOT_FOUND": 2}),
        ("METADATA", 13, "LISTENER_NOT_FOUND", {"LISTENER_NOT_FOUND": 3}),
        ("METADATA", 5, "LISTENER_NOT_FOUND", {"LEADER_NOT_AVAILABLE": 2}),
        ("ADD_PARTITIONS_TO_TXN", 3, "PRODUCER_FENCED", {"PRODUCER_FENCED": 1}),
        ("CREATE_TOPICS", 7, "INVALID_CONFIG", {"INVALID_CONFIG": 1}),
    ],
)
def test_counting_encoders_write_the_usual_bytes_and_count_what_is_sent(api, version, code, counted):
    response = filled(RESPONSES[ApiKey[api]], ErrorCode[code])
    response_encoder(type(response), version)(response, usual := bytearray())
    for new_encoder in (counting_encoder, sliced_counting_encoder):
        errors, out = Counter(), bytearray()
        list(new_encoder(type(response), version, errors)(response, out) or ())
        assert (out, {each.name: count for each, count in errors.items()}) == (usual, counted)
