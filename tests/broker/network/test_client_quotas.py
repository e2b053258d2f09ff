"""Quotas of clients: usage is counted for the right clients, and a client above its quota is muted."""

from __future__ import annotations

import asyncio
import socket
from dataclasses import replace
from math import inf

import pytest
from support.network.manual_responses import ManualResponses, serve_manual_responses
from support.network.served import LIMITS, Client, serve, until

from millstream.broker.network import Api, ClientQuotas
from millstream.broker.network.backlog import FIXED_SOCKET_BYTES, WAIT_MS_MAX, Backlog
from millstream.broker.network.client_quirks import ClientSoftware
from millstream.broker.network.request import Deferred, Session, internal_session
from millstream.broker.network.request_budget import READ_BYTES_MAX
from millstream.broker.security import DEFAULT, AuditLog, Authorizer, QuotaEntity, QuotaKey, Quotas
from millstream.protocol import ApiKey, decode, encode
from millstream.protocol.messages.committed_offsets import OffsetCommitRequest, OffsetCommitResponse
from millstream.protocol.messages.groups import HeartbeatResponse
from millstream.protocol.messages.produce import ProduceRequest, ProduceResponse


class ManualClock:
    def __init__(self) -> None:
        self.time_ms = 5000

    def now_ms(self) -> int:
        return self.time_ms

    def monotonic_ms(self) -> int:
        return self.time_ms


def quotas_with(quotas: Quotas, clock: ManualClock | None = None) -> ClientQuotas:
    made = ClientQuotas(clock or ManualClock(), node_listener="PLAINTEXT")
    made.update(quotas)
    return made


def client(user: str, client_id: str = "app") -> Session:
    return Session("PLAINTEXT", "127.0.0.1", client_id, f"User:{user}")


def produce(quotas: ClientQuotas, session: Session, size_bytes: int) -> int:
    return quotas.produce_throttle_ms(session, size_bytes)


def test_clients_of_a_user_share_the_quota_of_the_user() -> None:
    quotas = quotas_with({QuotaEntity(DEFAULT): {QuotaKey.PRODUCER_BYTE_RATE: 100.0}})
    assert produce(quotas, client("alice", "one"), 1000) == 0
    assert produce(quotas, client("alice", "two"), 100) == 1000
    assert produce(quotas, client("bob", "one"), 1000) == 0


def test_raised_quota_applies_to_what_was_counted_before() -> None:
    quotas = quotas_with({QuotaEntity("alice"): {QuotaKey.PRODUCER_BYTE_RATE: 100.0}})
    assert produce(quotas, client("alice"), 2000) == 10_000
    quotas.update({QuotaEntity("alice"): {QuotaKey.PRODUCER_BYTE_RATE: 200.0}})
    assert produce(quotas, client("alice"), 20) == 100
    quotas.update({})
    assert not quotas.are_set


def test_lowered_quota_does_not_punish_what_the_former_one_allowed():
    quotas, alice = quotas_with({}), client("alice")
    for rate in (1_000_000, 100):
        quotas.update({QuotaEntity("alice"): {QuotaKey.PRODUCER_BYTE_RATE: rate, QuotaKey.CONSUMER_BYTE_RATE: rate}})
        assert produce(quotas, alice, 10 * rate) == quotas.fetch_throttle_ms(alice, 10 * rate) == 0
    assert produce(quotas, alice, 100) == quotas.fetch_throttle_ms(alice, 100) == 1000


def test_requests_of_nodes_are_exempt() -> None:
    limits: dict[str, float] = dict.fromkeys([QuotaKey.PRODUCER_BYTE_RATE, QuotaKey.CONSUMER_BYTE_RATE], 1.0)
    limits[QuotaKey.REQUEST_PERCENTAGE] = 1e-9
    quotas = quotas_with({QuotaEntity(DEFAULT): limits})
    node = client("ANONYMOUS", "broker-2")
    node.software = ClientSoftware("millstream", "node")
    quotas.record_time(node, 0)
    assert produce(quotas, node, 1000) == 0
    assert quotas.response_throttle_ms(client("ANONYMOUS"), HeartbeatResponse()) == 0
    assert produce(quotas, internal_session(1), 1000) == 0
    # The console and the metrics fetch records as consumers do.
    assert quotas.fetch_bytes_max(node, 5000) == 5000
    assert quotas.fetch_throttle_ms(node, 1000) == quotas.fetch_throttle_ms(node, 1000) == 0


