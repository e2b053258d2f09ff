"""Malformed and unsupported requests, and requests whose handler has a bug."""

from __future__ import annotations

import struct

import pytest
from support.network.manual_responses import BROKEN_CORRELATION_ID, ManualResponses, serve_manual_responses
from support.network.served import LIMITS, until

from millstream.protocol import decode, encode
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.api_versions import ApiVersionsResponse
from millstream.protocol.messages.groups import HeartbeatRequest, HeartbeatResponse
from millstream.protocol.messages.produce import ProduceRequest


@pytest.mark.parametrize("size", [2**31 - 1, LIMITS.frame_bytes_max + 1, 0, 7, -5])
def test_connection_is_closed_when_the_request_size_is_outside_the_limits(size: int) -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.writer.write(struct.pack(">i", size))
        assert await client.is_closed()

    serve_manual_responses(scenario)


def test_only_the_connection_with_the_malformed_request_is_closed() -> None:
    async def scenario(served: ManualResponses) -> None:
        bystander, client = await served.connect(), await served.connect()
        client.send(12, 0, 1, b"\x7f\xff garbage")
        assert await client.is_closed()
        bystander.send(18, 0, 9, b"")
        assert (await bystander.receive())[0] == 9

    serve_manual_responses(scenario)


def test_api_versions_is_answered_in_v0_with_its_range_when_the_version_is_unknown() -> None:
    """KIP-511: the client can retry at once with a supported version."""

    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send(18, 99, 5, b"fields of an unknown version", flexible=True)
        correlation_id, body = await client.receive()
        response = decode(ApiVersionsResponse, 0, body)
        assert correlation_id == 5
        assert response.error_code == ErrorCode.UNSUPPORTED_VERSION
        assert [(api.api_key, api.min_version, api.max_version) for api in response.api_keys] == [(18, 0, 3)]

    serve_manual_responses(scenario)


def test_request_is_answered_with_unsupported_version_when_its_version_is_unknown() -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send(12, 9, 6, b"", flexible=True)
        correlation_id, body = await client.receive()
        assert correlation_id == 6
        assert decode(HeartbeatResponse, 4, body[1:]).error_code == ErrorCode.UNSUPPORTED_VERSION

    serve_manual_responses(scenario)


def test_connection_is_closed_when_the_api_is_not_served() -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send(52, 0, 1, b"")
        assert await client.is_closed()

    serve_manual_responses(scenario)


@pytest.mark.parametrize("key", [-1, 5000])
def test_connection_is_closed_when_the_api_key_is_unknown(key: int) -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send(key, 0, 1, b"")
        assert await client.is_closed()

    serve_manual_responses(scenario)


def test_produce_requests_are_served_when_the_client_id_is_not_utf8() -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send_produce(1)
        await until(lambda: len(served.produce) == 1)
        served.produce[0].resolve(None)
        header = struct.pack(">hhih", 0, 3, 2, 2) + b"\xff\xfe"
        body = encode(ProduceRequest(acks=1), 3)
        client.writer.write(2 * (struct.pack(">i", len(header) + len(body)) + header + body))
        await until(lambda: len(served.produce) == 3)
        for waiting in served.produce[1:]:
            waiting.resolve(None)

    serve_manual_responses(scenario)


def test_bytes_behind_a_request_are_ignored() -> None:
    """As in Kafka. librdkafka 2.16 sends three of them when it requests all topics with Metadata v9 or newer."""

    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send(12, 0, 1, encode(HeartbeatRequest(group_id="g"), 0) + b"\0\0\0")
        await until(lambda: len(served.heartbeat) == 1)
        served.heartbeat[0].set_result(HeartbeatResponse())
        assert (await client.receive())[0] == 1

    serve_manual_responses(scenario)


def test_unknown_tagged_fields_of_a_request_header_are_ignored() -> None:
    """KIP-482: a newer client may send tags that this broker does not know."""

    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        tags = b"\x02" + b"\x05\x03abc" + b"\x63\x00"
        body = encode(HeartbeatRequest(group_id="g"), 4)
        header = struct.pack(">hhih", 12, 4, 8, 2) + b"me" + tags
        client.writer.write(struct.pack(">i", len(header) + len(body)) + header + body)
        await until(lambda: len(served.heartbeat) == 1)
        served.heartbeat[0].set_result(HeartbeatResponse())
        correlation_id, answer = await client.receive()
        assert (correlation_id, answer[0]) == (8, 0)

    serve_manual_responses(scenario)


def test_request_is_answered_with_unknown_server_error_when_its_handler_raises() -> None:
    async def scenario(served: ManualResponses) -> None:
        client = await served.connect()
        client.send_heartbeat(4, "broken")
        _, body = await client.receive()
        assert decode(HeartbeatResponse, 0, body).error_code == ErrorCode.UNKNOWN_SERVER_ERROR

    serve_manual_responses(scenario)


def test_other_connections_are_answered_when_the_fast_path_raises_while_responses_are_sent() -> None:
    """All connections send their responses in one loop, which an exception must not end."""

    async def scenario(served: ManualResponses) -> None:
        broken, bystander = await served.connect(), await served.connect()
        broken.send_heartbeat(1)
        bystander.send_heartbeat(2)
        await until(lambda: len(served.heartbeat) == 2)
        broken.send_produce(BROKEN_CORRELATION_ID)
        broken.send(18, 0, 3, b"")
        await served.until_waiting(2)
        for pending in served.heartbeat:
            pending.set_result(HeartbeatResponse())
        assert (await bystander.receive())[0] == 2
        bystander.send(18, 0, 4, b"")
        assert (await bystander.receive())[0] == 4
        assert (await broken.receive())[0] == 1
        assert await broken.is_closed()

    serve_manual_responses(scenario)
