"""Fetch responses that are sent from segment files over real sockets."""

from __future__ import annotations

import asyncio
import os
import random
import socket
import ssl
import struct
import sys
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any, cast

import pytest
import trustme
import uvloop
from support.log import batch
from support.log.batches import NOW_MS

from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.slices import Slices
from millstream.broker.log import LogConfig, LogManager, PartitionLog
from millstream.broker.log.cleaning.retention import apply_retention
from millstream.broker.network import Api, Dispatcher, Listener, ListenerLimits, TlsRules, sending
from millstream.broker.network.connection import UNREAD_BYTES_MAX, Connection
from millstream.broker.network.request import Deferred, RequestContext
from millstream.broker.network.sending import (
    BUFFERED_BYTES_MAX,
    DIRECT_BYTES_MAX,
    ENCRYPTED_BYTES_MAX,
    StoredPiece,
    send,
)
from millstream.broker.platform.clock import SystemClock
from millstream.protocol import encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.fetch import (
    FetchableTopicResponse,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from millstream.wal import OsFilesystem

LIMITS = ListenerLimits(
    frame_bytes_max=1 << 20, connections_max=4, connections_per_ip_max=4, connection_idle_ms_max=600_000
)
LOOPS: list[Callable[[], asyncio.AbstractEventLoop]] = [uvloop.new_event_loop, asyncio.new_event_loop]
STORED_BYTES_MIN = 64 * 1024
VERSION = 12


@pytest.fixture
def logs(tmp_path: Path) -> LogManager:
    config = LogConfig(retention_ms=1000)
    return LogManager(OsFilesystem(), str(tmp_path), config_of=lambda topic: config, open_files_max=2)


@pytest.fixture(scope="module")
def random_values() -> list[bytes]:
    chance = random.Random(1)
    return [chance.randbytes(50_000) for _ in range(240)]


@pytest.fixture
def log(logs: LogManager, random_values: list[bytes]) -> PartitionLog:
    """Twelve megabytes of batches."""
    made = logs.get_or_create("t", b"t" * 16, 0)
    for value in random_values:
        made.appender.append_as_leader(batch(value), leader_epoch=0, now_ms=NOW_MS)
        made.write_out()
    return made


@pytest.fixture
def sent_from_files(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """The return values of all `sendfile` calls."""
    taken: list[int] = []
    sendfile = os.sendfile

    def counted(*arguments: Any) -> int:
        assert arguments[3] > 0, "macOS sends the rest of the file if the count is 0"
        taken.append(sendfile(*arguments))
        return taken[-1]

    monkeypatch.setattr(os, "sendfile", counted)
    return taken


class Served:
    """Answers fetches with reads of `log`. While `is_holding`, the responses are kept in `held` instead."""

    def __init__(self, log: PartitionLog) -> None:
        self.log = log
        self.port = 0
        self.listener: Listener | None = None
        # Clients use TLS if there is one.
        self.client_context: ssl.SSLContext | None = None
        self.is_holding = False
        self.held: list[tuple[Deferred, FetchResponse]] = []

    def handle(self, services: object, context: RequestContext, request: FetchRequest) -> FetchResponse | Deferred:
        response = FetchResponse(responses=[FetchableTopicResponse(topic="t", partitions=[])])
        for requested in request.topics[0].partitions:
            read = self.log.read(
                requested.fetch_offset,
                max_bytes=requested.partition_max_bytes,
                max_offset=self.log.log_end_offset,
                stored_bytes_min=STORED_BYTES_MIN,
            )
            records = read.records if read.stored is None else cast("memoryview", read.stored)
            data = PartitionData(partition_index=requested.partition, high_watermark=1, records=records)
            response.responses[0].partitions.append(data)
        if not self.is_holding:
            return response
        self.held.append((Deferred(), response))
        return self.held[-1][0]

    async def connect(self, receive_buffer_bytes: int = 0) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        connected = socket.socket()
        if receive_buffer_bytes:
            connected.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer_bytes)
        connected.setblocking(False)
        await asyncio.get_running_loop().sock_connect(connected, ("127.0.0.1", self.port))
        name = None if self.client_context is None else "localhost"
        return await asyncio.open_connection(sock=connected, ssl=self.client_context, server_hostname=name)

    def answer(self, correlation_id: int, *reads: tuple[int, int]) -> bytes:
        """The expected response to `fetch` with the same arguments, made without files."""
        partitions = []
        for number, (offset, max_bytes) in enumerate(reads):
            records = self.log.read(offset, max_bytes=max_bytes, max_offset=self.log.log_end_offset).records
            partitions.append(PartitionData(partition_index=number, high_watermark=1, records=bytes(records)))
        message = encode(FetchResponse(responses=[FetchableTopicResponse(topic="t", partitions=partitions)]), VERSION)
        return struct.pack(">iib", len(message) + 5, correlation_id, 0) + message


def fetch(correlation_id: int, *reads: tuple[int, int]) -> bytes:
    """A fetch request with (offset, maximum bytes) for each partition."""
    partitions = [
        FetchPartition(partition=number, fetch_offset=offset, partition_max_bytes=max_bytes)
        for number, (offset, max_bytes) in enumerate(reads)
    ]
    body = encode(FetchRequest(topics=[FetchTopic(topic="t", partitions=partitions)]), VERSION)
    message = struct.pack(">hhih", 1, VERSION, correlation_id, -1) + b"\0" + body
    return struct.pack(">i", len(message)) + message


def serve(
    log: PartitionLog,
    scenario: Callable[[Served], Awaitable[None]],
    new_loop: Callable[[], asyncio.AbstractEventLoop] = uvloop.new_event_loop,
    *,
    with_tls: bool = False,
) -> None:
    async def run() -> None:
        loop = asyncio.get_running_loop()
        served = Served(log)
        tls_rules = None
        if with_tls:
            authority = trustme.CA()
            served.client_context = ssl.create_default_context()
            authority.configure_trust(served.client_context)
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            authority.issue_cert("localhost").configure_cert(context)
            tls_rules = TlsRules(context, lambda certificate: "nobody")
        apis = {1: Api(ApiKey.FETCH, VERSION, VERSION, served.handle)}
        dispatcher = Dispatcher(
            apis,
            None,
            clock=SystemClock(),
            loop=loop,
            end_of_iteration=EndOfIteration(loop),
            slices=Slices(loop, now_ms=SystemClock().monotonic_ms),
        )
        served.listener = listener = Listener(
            "ONE", "127.0.0.1", 0, dispatcher=dispatcher, limits=LIMITS, loop=loop, tls_rules=tls_rules
        )
        await listener.bind()
        await listener.start()
        served.port = listener.port
        await scenario(served)
        await listener.stop()

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(run())


@pytest.mark.parametrize("with_tls", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("new_loop", LOOPS)
def test_responses_from_files_equal_responses_from_memory(
    log: PartitionLog, sent_from_files: list[int], new_loop: Callable[[], asyncio.AbstractEventLoop], with_tls: bool
) -> None:
    """Also for several partitions, of which some have few records."""
    requested = [
        [(0, 1 << 20)],
        [(3, 70_000)],
        [(5, 300_000), (9, 10), (100, 200_000)],
        [(239, 1 << 20), (200, 150_000), (240, 1)],
    ]

    async def scenario(served: Served) -> None:
        reader, writer = await served.connect()
        for number, reads in enumerate(requested):
            writer.write(fetch(number, *reads))
            wanted = served.answer(number, *reads)
            assert await reader.readexactly(len(wanted)) == wanted
        writer.close()

    serve(log, scenario, new_loop, with_tls=with_tls)
    assert len(sent_from_files) >= 4 or with_tls


@pytest.mark.parametrize("new_loop", LOOPS)
def test_slow_client_receives_every_response_complete_and_in_order(
    log: PartitionLog, sent_from_files: list[int], new_loop: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    """The socket accepts only a part. The rest and the next responses wait."""
    requested = [[(number, 4 << 20)] for number in range(6)]

    async def scenario(served: Served) -> None:
        reader, writer = await served.connect(receive_buffer_bytes=8192)
        writer.write(b"".join([fetch(number, *reads) for number, reads in enumerate(requested)]))
        while not sent_from_files:  # noqa: ASYNC110 - there is no event for it
            await asyncio.sleep(0)
        for number, reads in enumerate(requested):
            wanted = served.answer(number, *reads)
            assert await reader.readexactly(len(wanted)) == wanted
        writer.close()

    serve(log, scenario, new_loop)
    assert sent_from_files[0] < 4 << 20


@pytest.mark.parametrize("new_loop", LOOPS)
def test_long_response_stays_in_its_file_while_the_client_does_not_read(
    log: PartitionLog, sent_from_files: list[int], new_loop: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    """Later, it is sent from there in parts. Afterwards, the connection buffers responses as before."""
    reads = [(0, 12 << 20), (90, 4 << 20), (5, 10), (0, 12 << 20)]

    async def scenario(served: Served) -> None:
        reader, writer, transport = await stall(served, fetch(1, *reads))
        assert transport.get_write_buffer_size() <= BUFFERED_BYTES_MAX
        cast("Any", writer.transport).resume_reading()
        wanted = served.answer(1, *reads)
        assert await reader.readexactly(len(wanted)) == wanted
        assert transport.get_write_buffer_limits()[1] == UNREAD_BYTES_MAX
        assert sum(sent_from_files) > len(wanted) / 2
        writer.close()

    serve(log, scenario, new_loop)
    assert max(sent_from_files) <= DIRECT_BYTES_MAX


@pytest.mark.parametrize("new_loop", LOOPS)
def test_long_response_is_complete_when_the_client_has_closed_its_own_direction(
    log: PartitionLog, new_loop: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    async def scenario(served: Served) -> None:
        reader, writer = await served.connect()
        writer.write(fetch(1, (0, 12 << 20)))
        writer.write_eof()
        assert await reader.read() == served.answer(1, (0, 12 << 20))
        writer.close()

    serve(log, scenario, new_loop)


def test_connection_is_not_idle_while_its_client_reads_a_long_response(log: PartitionLog) -> None:
    async def scenario(served: Served) -> None:
        reader, writer, transport = await stall(served, fetch(1, *[(0, 12 << 20)] * 4))
        connection = cast("Connection", transport.get_protocol())
        assert not connection.close_if_idle_since(sys.maxsize)
        cast("Any", writer.transport).resume_reading()
        await reader.readexactly(24 << 20)
        assert not connection.close_if_idle_since(sys.maxsize)
        assert connection.close_if_idle_since(sys.maxsize)
        writer.close()

    serve(log, scenario)


@pytest.mark.parametrize("new_loop", LOOPS)
def test_long_responses_over_tls_are_encrypted_in_parts(
    log: PartitionLog, new_loop: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    """A client that does not read holds little memory, and others are served. Later it receives everything in order."""
    requested = [[(0, 4 << 20), (90, 4 << 20), (0, 4 << 20)], [(5, 10)], [(7, 4 << 20)]]

    async def scenario(served: Served) -> None:
        assert served.listener is not None
        reader, writer = await served.connect(receive_buffer_bytes=8192)
        cast("Any", writer.transport).pause_reading()
        writer.write(b"".join([fetch(number, *reads) for number, reads in enumerate(requested)]))
        (connection,) = served.listener.connections
        while connection._client_reads or not connection._unsent:  # noqa: ASYNC110 - there is no event for it
            await asyncio.sleep(0)
        other_reader, other_writer = await served.connect()
        other_writer.write(fetch(9, (3, 10)))
        wanted = served.answer(9, (3, 10))
        assert await other_reader.readexactly(len(wanted)) == wanted
        assert connection._state.serves
        assert connection._transport.get_write_buffer_size() < ENCRYPTED_BYTES_MAX
        cast("Any", writer.transport).resume_reading()
        for number, reads in enumerate(requested):
            wanted = served.answer(number, *reads)
            assert await reader.readexactly(len(wanted)) == wanted
        for each in (writer, other_writer):
            each.close()

    serve(log, scenario, new_loop, with_tls=True)


@pytest.mark.parametrize("new_loop", LOOPS)
def test_short_and_long_responses_arrive_in_order(
    log: PartitionLog, new_loop: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    """The transport may buffer a short response until the end of the event-loop iteration."""
    requested = [(number, 150_000 if number % 2 else 10) for number in range(20)]

    async def scenario(served: Served) -> None:
        reader, writer = await served.connect()
        writer.write(b"".join([fetch(number, read) for number, read in enumerate(requested)]))
        for number, read in enumerate(requested):
            wanted = served.answer(number, read)
            assert await reader.readexactly(len(wanted)) == wanted
        writer.close()

    serve(log, scenario, new_loop)


@pytest.mark.parametrize("new_loop", LOOPS)
def test_buffered_data_is_sent_before_records_from_a_file_when_the_socket_becomes_writable(
    log: PartitionLog, new_loop: Callable[[], asyncio.AbstractEventLoop]
) -> None:
    before = bytes(8 << 20)
    stored = log.read(0, max_bytes=1 << 20, max_offset=240, stored_bytes_min=STORED_BYTES_MIN).stored
    assert stored is not None

    async def answer(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        transport = cast("asyncio.Transport", writer.transport)
        transport.write(before)
        assert transport.get_write_buffer_size()
        with pytest.raises(BlockingIOError):
            while got.extend(client.recv(1 << 20)) is None:
                pass
        rest = send(transport, [b"head", cast("StoredPiece", stored), b"tail"])
        while rest:
            rest = send(transport, rest)
        writer.close()
        answered.set()

    async def run() -> None:
        server = await asyncio.start_server(answer, "127.0.0.1", 0)
        client.setblocking(False)
        loop = asyncio.get_running_loop()
        await loop.sock_connect(client, server.sockets[0].getsockname())
        # Do not read before `answer` has emptied the socket itself.
        await answered.wait()
        while data := await loop.sock_recv(client, 1 << 20):
            got.extend(data)
        server.close()

    got, answered = bytearray(), asyncio.Event()
    with socket.socket() as client, asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(run())
    assert got == before + b"head" + stored.read() + b"tail"


def test_segment_file_is_reopened_when_the_open_files_limit_closed_it(logs: LogManager, log: PartitionLog) -> None:
    others = [logs.get_or_create("other", b"o" * 16, number) for number in range(4)]

    async def scenario(served: Served) -> None:
        reader, writer = await served.connect()
        served.is_holding = True
        writer.write(fetch(1, (0, 1 << 20)))
        await until_held(served)
        for other in others:
            other.appender.append_as_leader(batch(b"x"), leader_epoch=0, now_ms=NOW_MS)
            other.write_out()
        answer_held(served)
        wanted = served.answer(1, (0, 1 << 20))
        assert await reader.readexactly(len(wanted)) == wanted
        writer.close()

    serve(log, scenario)


def _delete_by_age(logs: LogManager, log: PartitionLog) -> None:
    assert apply_retention(log, NOW_MS + 1_000_000_000, log.log_end_offset)


@pytest.mark.parametrize("with_tls", [False, True], ids=["plain", "tls"])
@pytest.mark.parametrize("change", [LogManager.delete, _delete_by_age])
def test_slow_client_receives_its_whole_response_when_the_records_are_deleted(
    logs: LogManager, log: PartitionLog, change: Callable[[LogManager, PartitionLog], None], with_tls: bool
) -> None:
    reads = [(0, 12 << 20), (1, 12 << 20)]

    async def scenario(served: Served) -> None:
        wanted = served.answer(1, *reads)
        reader, writer, _ = await stall(served, fetch(1, *reads))
        change(logs, log)
        cast("Any", writer.transport).resume_reading()
        assert await reader.readexactly(len(wanted)) == wanted
        writer.close()

    serve(log, scenario, with_tls=with_tls)


def _cut_from_outside(log: PartitionLog) -> None:
    os.truncate(log.active.log_path, 1 << 19)


def _truncate(log: PartitionLog) -> None:
    log.truncate_to(5)


@pytest.mark.parametrize("change", [_cut_from_outside, _truncate])
def test_only_the_affected_connection_is_closed_when_records_disappear_before_they_are_sent(
    log: PartitionLog, change: Callable[[PartitionLog], None], caplog: pytest.LogCaptureFixture
) -> None:
    """The client may already have received the size of the response."""

    async def scenario(served: Served) -> None:
        reader, writer = await served.connect()
        other_reader, other_writer = await served.connect()
        served.is_holding = True
        writer.write(fetch(1, (2, 1 << 20)))
        await until_held(served)
        whole = served.answer(1, (2, 1 << 20))
        change(log)
        answer_held(served)
        got = await reader.read()
        assert len(got) < len(whole)
        assert whole.startswith(got)
        served.is_holding = False
        end = log.log_end_offset
        other_writer.write(fetch(2, (end, 100)))
        wanted = served.answer(2, (end, 100))
        assert await other_reader.readexactly(len(wanted)) == wanted
        writer.close()
        other_writer.close()

    serve(log, scenario)
    assert "records for its fetch response cannot be read" in caplog.text


async def stall(served: Served, request: bytes) -> tuple[asyncio.StreamReader, asyncio.StreamWriter, asyncio.Transport]:
    """Send the request and do not read. Returns when the socket is full, also with the transport of the broker."""
    assert served.listener is not None
    reader, writer = await served.connect()
    cast("Any", writer.transport).pause_reading()
    writer.write(request)
    while True:
        for connection in served.listener.connections:
            transport = connection._transport
            if connection._unsent and transport is not None and transport.get_write_buffer_size():
                return reader, writer, transport
        await asyncio.sleep(0)


async def until_held(served: Served) -> None:
    while not served.held:  # noqa: ASYNC110 - there is no event for it
        await asyncio.sleep(0)


def answer_held(served: Served) -> None:
    for deferred, response in served.held:
        deferred.resolve(response)


def test_sendfile_never_gets_a_count_of_0_when_the_limit_of_an_iteration_ends_before_a_stored_piece(
    log: PartitionLog, sent_from_files: list[int], monkeypatch: pytest.MonkeyPatch
) -> None:
    header = b"h" * 40
    monkeypatch.setattr(sending, "DIRECT_BYTES_MAX", len(header))  # small enough for the buffer of any socket
    stored = log.read(0, max_bytes=200_000, max_offset=log.log_end_offset, stored_bytes_min=STORED_BYTES_MIN).stored
    one, other = socket.socketpair()
    with one, other:
        [rest], may_continue = sending._send_directly(one.fileno(), [header, stored])
        assert other.recv(1000) == header
    assert may_continue and rest.read() == stored.read()
    assert not sent_from_files