def test_client_that_claims_to_be_a_node_is_throttled_on_a_listener_for_clients() -> None:
    quotas = quotas_with({QuotaEntity(DEFAULT): {QuotaKey.PRODUCER_BYTE_RATE: 1.0}})
    forger = Session("EXTERNAL", "127.0.0.1", "app", "User:alice")
    forger.software = ClientSoftware("millstream", "node")
    assert produce(quotas, forger, 1000) > 0


@pytest.mark.parametrize(("user", "is_throttled"), [("node", False), ("alice", True)])
def test_only_a_user_with_cluster_action_is_exempt_as_a_node(user, is_throttled):
    authorizer = Authorizer(AuditLog(ManualClock()), super_users=["User:node"])
    authorizer.update(frozenset())
    quotas = ClientQuotas(ManualClock(), node_listener="PLAINTEXT", authorizer=authorizer)
    quotas.update({QuotaEntity(DEFAULT): {QuotaKey.PRODUCER_BYTE_RATE: 1.0}})
    session = client(user)
    session.software = ClientSoftware("millstream", "node")

    assert (produce(quotas, session, 1000) > 0) == is_throttled


def test_throttled_fetch_is_not_counted() -> None:
    quotas = quotas_with({QuotaEntity(DEFAULT): {QuotaKey.CONSUMER_BYTE_RATE: 100.0}})
    alice = client("alice")
    assert quotas.fetch_bytes_max(alice, 5000) == 1000
    assert quotas.fetch_throttle_ms(alice, 900) == 0
    assert quotas.fetch_throttle_ms(alice, 200) == 1000
    assert quotas.fetch_throttle_ms(alice, 200) == 1000
    assert quotas.fetch_throttle_ms(alice, 100) == 0


def test_batch_above_the_quota_is_sent_after_a_pause() -> None:
    clock = ManualClock()
    quotas = quotas_with({QuotaEntity(DEFAULT): {QuotaKey.CONSUMER_BYTE_RATE: 100.0}}, clock)
    assert quotas.fetch_throttle_ms(client("alice"), 5000) == 0
    assert quotas.fetch_throttle_ms(client("alice"), 5000) > 0
    clock.time_ms += 11_000
    assert quotas.fetch_throttle_ms(client("alice"), 5000) == 0


def test_time_of_handlers_is_throttled_for_a_second_at_most() -> None:
    now_ns = 0
    quotas = ClientQuotas(ManualClock(), working_ns=lambda: now_ns)
    quotas.update({QuotaEntity(None, "app"): {QuotaKey.REQUEST_PERCENTAGE: 10.0}})
    now_ns = 1_000_000_000
    quotas.record_time(client("alice"), 0)
    assert quotas.response_throttle_ms(client("bob"), HeartbeatResponse()) == 0
    quotas.record_time(client("alice"), 990_000_000)
    assert quotas.response_throttle_ms(client("bob"), HeartbeatResponse()) == 100
    quotas.record_time(client("alice"), 0)
    assert quotas.response_throttle_ms(client("bob"), HeartbeatResponse()) == 1000
    assert quotas.fetch_throttle_ms(client("bob"), 10) == 1000


def test_new_connections_of_one_address_are_refused_for_a_second_at_most() -> None:
    quotas = quotas_with({QuotaEntity(ip=DEFAULT): {QuotaKey.CONNECTION_CREATION_RATE: 1.0}})
    assert not quotas.are_set
    assert [quotas.refusal_delay_ms("10.0.0.1") for _ in range(12)] == [0] * 10 + [1000] * 2
    assert quotas.refusal_delay_ms("10.0.0.2") == 0


# Longer than any test.
LONG_MS = 600_000
# The frame that `Client.send_produce` sends, without its size.
PRODUCE_BYTES = 22


def limit_for(throttle_ms: int) -> Quotas:
    """One request of `PRODUCE_BYTES` exceeds this quota, and the client is throttled for `throttle_ms`."""
    rate = PRODUCE_BYTES * 1000 / (10_000 + throttle_ms)
    return {QuotaEntity("ANONYMOUS"): {QuotaKey.PRODUCER_BYTE_RATE: rate}}


async def throttled_client(served: ManualResponses, throttle_ms: int) -> Client:
    """A client with three requests, of which the first was answered with a throttle time."""
    served.dispatcher.quotas.update(limit_for(throttle_ms))
    muted = await served.connect()
    muted.send_produce(1)
    muted.send_heartbeat(2)
    muted.send_heartbeat(3)
    await until(lambda: len(served.produce) == 1)
    served.produce[0].resolve(ProduceResponse())
    correlation_id, body = await muted.receive()
    assert correlation_id == 1
    assert decode(ProduceResponse, 3, body).throttle_time_ms == throttle_ms
    return muted


