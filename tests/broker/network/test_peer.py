"""Connections to other nodes: pipelining, failures, reconnecting, and the choice of API versions."""

from __future__ import annotations

import asyncio
import itertools
import ssl
import struct
from collections.abc import Awaitable, Callable
from contextlib import nullcontext

import pytest
from support.network.certificates import Identity, write_key_store
from support.processes.ports import free_ports

from millstream import __version__
from millstream.broker.event_loop.slices import Slices
from millstream.broker.network import PeerConnection, PeerRefused, PeerTooOld, PeerUnreachable
from millstream.broker.network.peer_versions import identity_field
from millstream.broker.network.releases import PREVIOUS_RELEASE
from millstream.broker.security.client import ClientSecurity
from millstream.protocol import ErrorCode, encode
from millstream.protocol.api_keys import ApiKey, PrivateApiKey
from millstream.protocol.framing import frame
from millstream.protocol.headers import decode_request_header, response_header
from millstream.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse, SupportedFeatureKey
from millstream.protocol.messages.cluster import RELEASE_TAG
from millstream.protocol.messages.committed_offsets import (
    OffsetFetchRequest,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponseTopics,
)
from millstream.protocol.messages.controller import BrokerHeartbeatRequest, BrokerHeartbeatResponse
from millstream.protocol.messages.internal import RaftMessagesRequest
from millstream.protocol.source import ITEMS_PER_YIELD

VERSION = 1
OFFSET_FETCH_VERSION = 9
# Their response is larger than 64 KB.
TOPICS = 6_000


def supporting(**ranges: tuple[int, int]) -> ApiVersionsResponse:
    keys = {**ApiKey.__members__, **PrivateApiKey.__members__}
    return ApiVersionsResponse(
        unknown_tagged_fields=identity_field(2, ""),
        api_keys=[ApiVersion(api_key=keys[n], min_version=low, max_version=high) for n, (low, high) in ranges.items()],
        supported_features=[SupportedFeatureKey(name="metadata.version", min_version=25, max_version=35)],
    )


SUPPORTED = supporting(BROKER_HEARTBEAT=(0, 2), RAFT_MESSAGES=(0, 0), OFFSET_FETCH=(1, 9))
# Longer than any test.
LONG_MS = 60_000.0


class OtherNode:
    """A server that answers ApiVersions at once, and other requests when the test calls `answer`."""

    def __init__(self) -> None:
        # If None, it closes the connection on ApiVersions.
        self.supports: ApiVersionsResponse | None = SUPPORTED
        # Replaces `supports` after the first ApiVersions request that closed the connection.
        self.supports_next: ApiVersionsResponse | None = None
        self.is_silent = False
        self.connections = 0
        self.versions: list[int] = []
        self.requests: list[tuple[int, int]] = []
        self.arrived = asyncio.Condition()
        self._writers: list[asyncio.StreamWriter] = []
        self.port = 0

    async def start(self, tls: ssl.SSLContext | None = None) -> None:
        """It has the same port after each start."""
        self.port = self.port or free_ports(1)[0]
        self._server = await asyncio.start_server(self._serve, "127.0.0.1", self.port, ssl=tls)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._writers.append(writer)
        self.connections += 1
        try:
            while True:
                (size,) = struct.unpack(">i", await reader.readexactly(4))
                header, _ = decode_request_header(memoryview(await reader.readexactly(size)))
                if header.api_key == ApiKey.API_VERSIONS:
                    if self.is_silent:
                        continue
                    if self.supports is None:
                        self.supports = self.supports_next
                        writer.close()
                        continue
                    body = encode(self.supports, header.api_version)
                    writer.write(frame(response_header(ApiKey.API_VERSIONS, 0, header.correlation_id), body))
                    continue
                async with self.arrived:
                    self.versions.append(header.api_version)
                    self.requests.append((header.api_key, header.correlation_id))
                    self.arrived.notify_all()
        except (asyncio.IncompleteReadError, ConnectionError):
            writer.close()

    async def wait_for(self, count: int) -> None:
        async with self.arrived:
            await self.arrived.wait_for(lambda: len(self.requests) >= count)

    def answer(self, place: int, code: ErrorCode = ErrorCode.NONE) -> None:
        key, correlation_id = self.requests[place]
        body = encode(BrokerHeartbeatResponse(error_code=code), VERSION)
        self._writers[-1].write(frame(response_header(key, VERSION, correlation_id), body))

    def send(self, data: bytes) -> None:
        self._writers[-1].write(data)

    async def close_connections(self) -> None:
        for writer in self._writers:
            writer.transport.abort()
        self._writers.clear()

    async def stop(self) -> None:
        self._server.close()
        await self.close_connections()


