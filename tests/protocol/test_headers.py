"""Tests of request and response headers."""

from __future__ import annotations

import pytest

from millstream.protocol import ProtocolError
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.headers import (
    RequestHeader,
    decode_request_header,
    decode_response_header,
    encode_request_header,
    request_header_is_flexible,
    response_header,
    response_header_is_flexible,
)
from millstream.protocol.messages import REQUESTS

# The first version of each API with request header v2 and response header v1, as reported by Kafka's broker.
FLEXIBLE_SINCE = {
    ApiKey.PRODUCE: 9,
    ApiKey.FETCH: 12,
    ApiKey.LIST_OFFSETS: 6,
    ApiKey.METADATA: 9,
    ApiKey.OFFSET_COMMIT: 8,
    ApiKey.OFFSET_FETCH: 6,
    ApiKey.FIND_COORDINATOR: 3,
    ApiKey.JOIN_GROUP: 6,
    ApiKey.HEARTBEAT: 4,
    ApiKey.LEAVE_GROUP: 4,
    ApiKey.SYNC_GROUP: 4,
    ApiKey.DESCRIBE_GROUPS: 5,
    ApiKey.LIST_GROUPS: 3,
    ApiKey.API_VERSIONS: 3,
    ApiKey.CREATE_TOPICS: 5,
    ApiKey.DELETE_TOPICS: 4,
    ApiKey.INIT_PRODUCER_ID: 2,
    ApiKey.WRITE_TXN_MARKERS: 1,
    ApiKey.DESCRIBE_CONFIGS: 4,
    ApiKey.SASL_AUTHENTICATE: 2,
    ApiKey.ALTER_PARTITION_REASSIGNMENTS: 0,
    ApiKey.DESCRIBE_CLUSTER: 0,
    ApiKey.CONSUMER_GROUP_HEARTBEAT: 0,
}
NEVER_FLEXIBLE = {ApiKey.SASL_HANDSHAKE, ApiKey.OFFSET_DELETE}


@pytest.mark.parametrize(("key", "since"), FLEXIBLE_SINCE.items(), ids=lambda value: getattr(value, "name", None))
def test_request_header_is_flexible_since_the_apis_first_flexible_version(key: ApiKey, since: int) -> None:
    assert request_header_is_flexible(key, since)
    assert not request_header_is_flexible(key, since - 1)


def test_headers_of_sasl_handshake_and_offset_delete_are_never_flexible() -> None:
    for key in REQUESTS:
        ever = any(request_header_is_flexible(key, version) for version in range(100))
        assert ever == (key not in NEVER_FLEXIBLE)
        assert any(response_header_is_flexible(key, version) for version in range(100)) == (
            key not in NEVER_FLEXIBLE and key != ApiKey.API_VERSIONS
        )


def test_response_header_of_api_versions_is_never_flexible() -> None:
    for version in range(10):
        assert response_header(ApiKey.API_VERSIONS, version, 7) == b"\0\0\0\7"
        assert decode_response_header(memoryview(b"\0\0\0\7rest"), ApiKey.API_VERSIONS, version) == (7, 4)
    assert request_header_is_flexible(ApiKey.API_VERSIONS, 3)


def test_request_header_is_flexible_when_the_version_is_unknown() -> None:
    assert request_header_is_flexible(ApiKey.API_VERSIONS, 99)
    assert not request_header_is_flexible(9999, 3)


@pytest.mark.parametrize("key", list(REQUESTS), ids=lambda key: key.name)
def test_response_header_depends_on_the_version(key: ApiKey) -> None:
    first, last = REQUESTS[key].__schema__.versions
    for version in range(first, last + 1):
        header = response_header(key, version, -2)
        assert header == b"\xff\xff\xff\xfe" + (b"\0" if response_header_is_flexible(key, version) else b"")
        assert decode_response_header(memoryview(header), key, version) == (-2, len(header))


@pytest.mark.parametrize(
    ("header", "encoded"),
    [
        (RequestHeader(3, 1, 42, "kcat"), b"\0\3\0\1\0\0\0\x2a\0\4kcat"),
        (RequestHeader(3, 1, 42, ""), b"\0\3\0\1\0\0\0\x2a\0\0"),
        (RequestHeader(3, 1, -1, None), b"\0\3\0\1\xff\xff\xff\xff\xff\xff"),
        # The client id is not compact, even in the flexible header.
        (RequestHeader(3, 9, 42, "kcat"), b"\0\3\0\x09\0\0\0\x2a\0\4kcat\0"),
        (RequestHeader(18, 3, 42, None), b"\0\x12\0\3\0\0\0\x2a\xff\xff\0"),
        (RequestHeader(17, 1, 42, "c"), b"\0\x11\0\1\0\0\0\x2a\0\1c"),
        (RequestHeader(9999, 7, 42, "c"), b"\x27\x0f\0\7\0\0\0\x2a\0\1c"),
    ],
)
def test_request_header_has_the_expected_bytes(header: RequestHeader, encoded: bytes) -> None:
    assert encode_request_header(header) == encoded
    assert decode_request_header(memoryview(encoded + b"message")) == (header, len(encoded))


def test_request_header_decoder_skips_tagged_fields() -> None:
    tagged = b"\2\0\3abc\x81\1\0"
    header, position = decode_request_header(memoryview(b"\0\3\0\x09\0\0\0\x2a\0\1c" + tagged + b"message"))
    assert (header.client_id, position) == ("c", 11 + len(tagged))


def test_request_header_decoder_fails_when_truncated() -> None:
    encoded = b"\0\3\0\x09\0\0\0\x2a\0\4kcat\1\0\3abc"
    assert decode_request_header(memoryview(encoded))[1] == len(encoded)
    for cut in range(len(encoded)):
        with pytest.raises(ProtocolError):
            decode_request_header(memoryview(encoded)[:cut])


@pytest.mark.parametrize("client_id", [b"\xff\xfe", b"\x80\x00", b"\x7f\xff"])
def test_request_header_decoder_fails_when_the_client_id_is_malformed(client_id: bytes) -> None:
    with pytest.raises(ProtocolError):
        decode_request_header(memoryview(b"\0\3\0\1\0\0\0\x2a" + client_id))


def test_response_header_decoder_fails_when_truncated() -> None:
    for cut in range(5):
        with pytest.raises(ProtocolError):
            decode_response_header(memoryview(b"\0\0\0\7\0")[:cut], ApiKey.FETCH, 12)