async def receive_heartbeats(served: ManualResponses, muted: Client) -> None:
    for number, correlation_id in enumerate((2, 3), start=1):
        await until(lambda number=number: len(served.heartbeat) == number)  # type: ignore[misc]
        served.heartbeat[-1].set_result(HeartbeatResponse())
        assert (await muted.receive())[0] == correlation_id


def test_muted_client_is_served_again_after_its_throttle_time() -> None:
    async def scenario(served: ManualResponses) -> None:
        await receive_heartbeats(served, await throttled_client(served, throttle_ms=20))

    serve_manual_responses(scenario)


def test_muted_client_does_not_delay_others_or_a_shutdown() -> None:
    async def scenario(served: ManualResponses) -> None:
        muted = await throttled_client(served, throttle_ms=3_600_000)
        other = await served.connect()
        other.send(18, 0, 9, b"")
        assert (await other.receive())[0] == 9
        assert served.requests == ["produce 1", "api_versions 9"]
        for connection in served.listener.connections:
            connection.drain()
        await receive_heartbeats(served, muted)

    serve_manual_responses(scenario)


@pytest.mark.parametrize("changed", [{}, limit_for(0)])
def test_pause_ends_only_when_the_quota_of_its_client_changes(changed):
    async def scenario(served):
        muted = await throttled_client(served, LONG_MS)
        served.dispatcher.quotas.update({**limit_for(LONG_MS), QuotaEntity("bob"): {QuotaKey.PRODUCER_BYTE_RATE: 1}})
        other = await served.connect()
        for number in range(50):
            other.send(ApiKey.API_VERSIONS, 0, number, b"")
            await other.receive()
        assert not served.heartbeat
        served.dispatcher.quotas.update(changed)
        await receive_heartbeats(served, muted)

    serve_manual_responses(scenario)


@pytest.mark.parametrize("key", [QuotaKey.PRODUCER_BYTE_RATE, QuotaKey.REQUEST_PERCENTAGE])
def test_new_quota_throttles_only_requests_that_arrive_after_it(key):
    body = encode(ProduceRequest(acks=1), 3) + bytes(2000)

    async def scenario(served):
        sender = await served.connect()
        sender.send(ApiKey.API_VERSIONS, 0, 0, bytes(READ_BYTES_MAX))
        await sender.receive()
        (connection,) = served.listener.connections
        connection.mute(LONG_MS)
        for number in range(5):
            sender.send(ApiKey.PRODUCE, 3, number, body)
        await until(lambda: connection._reader.backlog._unread_bytes() > 5 * len(body))

        served.dispatcher.quotas.update({QuotaEntity(DEFAULT): {key: 1e-6}})
        sender.send(ApiKey.PRODUCE, 3, 5, body)

        await until(lambda: len(served.produce) == 6)
        for each in served.produce:
            each.resolve(ProduceResponse())
        times = [decode(ProduceResponse, 3, (await sender.receive())[1]).throttle_time_ms for _ in range(6)]
        assert list(map(bool, times)) == [False] * 5 + [True]

    serve_manual_responses(scenario)


