"""The budget for requests, with real sockets. Tests run its periodic checks themselves."""

from __future__ import annotations

import asyncio
import random
import socket
import ssl
import struct
from dataclasses import replace

import pytest
import trustme
import uvloop
from support.network.manual_responses import ManualResponses
from support.network.served import LIMITS, Client, serve, until

from millstream.broker.network import LoginRules, RequestBudget, TlsRules
from millstream.broker.network.backlog import FIXED_SOCKET_BYTES
from millstream.broker.network.produce_bursts import BURST_MS_MAX, ProduceBursts
from millstream.broker.network.request_budget import (
    FREE_BYTES_MAX,
    READ_BYTES_MAX,
    STALLED_CHECKS_MAX,
    TLS_CONNECTIONS_PER_SOCKET,
)
from millstream.broker.network.short_tls_reads import TLS_READ_BYTES
from millstream.broker.security import PlainServer
from millstream.protocol import encode
from millstream.protocol.messages.fetch import FetchRequest
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData
from millstream.protocol.messages.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

MB = 1_000_000
BUDGET_BYTES = 2 * MB + 1000
RANDOM = random.Random(0).randbytes(5 * MB)


class Budgeted(ManualResponses):
    limits = replace(LIMITS, connections_max=100, connections_per_ip_max=100)

    def __init__(self, *, uses_tls, uses_sasl):
        super().__init__()
        self.sizes, self._client_context = [], None
        if uses_sasl:
            self.login_rules = LoginRules(
                mechanisms={"PLAIN": lambda: PlainServer({"alice": "secret"})},
                request_bytes_max=1000,
                failure_delay_ms=1,
                session_ms_max=3_600_000,
            )
        if uses_tls:
            authority, context = trustme.CA(), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            authority.issue_cert("127.0.0.1").configure_cert(context)
            self.tls_rules = TlsRules(context, lambda certificate: "nobody")
            self._client_context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            authority.configure_trust(self._client_context)

    def new_budget(self, loop):
        self.budget = RequestBudget(loop, BUDGET_BYTES, slow_bytes_max=MB, growing_sockets_max=4)
        return self.budget

    def handle_produce(self, services, context, request):
        records = request.topic_data[0].partition_data[0].records
        self.sizes.append(len(records) if RANDOM.startswith(records) else "damaged")
        return super().handle_produce(services, context, request)

    async def send(self, data=b""):
        """A new client that sends `data`. Its `connection` is the other end."""
        client = Client(*await asyncio.open_connection("127.0.0.1", self.listener.port, ssl=self._client_context))
        self.clients.append(client)
        if self.login_rules is not None:
            client.send(17, 1, 0, encode(SaslHandshakeRequest(mechanism="PLAIN"), 1))
            await client.receive()
            client.send(36, 1, 0, encode(SaslAuthenticateRequest(auth_bytes=b"\0alice\0secret"), 1))
            await client.receive()
        client.send(18, 0, 0, b"")
        await client.receive()
        *_, client.connection = self.listener.connections
        client.writer.write(data)
        return client

    async def send_part(self, size_bytes, part_bytes):
        client = await self.send(produce(size_bytes)[:part_bytes])
        await until(lambda: received_bytes(client) == part_bytes)
        return client

    async def queue(self, size_bytes):
        count = self.budget.queued_count
        client = await self.send(produce(size_bytes))
        await until(lambda: self.budget.queued_count > count)
        return client

    async def hold(self, size_bytes):
        count = len(self.produce)
        client = await self.send(produce(size_bytes))
        await until(lambda: len(self.produce) > count)
        return client

    async def answer(self, count):
        for index in range(count):
            await until(lambda index=index: len(self.produce) > index)
            self.produce[index].resolve(ProduceResponse())

    def check(self, count):
        for _ in range(count):
            self.budget.check()


def produce(size_bytes):
    data = [TopicProduceData(name="t", partition_data=[PartitionProduceData(index=0, records=RANDOM[:size_bytes])])]
    message = struct.pack(">hhih", 0, 3, 1, -1) + encode(ProduceRequest(acks=1, topic_data=data), 3)
    return struct.pack(">i", len(message)) + message


def received_bytes(client):
    return client.connection._reader.received_bytes


@pytest.fixture(
    params=[
        "uvloop",
        "asyncio with SASL",
        "uvloop with TLS and SASL",
        pytest.param("asyncio with TLS", marks=pytest.mark.exhaustive),
    ]
)
def run(request, monkeypatch):
    """Runs a scenario. Afterwards, closing all connections must free the whole budget."""
    monkeypatch.setattr("millstream.broker.network.request_budget.CHECK_PERIOD_S", 3600)

    def run(scenario):
        async def run_and_close(served):
            served.dispatcher.bursts = ProduceBursts(asyncio.get_running_loop(), lambda: 0)
            await scenario(served)
            for connection in list(served.listener.connections):
                connection.abort()
            for client in served.clients:
                client.writer.transport.abort()
            await until(lambda: not served.listener.connections)
            assert (served.held_bytes, served.budget.queued_count, served.budget._unreserved_bytes) == (0, 0, 0)

        new_loop = uvloop.new_event_loop if "uvloop" in request.param else asyncio.new_event_loop
        serve(
            Budgeted(uses_tls="TLS" in request.param, uses_sasl="SASL" in request.param),
            run_and_close,
            new_loop=new_loop,
        )

    return run