class Nodes:
    """The connection under test and the node at its other end."""

    def __init__(self) -> None:
        self.other = OtherNode()
        self.closed = 0
        self.peer = PeerConnection(
            lambda: ("127.0.0.1", self.other.port) if self.other.port else None,
            client_id="test",
            loop=asyncio.get_running_loop(),
            on_closed=self._count,
            connect_timeout_s=LONG_MS / 1000,
            handshake_timeout_s=LONG_MS / 1000,
            jitter=lambda: 0.0,
        )

    def _count(self) -> None:
        self.closed += 1

    def request(self, timeout_ms: float = LONG_MS) -> asyncio.Task[BrokerHeartbeatResponse]:
        request = BrokerHeartbeatRequest(broker_id=1)
        return asyncio.create_task(
            self.peer.send(request, BrokerHeartbeatResponse, version=VERSION, timeout_ms=timeout_ms)
        )


def run_scenario(scenario: Callable[[Nodes], Awaitable[None]]) -> None:
    async def run() -> None:
        nodes = Nodes()
        await nodes.other.start()
        try:
            async with asyncio.timeout(60):
                await scenario(nodes)
        finally:
            nodes.peer.close()
            await nodes.other.stop()

    asyncio.run(run())


def test_pipelined_requests_get_their_own_responses() -> None:
    async def scenario(nodes: Nodes) -> None:
        pending = [nodes.request() for _ in range(3)]
        await nodes.other.wait_for(3)
        assert nodes.peer.is_connected
        for place, code in enumerate((ErrorCode.NONE, ErrorCode.STALE_BROKER_EPOCH, ErrorCode.NOT_CONTROLLER)):
            nodes.other.answer(place, code)
        assert [(await each).error_code for each in pending] == [0, 77, 41]

    run_scenario(scenario)


@pytest.mark.parametrize("is_valid", [True, False])
def test_large_response_is_decoded_in_slices(is_valid: bool) -> None:
    topics = [OffsetFetchResponseTopics(name=f"topic-{number:05}") for number in range(TOPICS)]
    response = OffsetFetchResponse(groups=[OffsetFetchResponseGroup(group_id="g", topics=topics)])
    body = encode(response, OFFSET_FETCH_VERSION)

    async def scenario(nodes: Nodes) -> None:
        steps = itertools.count()
        slices = Slices(asyncio.get_running_loop(), now_ms=steps.__next__)
        sending = nodes.peer.send(
            OffsetFetchRequest(),
            OffsetFetchResponse,
            version=OFFSET_FETCH_VERSION,
            timeout_ms=LONG_MS,
            slices=slices,
        )
        asked = asyncio.create_task(sending)
        await nodes.other.wait_for(1)
        header = response_header(ApiKey.OFFSET_FETCH, OFFSET_FETCH_VERSION, nodes.other.requests[0][1])
        nodes.other.send(frame(header, body if is_valid else body[:-100]))
        if is_valid:
            assert len((await asked).groups[0].topics) == TOPICS
        else:
            with pytest.raises(PeerUnreachable):
                await asked
        assert next(steps) > TOPICS / ITEMS_PER_YIELD, "a step has few topics"

    run_scenario(scenario)


def test_unanswered_requests_fail_and_the_next_one_reconnects_when_the_connection_ends() -> None:
    async def scenario(nodes: Nodes) -> None:
        pending = [nodes.request() for _ in range(3)]
        await nodes.other.wait_for(3)
        await nodes.other.close_connections()
        outcomes = await asyncio.gather(*pending, return_exceptions=True)
        assert [type(outcome) for outcome in outcomes] == [PeerUnreachable] * 3
        assert (nodes.closed, nodes.peer.is_connected) == (1, False)
        again = nodes.request()
        await nodes.other.wait_for(4)
        nodes.other.answer(3)
        assert (await again).error_code == 0

    run_scenario(scenario)