@pytest.mark.parametrize(
    ("pause_ms", "may_grow", "are_released"),
    [(WAIT_MS_MAX // 2, True, True), (WAIT_MS_MAX // 200, True, False), (WAIT_MS_MAX // 2, False, False)],
)
def test_backlog_is_released_once_and_only_if_it_would_time_out(pause_ms, may_grow, are_released):
    async def scenario(served):
        sender = await served.connect()
        await until(lambda: served.listener.connections)
        (connection,) = served.listener.connections
        connection.mute(LONG_MS)
        transport = connection._transport
        transport.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 1024 * 1024)
        sender.writer.write(bytes(140_000))
        await until(lambda: Backlog(transport, inf, may_grow=True)._unread_bytes() == 140_000)
        backlog = Backlog(transport, inf, may_grow=may_grow)

        are_paused = [
            not backlog.take(1000) and backlog.allows_pause(pause_ms, number * pause_ms, 0) for number in range(500)
        ]

        assert are_paused.count(False) == (141 if are_released else 0)

    serve_manual_responses(scenario)


class AppendedCommit(Deferred):
    overlapping_keys = (ApiKey.OFFSET_COMMIT.to_bytes(2),)


class SlowCommits(ManualResponses):
    """Each offset commit works for a second, and then waits."""

    def __init__(self):
        super().__init__()
        self.commits = []

    def apis(self):
        return {**super().apis(), ApiKey.OFFSET_COMMIT: Api(ApiKey.OFFSET_COMMIT, 3, 3, self.commit)}

    async def commit(self, services, context, request):
        self.commits.append(answer := AppendedCommit())
        await asyncio.sleep(0)
        return answer


@pytest.mark.parametrize(("percentage", "is_muted"), [(5.0, True), (50.0, False)])
def test_offset_commits_above_the_time_quota_mute_before_any_response(percentage, is_muted):
    async def scenario(served):
        quotas = served.dispatcher.quotas
        quotas.working_ns = lambda: len(served.commits) * 1_000_000_000
        quotas.update({QuotaEntity(DEFAULT): {QuotaKey.REQUEST_PERCENTAGE: percentage}})
        sender = await served.connect()
        for number in range(2):
            sender.send(ApiKey.OFFSET_COMMIT, 3, number, encode(OffsetCommitRequest(), 3))
        await until(lambda: len(served.commits) == 2)
        (connection,) = served.listener.connections
        assert connection._reading_paused is is_muted
        for commit in served.commits:
            commit.resolve(OffsetCommitResponse())
            assert bool(decode(OffsetCommitResponse, 3, (await sender.receive())[1]).throttle_time_ms) is is_muted

    serve(SlowCommits(), scenario)


@pytest.mark.parametrize("user", ["ANONYMOUS", "another"])
def test_only_a_producer_with_a_quota_is_not_read_far_ahead(user):
    async def scenario(served):
        served.dispatcher.quotas.update({QuotaEntity(user): {QuotaKey.PRODUCER_BYTE_RATE: 1e9}})
        sender = await served.connect()
        sender.send_heartbeat(0)
        for number in range(1, 9):
            sender.send(ApiKey.API_VERSIONS, 0, number, bytes(READ_BYTES_MAX))
        await until(lambda: served.heartbeat)
        (connection,) = served.listener.connections
        await until(lambda: connection._reading_paused or len(connection._waiting) == 8)
        assert len(connection._waiting) == (1 if user == "ANONYMOUS" else 8)
        served.heartbeat[0].set_result(HeartbeatResponse())
        assert [(await sender.receive())[0] for _ in range(9)] == list(range(9))

    serve_manual_responses(scenario)


@pytest.mark.parametrize(("rate", "is_small"), [(200_000, True), (20_000_000, False)])
def test_socket_queues_little_only_for_a_low_quota(rate, is_small):
    async def scenario(served):
        served.dispatcher.quotas.update({QuotaEntity(DEFAULT): {QuotaKey.PRODUCER_BYTE_RATE: rate}})
        sender = await served.connect()
        await until(lambda: served.listener.connections)
        (connection,) = served.listener.connections
        connected = connection._transport.get_extra_info("socket")
        connected.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 3 * FIXED_SOCKET_BYTES)
        sender.send(ApiKey.API_VERSIONS, 0, 1, bytes(READ_BYTES_MAX))
        await sender.receive()
        assert (connected.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF) <= 2 * FIXED_SOCKET_BYTES) is is_small
        for changed, becomes_small in ((200_001, True), (20_000_001, False)):
            served.dispatcher.quotas.update({QuotaEntity(DEFAULT): {QuotaKey.PRODUCER_BYTE_RATE: changed}})
            size_bytes = connected.getsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF)
            assert (size_bytes <= 2 * FIXED_SOCKET_BYTES) is becomes_small

    serve_manual_responses(scenario)


def test_connections_above_the_rate_of_the_listener_are_served_later() -> None:
    async def scenario(served: ManualResponses) -> None:
        served.listener.limit_connections(replace(LIMITS, creation_rate_max=1))
        assert [served.listener.creation_delay_ms() > 0 for _ in range(11)] == [False] * 10 + [True]
        while served.listener.creation_delay_ms() < LONG_MS:
            pass
        late = await served.connect()
        late.send(18, 0, 1, b"")
        await until(lambda: len(served.listener.connections) == 1)
        served.listener.limit_connections(LIMITS)
        other = await served.connect()
        other.send(18, 0, 2, b"")
        assert (await other.receive())[0] == 2
        assert served.requests == ["api_versions 2"]

    serve_manual_responses(scenario)