def test_producers_beyond_the_budget_wait_in_their_sockets_and_are_served_in_order(run):
    async def scenario(served):
        await served.hold(2 * MB)
        sizes = [2 * MB - number for number in range(8)]
        waiting = [await served.queue(size) for size in sizes]

        assert served.held_bytes <= BUDGET_BYTES
        read_ahead_max = BUDGET_BYTES // 8 + READ_BYTES_MAX + 2 * FREE_BYTES_MAX * len(waiting)
        assert sum(map(received_bytes, waiting)) <= read_ahead_max
        await served.answer(9)
        assert served.sizes[1:] == sizes
        await served.until_held(0)
        served.check(1)
        assert not served.budget.demands_short_reads

    run(scenario)


def test_smaller_requests_pass_those_that_exceed_the_whole_budget(run):
    async def scenario(served):
        await served.hold(5 * MB)
        await served.queue(4 * MB)
        for size in (MB, 100_000, 100):
            await served.hold(size)
        await served.answer(5)
        assert served.sizes == [5 * MB, MB, 100_000, 100, 4 * MB]

    run(scenario)


def test_large_request_is_served_while_smaller_ones_fill_the_budget(run):
    async def scenario(served):
        await served.hold(2 * MB)
        await served.queue(MB)
        await served.hold(3 * MB)
        assert served.sizes == [2 * MB, 3 * MB]

    run(scenario)


@pytest.mark.parametrize("size", [10_000, 400_000])
def test_pipelining_producer_leaves_memory_for_others(run, size):
    async def scenario(served):
        count = 3 * MB // size
        fast = await served.send(produce(size) * count)
        await until(lambda: fast.connection._reading_paused and not fast.connection._waiting)
        assert BUDGET_BYTES // 2 < served.held_bytes < BUDGET_BYTES

        await served.send(produce(size + 1))
        await until(lambda: size + 1 in served.sizes)
        assert fast.connection._reading_paused
        await served.answer(count + 1)
        await served.until_held(0)

    run(scenario)


def test_node_does_not_wait_behind_clients(run):
    async def scenario(served):
        await served.hold(2 * MB)
        await served.queue(MB)
        node = await served.send()
        node.connection.session.is_internal = True
        node.writer.write(produce(MB + 1) * 2)
        await until(lambda: len(served.sizes) == 3)
        assert served.sizes == [2 * MB, MB + 1, MB + 1]

    run(scenario)


def test_waiting_fetch_holds_no_budget(run):
    async def scenario(served):
        consumer = await served.send()
        consumer.send(1, 4, 1, encode(FetchRequest(), 4) + bytes(MB))
        await until(lambda: "fetch 1" in served.requests)
        assert served.held_bytes == 0

    run(scenario)


def test_announcing_a_large_request_reserves_nothing(run):
    async def scenario(served):
        await served.send_part(5 * MB, 1000)
        assert served.held_bytes == 0

    run(scenario)


@pytest.mark.parametrize("size", [400_000, 2 * MB])
def test_slow_sender_lets_others_pass_and_is_served_later(run, size):
    async def scenario(served):
        slow = await served.send_part(size, 200_000)
        await served.queue(2 * MB - 1)
        served.check(2)
        await until(lambda: served.sizes)

        slow.writer.write(produce(size)[200_000:])
        await served.answer(2)
        assert served.sizes == [2 * MB - 1, size]

    run(scenario)


def test_sender_is_disconnected_only_when_its_bytes_stop_and_others_wait(run, caplog):
    async def scenario(served):
        frame, sent = produce(2 * MB), MB + 1
        slow = await served.send_part(2 * MB, sent)
        served.check(2 * STALLED_CHECKS_MAX)
        await served.queue(MB)
        for position in range(sent, sent + 3):
            slow.writer.write(frame[position : position + 1])
            await until(lambda position=position: received_bytes(slow) > position)
            served.check(STALLED_CHECKS_MAX)
        assert "closing" not in caplog.text

        served.check(1)
        await served.answer(1)
        assert served.sizes == [MB]
        assert caplog.text.count("queued.max.request.bytes") == 1

    run(scenario)