def test_connection_is_closed_when_a_response_is_late() -> None:
    async def scenario(nodes: Nodes) -> None:
        patient = nodes.request()
        await nodes.other.wait_for(1)
        with pytest.raises(PeerUnreachable, match="no response within 1 ms"):
            await nodes.request(timeout_ms=1)
        with pytest.raises(PeerUnreachable):
            await patient
        assert nodes.closed == 1

    run_scenario(scenario)


def test_connection_is_closed_when_a_response_is_invalid() -> None:
    async def scenario(nodes: Nodes) -> None:
        for times, nonsense in enumerate((frame(struct.pack(">i", 4711)), b"\xff\xff\xff\xff", frame(b"\0")), 1):
            pending = nodes.request()
            await nodes.other.wait_for(len(nodes.other.requests) + 1)
            nodes.other.send(nonsense)
            with pytest.raises(PeerUnreachable):
                await pending
            await nodes.peer.wait_closed()
            assert nodes.closed == times

    run_scenario(scenario)


def test_each_request_tries_to_connect_when_the_node_is_unreachable() -> None:
    async def scenario(nodes: Nodes) -> None:
        await nodes.other.stop()
        for _ in range(2):
            with pytest.raises(PeerRefused):
                await nodes.request()
        assert nodes.closed == 0, "no connection was open"
        await nodes.other.start()
        pending = nodes.request()
        await nodes.other.wait_for(1)
        nodes.other.answer(0)
        await pending

    run_scenario(scenario)


def test_connect_fails_when_the_address_is_unknown() -> None:
    async def scenario(nodes: Nodes) -> None:
        nodes.other.port = 0
        with pytest.raises(PeerUnreachable, match="address is not known"):
            await nodes.peer.connect()

    run_scenario(scenario)


def test_one_way_messages_need_an_open_connection_and_their_responses_are_ignored() -> None:
    async def scenario(nodes: Nodes) -> None:
        message = RaftMessagesRequest(sender_id=1)
        assert not nodes.peer.post(message, version=0)
        await nodes.peer.connect()
        assert nodes.peer.post(message, version=0)
        pending = nodes.request()
        await nodes.other.wait_for(2)
        nodes.other.send(frame(struct.pack(">i", nodes.other.requests[0][1]), b"anything"))
        nodes.other.answer(1)
        assert (await pending).error_code == 0

    run_scenario(scenario)


def test_close_fails_unanswered_requests_without_calling_on_closed() -> None:
    async def scenario(nodes: Nodes) -> None:
        pending = nodes.request()
        await nodes.other.wait_for(1)
        nodes.peer.close()
        with pytest.raises(PeerUnreachable):
            await pending
        with pytest.raises(PeerUnreachable):
            await nodes.peer.connect()
        assert nodes.closed == 0

    run_scenario(scenario)


def test_request_is_sent_in_the_newest_version_that_both_nodes_support() -> None:
    async def scenario(nodes: Nodes) -> None:
        nodes.other.supports = supporting(BROKER_HEARTBEAT=(0, 0))
        pending = nodes.request()
        await nodes.other.wait_for(1)
        assert nodes.other.versions == [0]
        key, correlation_id = nodes.other.requests[0]
        nodes.other.send(frame(response_header(key, 0, correlation_id), encode(BrokerHeartbeatResponse(), 0)))
        assert (await pending).error_code == 0

    run_scenario(scenario)


