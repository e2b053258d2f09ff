"""Private API keys and tags are used with Millstream alone, although other vendors have the same numbers."""

import socket
import socketserver
import threading
from contextlib import closing, contextmanager

import pytest
from support.thread_node import ThreadNode

from millstream import __version__
from millstream.broker.client.client import parse_addresses
from millstream.broker.client.connection import Connection
from millstream.broker.health.findings import ALL, HEALTH_TAG
from millstream.protocol import ApiKey, decode, encode
from millstream.protocol.api_keys import FIRST_PRIVATE_KEY, PrivateApiKey
from millstream.protocol.framing import frame
from millstream.protocol.headers import decode_request_header, decode_response_header
from millstream.protocol.messages import REQUESTS, RESPONSES
from millstream.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from millstream.protocol.messages.cluster import (
    MACHINE_TAG,
    RELEASE_TAG,
    DescribeClusterRequest,
    DescribeClusterResponse,
)


@pytest.fixture(scope="module")
def address(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("vendors"), {"broker.machine": "one"}) as node:
        yield parse_addresses(node.bootstrap)[0]


@contextmanager
def connection_through(change, address):
    """Yields a connection whose responses pass `change`, and a list of the requests that it has sent."""
    requests = []

    class Relay(socketserver.StreamRequestHandler):
        def handle(self):
            with socket.create_connection(address) as node, node.makefile("rb") as answers:
                while body := memoryview(self.rfile.read(int.from_bytes(self.rfile.read(4)))):
                    header, position = decode_request_header(body)
                    key, version = header.api_key, header.api_version
                    requests.append(decode(REQUESTS[key], version, body[position:]))
                    node.sendall(frame(b"", body))
                    answer = memoryview(answers.read(int.from_bytes(answers.read(4))))
                    _, position = decode_response_header(answer, key, version)
                    response = decode(RESPONSES[key], version, answer[position:])
                    change(response)
                    self.wfile.write(frame(bytes(answer[:position]), encode(response, version)))

    with socketserver.TCPServer(("127.0.0.1", 0), Relay) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        with closing(Connection(*server.server_address, timeout_s=60)) as connection:
            yield connection, requests


def as_confluent(response):
    response.unknown_tagged_fields = [(7, b"of a later Kafka"), (HEALTH_TAG, b"theirs"), (RELEASE_TAG, b"\x01")]
    if isinstance(response, ApiVersionsResponse):
        response.api_keys = [api for api in response.api_keys if api.api_key < FIRST_PRIVATE_KEY]
        response.api_keys += [ApiVersion(api_key=key, min_version=0, max_version=0) for key in range(10000, 10043)]


def as_older_release(response):
    if isinstance(response, ApiVersionsResponse):
        response.unknown_tagged_fields = None
        response.api_keys = [api for api in response.api_keys if api.api_key != PrivateApiKey.FORWARD]


def health_request():
    return DescribeClusterRequest(unknown_tagged_fields=[(HEALTH_TAG, ALL)])


def test_private_keys_and_tags_of_another_vendor_are_ignored(address):
    with connection_through(as_confluent, address) as (connection, requests):
        response = connection.send(health_request(), DescribeClusterResponse)

    assert connection.release is None
    assert max(connection.api_versions) < FIRST_PRIVATE_KEY
    assert [request.unknown_tagged_fields for request in requests] == [None, None]
    assert response.unknown_tagged_fields == [(7, b"of a later Kafka")]
    assert response.brokers[0].unknown_tagged_fields is None


@pytest.mark.parametrize(("change", "questions"), [(lambda _: None, 0), (as_older_release, 1)], ids=["this", "older"])
def test_millstream_is_recognised_once_and_keeps_its_private_keys_and_tags(address, change, questions):
    with connection_through(change, address) as (connection, requests):
        responses = [connection.send(health_request(), DescribeClusterResponse) for _ in range(2)]

    assert connection.release == __version__
    assert PrivateApiKey.DESCRIBE_LOGINS in connection.api_versions
    assert [request.__schema__.api for request in requests].count(ApiKey.DESCRIBE_CLUSTER) == questions + 2
    assert HEALTH_TAG in dict(responses[1].unknown_tagged_fields)
    assert dict(responses[1].brokers[0].unknown_tagged_fields)[MACHINE_TAG] == b"one"