def test_silent_senders_stay_connected_until_they_fill_half_of_the_memory_for_slow_ones(run):
    async def scenario(served):
        kept, dropped = [await served.send_part(MB // 2, 300_000) for _ in range(2)]
        served.check(2)
        await served.hold(2 * MB)
        await served.queue(MB)
        served.check(2 * STALLED_CHECKS_MAX)
        await until(lambda: dropped.connection not in served.listener.connections)
        assert kept.connection in served.listener.connections

        kept.writer.write(produce(MB // 2)[300_000:])
        await served.answer(3)
        assert sorted(served.sizes) == [MB // 2, MB, 2 * MB]

    run(scenario)


def test_clients_that_wait_for_the_node_or_a_quota_are_not_disconnected(run):
    async def scenario(served):
        await served.hold(3 * MB)
        muted = await served.send_part(2 * MB, MB + 1)
        muted.connection.mute(3_600_000)
        await served.queue(3 * MB)
        served.check(2 * STALLED_CHECKS_MAX)
        await served.send()
        assert len(served.listener.connections) == 4

    run(scenario)


def test_client_that_does_not_read_is_disconnected_when_others_wait_for_its_memory(run):
    async def scenario(served):
        deaf = await served.hold(100)
        deaf.send(18, 0, 2, bytes(MB))
        await served.until_waiting(1)
        deaf.connection.pause_writing()  # as the transport does
        await served.queue(2 * MB)
        served.check(STALLED_CHECKS_MAX + 1)
        await until(lambda: len(served.sizes) == 2)
        assert deaf.connection not in served.listener.connections

    run(scenario)


def test_client_that_does_not_read_stays_connected_when_it_holds_little(run):
    async def scenario(served):
        busy = await served.hold(100)
        busy.send(18, 0, 2, bytes(FREE_BYTES_MAX // 2))
        await until(lambda: served.held_bytes)
        busy.connection.pause_writing()
        await served.hold(2 * MB)
        await served.queue(MB)
        served.check(2 * STALLED_CHECKS_MAX)
        await served.send()
        assert busy.connection in served.listener.connections

    run(scenario)


def test_waiting_request_is_served_when_its_client_has_closed(run):
    async def scenario(served):
        await served.hold(2 * MB)
        client = await served.queue(300_000)
        client.writer.close()
        await served.send()
        await served.answer(2)
        assert served.sizes == [2 * MB, 300_000]

    run(scenario)


def test_socket_buffer_is_fixed_when_many_clients_send_large_requests(run):
    async def scenario(served):
        clients = [await served.hold(size) for size in (*[20_000] * 4, 5 * MB)]
        last = clients[-1].connection._transport.get_extra_info("socket")
        assert last.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) <= 2 * FIXED_SOCKET_BYTES

    run(scenario)


def test_requests_of_any_size_arrive_whole_while_reservations_come_and_go(run):
    async def scenario(served):
        rng = random.Random(1)
        sizes = [[int(2 ** rng.uniform(8, 21.5)) for _ in range(8)] for _ in range(6)]
        unsent = {await served.send(): memoryview(b"".join(map(produce, each))) for each in sizes}
        answering = asyncio.ensure_future(served.answer(48))
        while not answering.done():
            for client, rest in unsent.items():
                length = int(2 ** rng.uniform(0, 19))
                client.writer.write(rest[:length])
                unsent[client] = rest[length:]
            await asyncio.sleep(0)
            served.check(all(account.stalled_checks < 3 for account in served.budget._accounts))
        assert sorted(served.sizes) == sorted(size for each in sizes for size in each)
        await served.until_held(0)

    run(scenario)


@pytest.mark.parametrize(("request_ms", "is_spread"), [(BURST_MS_MAX, True), (0, False)])
def test_small_request_passes_a_burst_only_if_that_takes_long(run, request_ms, is_spread):
    async def scenario(served):
        await served.hold(MB)
        served.dispatcher.bursts = ProduceBursts(asyncio.get_running_loop(), lambda: len(served.sizes) * request_ms)
        *producers, quiet = [await served.send() for _ in range(4)]
        for number, client in enumerate(producers):
            client.connection.data_received(produce(20_000 + number))
        quiet.connection.data_received(produce(1))
        await served.answer(5)
        assert served.sizes[1:] == ([20_000, 1, 20_001, 20_002] if is_spread else [20_000, 20_001, 20_002, 1])

    run(scenario)


@pytest.mark.parametrize("run", ["uvloop with TLS", "uvloop with TLS and SASL"], indirect=True)
def test_tls_reads_are_short_only_beyond_the_first_connections(run):
    async def scenario(served):
        await served.hold(2 * MB)
        early = await served.queue(MB)
        assert received_bytes(early) > 2 * TLS_READ_BYTES
        await served.answer(2)
        served.check(1)
        assert not served.budget.demands_short_reads

        for _ in range(4 * TLS_CONNECTIONS_PER_SOCKET):
            await served.send()
        await served.hold(2 * MB)
        late = await served.queue(MB)
        assert received_bytes(late) <= 2 * TLS_READ_BYTES
        late.writer.close()
        served.produce[2].resolve(ProduceResponse())
        await until(lambda: len(served.sizes) == 4)
        assert served.sizes == [2 * MB, MB] * 2

    run(scenario)