def test_request_fails_and_one_error_is_logged_when_there_is_no_common_version(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def scenario(nodes: Nodes) -> None:
        nodes.other.supports = supporting(BROKER_HEARTBEAT=(5, 7))
        for _ in range(2):
            with pytest.raises(PeerUnreachable, match="only supports versions 5 to 7 of BROKER_HEARTBEAT"):
                await nodes.request()
        assert nodes.peer.is_connected, "other APIs can still be used"
        assert not nodes.peer.post(RaftMessagesRequest(), version=0)

    run_scenario(scenario)
    logged = [
        record.getMessage() for record in caplog.records if record.name == "millstream.broker.network.peer_versions"
    ]
    assert len(logged) == 2
    assert logged[0].endswith("this node supports versions 0 to 1: upgrade this node first")
    assert "does not support RAFT_MESSAGES, and this node supports versions 0 to 0: upgrade 127.0.0.1:" in logged[1]


def test_limit_of_connections_is_named_when_the_node_closes_new_connections() -> None:
    async def scenario(nodes: Nodes) -> None:
        nodes.other.supports = None
        with pytest.raises(PeerUnreachable, match="limit of connections") as raised:
            await nodes.request()
        assert not isinstance(raised.value, PeerRefused)

    run_scenario(scenario)


def test_api_versions_is_repeated_when_the_connection_ends_before_the_response() -> None:
    async def scenario(nodes: Nodes) -> None:
        nodes.other.supports = None
        nodes.other.supports_next = SUPPORTED
        await nodes.peer.connect()
        assert nodes.other.connections == 2
        assert nodes.peer.versions is not None

    run_scenario(scenario)


def test_connect_fails_when_api_versions_is_not_answered_or_refused() -> None:
    async def scenario(nodes: Nodes) -> None:
        address = ("127.0.0.1", nodes.other.port)
        impatient = PeerConnection(
            lambda: address, client_id="test", loop=asyncio.get_running_loop(), handshake_timeout_s=0.01
        )
        nodes.other.is_silent = True
        with pytest.raises(PeerUnreachable, match="does not answer ApiVersions"):
            await impatient.connect()
        impatient.close()
        nodes.other.is_silent = False
        nodes.other.supports = ApiVersionsResponse(error_code=ErrorCode.INVALID_REQUEST)
        with pytest.raises(PeerUnreachable, match="answers ApiVersions with INVALID_REQUEST"):
            await nodes.peer.connect()
        assert not nodes.peer.is_connected

    run_scenario(scenario)


def test_features_of_the_node_are_known_while_connected() -> None:
    async def scenario(nodes: Nodes) -> None:
        assert nodes.peer.versions is None
        await nodes.peer.connect()
        assert nodes.peer.versions is not None
        assert nodes.peer.versions.features == {"metadata.version": (25, 35)}

    run_scenario(scenario)


@pytest.mark.parametrize(
    ("releases", "refusal"),
    [
        (f"{__version__} {PREVIOUS_RELEASE}", None),
        (f"{PREVIOUS_RELEASE} 0.12.0", None),
        (f"99.0.0-dev {__version__}", None),
        ("", "the node at .* runs a release before 0.13.0, but .* Stop all nodes of older releases"),
        (f"{PREVIOUS_RELEASE}-dev 0.12.0", "-dev, but"),
        ("99.0.0 98.0.0", f"this node runs {__version__}, but 99.0.0 runs only beside 98.0.0 or later"),
    ],
)
def test_node_connects_only_to_a_neighbouring_release(releases, refusal):
    async def scenario(nodes):
        nodes.other.supports = supports = supporting()
        supports.unknown_tagged_fields = [(RELEASE_TAG, releases.encode())] if releases else None
        with pytest.raises(PeerTooOld, match=refusal) if refusal else nullcontext():
            await nodes.peer.connect()
        assert nodes.peer.is_connected == (refusal is None)

    run_scenario(scenario)


@pytest.mark.parametrize("certified", ["localhost", "localhost.", "other.test"])
def test_certificate_must_name_the_peer_without_its_final_dot(certified, tmp_path):
    own, server = Identity(host=certified), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server.load_cert_chain(write_key_store(tmp_path / "node.pem", own))
    client = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    client.load_verify_locations(cadata=own.pem)

    async def connect():
        other, loop = OtherNode(), asyncio.get_running_loop()
        await other.start(server)
        peer = PeerConnection(
            lambda: ("localhost.", other.port), client_id="test", loop=loop, security=lambda: ClientSecurity(client)
        )
        try:
            await peer.connect()
            assert other.connections == 1
        finally:
            peer.close()
            await other.stop()

    with pytest.raises(PeerUnreachable, match="mismatch") if certified != "localhost" else nullcontext():
        asyncio.run(connect())
