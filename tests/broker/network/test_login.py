"""What a listener accepts before a client has logged in, on real sockets."""

from __future__ import annotations

import asyncio
import logging
import struct
import threading
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import Any

import pytest
from support.network.manual_responses import ManualResponses
from support.network.served import LIMITS, Client, Served, serve, until

from millstream.broker.handlers import sasl_authenticate, sasl_handshake
from millstream.broker.network import Api, LoginRules, PeerConnector, peer
from millstream.broker.network.peer_versions import identity_field
from millstream.broker.network.request import RequestContext
from millstream.broker.platform.clock import SystemClock
from millstream.broker.security import (
    ITERATIONS_MIN,
    SALT_BYTES,
    LoginFailed,
    PlainServer,
    ScramClient,
    ScramServer,
    credential_of,
    salt_password,
)
from millstream.broker.security.client import ClientSecurity, login_with
from millstream.broker.security.scram import TokenLogin
from millstream.protocol import decode, encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.api_versions import ApiVersion, ApiVersionsResponse
from millstream.protocol.messages.groups import HeartbeatResponse
from millstream.protocol.messages.produce import ProduceResponse
from millstream.protocol.messages.sasl import (
    SaslAuthenticateRequest,
    SaslAuthenticateResponse,
    SaslHandshakeRequest,
    SaslHandshakeResponse,
)

SCRAM = "SCRAM-SHA-256"
SESSION_MS = 5000
TOKEN = b"\0alice\0secret"


class WithLogin(Served):
    """Heartbeat answers only if its client is alice."""

    login_rules = LoginRules(
        mechanisms={"PLAIN": lambda: PlainServer({"alice": "secret"})}, request_bytes_max=1000, failure_delay_ms=1
    )

    def apis(self) -> dict[int, Api]:
        return {
            ApiKey.API_VERSIONS: Api(ApiKey.API_VERSIONS, 0, 2, lambda *_: ApiVersionsResponse()),
            ApiKey.HEARTBEAT: Api(ApiKey.HEARTBEAT, 0, 0, self.heartbeat),
        }

    def unfinished_bytes(self) -> int:
        assert self.listener._logins is not None
        return self.listener._logins.unfinished_bytes

    def heartbeat(self, services: object, context: RequestContext, request: Any) -> HeartbeatResponse:
        assert context.session.principal == "User:alice"
        return HeartbeatResponse()


class Delaying(WithLogin):
    login_rules = replace(WithLogin.login_rules, failure_delay_ms=3_600_000)


class ManualClock(SystemClock):
    passed_ms = 0

    def monotonic_ms(self) -> int:
        return self.passed_ms


class Expiring(WithLogin):
    login_rules = replace(
        WithLogin.login_rules,
        mechanisms={"PLAIN": lambda: PlainServer({"alice": "secret", "bob": "other"})},
        session_ms_max=SESSION_MS,
    )

    def __init__(self) -> None:
        super().__init__()
        self.clock: ManualClock = ManualClock()

    def apis(self) -> dict[int, Api]:
        handlers: dict[int, Api] = {
            ApiKey.SASL_HANDSHAKE: Api(ApiKey.SASL_HANDSHAKE, 0, 1, sasl_handshake.handle),
            ApiKey.SASL_AUTHENTICATE: Api(ApiKey.SASL_AUTHENTICATE, 0, 2, sasl_authenticate.handle),
        }
        return {**super().apis(), **handlers}


class ForNodes(Expiring):
    """Other nodes first ask for the versions of all APIs."""

    def apis(self) -> dict[int, Api]:
        apis = super().apis()
        versions = [ApiVersion(api_key=key, min_version=0, max_version=api.max_version) for key, api in apis.items()]
        old = apis[ApiKey.API_VERSIONS]
        response = ApiVersionsResponse(api_keys=versions, unknown_tagged_fields=identity_field(2, ""))
        return {**apis, old.key: replace(old, max_version=4, handle=lambda *_: response)}


class OnThread(PlainServer):
    blocks = True

    def respond(self, token: bytes) -> bytes:
        assert threading.current_thread() is not threading.main_thread()
        return super().respond(token)


class Blocking(Expiring):
    login_rules = replace(Expiring.login_rules, mechanisms={"PLAIN": lambda: OnThread({"alice": "secret"})})


class WithTokens(Expiring):
    """Alice has two delegation tokens. Their names are their passwords."""

    def __init__(self) -> None:
        super().__init__()
        salt = bytes(SALT_BYTES)
        self.tokens = {
            token: TokenLogin(
                credential_of(SCRAM, salt_password(SCRAM, token, salt, ITERATIONS_MIN), salt, ITERATIONS_MIN),
                "alice",
                SESSION_MS,
            )
            for token in ("one", "two")
        }
        self.login_rules = replace(self.login_rules, mechanisms={SCRAM: self.new_exchange})

    def new_exchange(self) -> ScramServer:
        return ScramServer(SCRAM, lambda user: None, nonce="server", secret=b"", login_of_token=self.tokens.get)


async def log_in_with_token(client: Client, token: str) -> None:
    await handshake(client, mechanism=SCRAM)
    login = ScramClient(SCRAM, token, token, nonce="client", extensions=",tokenauth=true")
    answer = await authenticate(client, login.first())
    while not login.is_complete:
        assert answer.error_code == 0
        message = login.respond(answer.auth_bytes)
        if message:
            answer = await authenticate(client, message)


async def handshake(client: Client, version: int = 1, mechanism: str = "PLAIN") -> SaslHandshakeResponse:
    client.send(17, version, 1, encode(SaslHandshakeRequest(mechanism=mechanism), version))
    return decode(SaslHandshakeResponse, version, (await client.receive())[1])


def send_token(client: Client, token: bytes) -> None:
    client.send(36, 1, 2, encode(SaslAuthenticateRequest(auth_bytes=token), 1))


async def authenticate(client: Client, token: bytes) -> SaslAuthenticateResponse:
    send_token(client, token)
    return decode(SaslAuthenticateResponse, 1, (await client.receive())[1])


def scenario(steps: Callable[[Client], Awaitable[None]]) -> None:
    async def run(served: WithLogin) -> None:
        await steps(await served.connect())
        await served.until_held(0)

    serve(WithLogin(), run)


def test_requests_are_served_after_login() -> None:
    async def steps(client: Client) -> None:
        client.send(18, 0, 0, b"")
        await client.receive()
        assert (await handshake(client)).error_code == 0
        # The next request may already follow.
        send_token(client, TOKEN)
        client.send_heartbeat(3)
        assert decode(SaslAuthenticateResponse, 1, (await client.receive())[1]).error_code == 0
        assert (await client.receive())[0] == 3

    scenario(steps)


def test_client_logs_in_with_raw_tokens_after_the_old_handshake() -> None:
    async def steps(client: Client) -> None:
        assert (await handshake(client, version=0)).error_code == 0
        client.writer.write(struct.pack(">i", len(TOKEN)) + TOKEN)
        assert await client.reader.readexactly(4) == bytes(4)
        client.send_heartbeat(3)
        assert (await client.receive())[0] == 3

    scenario(steps)


def test_wrong_password_is_answered_and_the_connection_closed(caplog: pytest.LogCaptureFixture) -> None:
    async def steps(client: Client) -> None:
        await handshake(client)
        answer = await authenticate(client, b"\0alice\0hunter2")
        assert answer.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
        assert "PLAIN" in (answer.error_message or "")
        assert await client.is_closed()

    scenario(steps)
    assert "listener PLAINTEXT, client 127.0.0.1: the login with PLAIN failed" in caplog.text
    assert "hunter2" not in caplog.text


def test_delayed_answer_to_a_wrong_password_does_not_delay_others() -> None:
    async def run(served: Delaying) -> None:
        guessing, client = await served.connect(), await served.connect()
        await handshake(guessing)
        send_token(guessing, b"\0alice\0wrong")
        await handshake(client)
        assert (await authenticate(client, TOKEN)).error_code == 0

    serve(Delaying(), run)


def test_wrong_raw_token_closes_the_connection() -> None:
    async def steps(client: Client) -> None:
        await handshake(client, version=0)
        client.writer.write(struct.pack(">i", 0))  # Java's Kerberos client sends an empty token
        assert await client.is_closed()

    scenario(steps)


def test_mechanism_is_refused_with_a_list_of_those_that_are_enabled() -> None:
    async def steps(client: Client) -> None:
        answer = await handshake(client, mechanism="GSSAPI")
        assert (answer.error_code, answer.mechanisms) == (ErrorCode.UNSUPPORTED_SASL_MECHANISM, ["PLAIN"])
        assert await client.is_closed()

    scenario(steps)


def test_other_request_before_login_closes_the_connection(caplog: pytest.LogCaptureFixture) -> None:
    async def steps(client: Client) -> None:
        client.send(12, 0, 1, b"this is not decoded")
        assert await client.is_closed()

    scenario(steps)
    assert "HEARTBEAT v0 before login; set security.protocol" in caplog.text


def test_other_request_during_login_is_answered_with_an_error() -> None:
    async def steps(client: Client) -> None:
        await handshake(client)
        client.send(12, 0, 7, b"this is not decoded")
        assert await client.receive() == (7, struct.pack(">h", ErrorCode.ILLEGAL_SASL_STATE))
        assert await client.is_closed()

    scenario(steps)


def test_api_versions_is_answered_once() -> None:
    async def steps(client: Client) -> None:
        client.send(18, 99, 1, b"", flexible=True)  # an unsupported version: the client may ask again
        assert (await client.receive())[1][:2] == struct.pack(">h", ErrorCode.UNSUPPORTED_VERSION)
        client.send(18, 0, 2, b"")
        assert (await client.receive())[0] == 2
        client.send(18, 0, 3, b"")
        assert await client.is_closed()

    scenario(steps)


@pytest.mark.parametrize(
    ("data", "message"),
    [
        (struct.pack(">i", 100 << 20), "sasl.server.max.receive.size"),
        (struct.pack(">i", -1), "sasl.server.max.receive.size"),
        (b"\x16\x03\x01\x02", "the client uses TLS"),
        (struct.pack(">ihhh", 6, 18, 0, 0), "too short for its header"),
    ],
)
def test_request_before_login_is_refused_by_its_size(
    data: bytes, message: str, caplog: pytest.LogCaptureFixture
) -> None:
    """CVE-2022-34917: no memory for a client that announces a large request."""

    async def steps(client: Client) -> None:
        client.writer.write(data)
        assert await client.is_closed()

    caplog.set_level(logging.WARNING)
    scenario(steps)
    assert message in caplog.text


def test_client_must_log_in_again_before_its_login_expires() -> None:
    async def run(served: Expiring) -> None:
        client = await served.connect()
        await handshake(client)
        assert (await authenticate(client, TOKEN)).session_lifetime_ms == SESSION_MS
        # Too early: the connection stays open, and the login is still valid.
        assert (await handshake(client)).error_code == ErrorCode.ILLEGAL_SASL_STATE
        served.clock.passed_ms += SESSION_MS
        assert (await handshake(client)).error_code == 0
        assert (await authenticate(client, TOKEN)).session_lifetime_ms == SESSION_MS
        client.send_heartbeat(1)
        assert (await client.receive())[0] == 1
        served.clock.passed_ms += SESSION_MS
        client.send_heartbeat(2)
        assert await client.is_closed()

    serve(Expiring(), run)


class ExpiringProducer(Expiring, ManualResponses):
    def apis(self) -> dict[int, Api]:
        return {**ManualResponses.apis(self), **super().apis()}


def test_request_that_began_before_the_login_expired_is_answered(caplog: pytest.LogCaptureFixture) -> None:
    async def run(served: ExpiringProducer) -> None:
        client = await served.connect()
        await handshake(client)
        await authenticate(client, TOKEN)
        client.send_produce(1)
        await until(lambda: bool(served.produce))
        served.clock.passed_ms += SESSION_MS
        client.send_produce(2)
        client.send(ApiKey.SASL_HANDSHAKE, 1, 3, encode(SaslHandshakeRequest(mechanism="PLAIN"), 1))
        await until(lambda: "did not log in again" in caplog.text)
        served.produce[0].resolve(ProduceResponse())
        assert (await client.receive())[0] == 1
        assert await client.is_closed()
        assert served.requests == ["produce 1"]

    serve(ExpiringProducer(), run)


@pytest.mark.parametrize("token", [TOKEN, b"\0alice\0former"])
def test_request_behind_a_new_login_is_served_only_if_that_succeeds(token: bytes) -> None:
    async def run(served: Expiring) -> None:
        client = await served.connect()
        await handshake(client)
        await authenticate(client, TOKEN)
        served.clock.passed_ms += SESSION_MS // 2
        await handshake(client)
        client.send(ApiKey.SASL_AUTHENTICATE, 1, 1, encode(SaslAuthenticateRequest(auth_bytes=token), 1))
        client.send_heartbeat(2)
        assert (await client.receive())[0] == 1
        assert bool(await client.reader.read(1)) is (token == TOKEN)

    serve(Expiring(), run)


def test_login_with_raw_tokens_expires_too() -> None:
    """KAFKA-9241."""

    async def run(served: Expiring) -> None:
        client = await served.connect()
        await handshake(client, version=0)
        client.writer.write(struct.pack(">i", len(TOKEN)) + TOKEN)
        assert await client.reader.readexactly(4) == bytes(4)
        served.clock.passed_ms += SESSION_MS
        client.send_heartbeat(1)
        assert await client.is_closed()

    serve(Expiring(), run)


def test_node_connects_again_when_its_new_login_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    # The node renews its login again and again.
    monkeypatch.setattr(peer, "LOGIN_RENEWAL", 0)
    monkeypatch.setattr(peer, "LOGIN_RENEWAL_S_MIN", 0)

    async def run(served: ForNodes) -> None:
        password = "secret"

        def security() -> ClientSecurity:
            served.clock.passed_ms += SESSION_MS - 1
            return ClientSecurity(new_login=login_with("PLAIN", "alice", password))

        connector = PeerConnector(asyncio.get_running_loop(), security=security)
        connection = connector.connection(lambda: ("127.0.0.1", served.listener.port), client_id="node")
        await connection.connect()
        password = "wrong"
        await connection.wait_closed()
        password = "secret"
        await connection.connect()
        connection.close()
        await connection.wait_closed()

    serve(ForNodes(), run)


def test_client_must_keep_its_mechanism() -> None:
    async def run(served: Expiring) -> None:
        client = await served.connect()
        await handshake(client)
        await authenticate(client, TOKEN)
        served.clock.passed_ms += SESSION_MS - 1
        assert (await handshake(client, mechanism=SCRAM)).error_code == ErrorCode.UNSUPPORTED_SASL_MECHANISM

    serve(Expiring(), run)


@pytest.mark.parametrize("is_repeated", [False, True])
@pytest.mark.parametrize(
    ("mechanisms", "password", "is_accepted"),
    [
        ({"PLAIN": lambda: PlainServer({"bob": "other"})}, b"secret", False),
        ({"PLAIN": lambda: PlainServer({"alice": "new"})}, b"secret", False),
        ({"PLAIN": lambda: PlainServer({"alice": "new"})}, b"new", True),
        ({"PLAIN": lambda: OnThread({"alice": "secret"})}, b"secret", True),
        ({}, b"secret", False),
    ],
)
def test_open_connection_logs_in_by_the_current_rules(mechanisms, password, is_accepted, is_repeated):
    async def run(served):
        client = await served.connect()
        if is_repeated:
            await handshake(client)
            await authenticate(client, TOKEN)
            served.clock.passed_ms += SESSION_MS - 1
        await handshake(client)
        served.listener.set_security(replace(served.login_rules, mechanisms=mechanisms), None)
        answer = await authenticate(client, b"\0alice\0" + password)
        assert answer.error_code == (0 if is_accepted else ErrorCode.SASL_AUTHENTICATION_FAILED)
        assert is_accepted or await client.is_closed()

    serve(Expiring(), run)


def test_disabled_mechanism_is_refused_at_the_next_handshake():
    async def run(served):
        client = await served.connect()
        await log_in_with_token(client, "one")
        served.clock.passed_ms += SESSION_MS - 1
        served.listener.set_security(Expiring.login_rules, None)
        answer = await handshake(client, mechanism=SCRAM)
        assert (answer.error_code, answer.mechanisms) == (ErrorCode.UNSUPPORTED_SASL_MECHANISM, ["PLAIN"])

    serve(WithTokens(), run)


def test_repeated_login_without_a_lifetime_does_not_expire():
    async def run(served):
        client = await served.connect()
        for lifetime_ms in (SESSION_MS, 0):
            served.listener.set_security(replace(served.login_rules, session_ms_max=lifetime_ms), None)
            await handshake(client)
            assert (await authenticate(client, TOKEN)).session_lifetime_ms == lifetime_ms
            served.clock.passed_ms += SESSION_MS
        client.send_heartbeat(3)
        assert (await client.receive())[0] == 3

    serve(Expiring(), run)


@pytest.mark.parametrize("change", ["new password", "deleted user", "deleted token"])
def test_scram_login_fails_when_its_credential_changes_between_the_messages(change):
    tokens = WithTokens().tokens
    users = {"one": tokens["one"].credential}
    server = ScramServer(SCRAM, users.get, nonce="server", secret=b"", login_of_token=tokens.get)
    login = ScramClient(SCRAM, "one", "one", nonce="client", extensions=",tokenauth=true" * ("token" in change))
    proof = login.respond(server.respond(login.first()))

    (tokens if "token" in change else users).clear()
    if change == "new password":
        users["one"] = tokens["two"].credential

    with pytest.raises(LoginFailed, match="during the login"):
        server.respond(proof)


def test_client_cannot_become_another_user() -> None:
    async def run(served: Expiring) -> None:
        client = await served.connect()
        await handshake(client)
        await authenticate(client, TOKEN)
        served.clock.passed_ms += SESSION_MS - 1
        await handshake(client)
        answer = await authenticate(client, b"\0bob\0other")
        assert answer.error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
        assert await client.is_closed()

    serve(Expiring(), run)


def test_connection_ends_with_the_token_of_its_last_login() -> None:
    async def run(served: WithTokens) -> None:
        client = await served.connect()
        await log_in_with_token(client, "one")
        served.clock.passed_ms += SESSION_MS - 1
        await log_in_with_token(client, "two")
        del served.tokens["one"]
        served.listener.close_revoked()
        client.send_heartbeat(1)
        assert (await client.receive())[0] == 1
        del served.tokens["two"]
        served.listener.close_revoked()
        assert await client.is_closed()

    serve(WithTokens(), run)


def test_mechanism_that_blocks_runs_on_a_thread_while_later_requests_wait() -> None:
    async def run(served: Blocking) -> None:
        client = await served.connect()
        await handshake(client)
        send_token(client, TOKEN)
        client.send_heartbeat(3)
        assert decode(SaslAuthenticateResponse, 1, (await client.receive())[1]).error_code == 0
        assert (await client.receive())[0] == 3
        served.clock.passed_ms += SESSION_MS - 1
        await handshake(client)
        assert (await authenticate(client, TOKEN)).error_code == 0

        refused = await served.connect()
        await handshake(refused)
        assert (await authenticate(refused, b"\0alice\0hunter2")).error_code == ErrorCode.SASL_AUTHENTICATION_FAILED
        assert await refused.is_closed()

        gone = await served.connect()
        await handshake(gone)
        send_token(gone, TOKEN)
        gone.writer.transport.abort()
        await until(lambda: len(served.listener.connections) == 1)

    serve(Blocking(), run)


def test_header_with_many_tagged_fields_is_refused_before_login() -> None:
    """CVE-2026-111115: each empty field costs two bytes and much time."""

    async def steps(client: Client) -> None:
        header = struct.pack(">hhih", 18, 3, 1, -1) + b"\xff\xff\x7f"  # two million fields
        client.writer.write(struct.pack(">i", 500) + header.ljust(500, b"\0"))
        assert await client.is_closed()

    scenario(steps)


def test_clients_that_never_log_in_do_not_lock_out_others() -> None:
    async def run(served: WithLogin) -> None:
        served.listener.limit_connections(replace(LIMITS, connections_max=2))
        silent = [await served.connect() for _ in range(2)]
        await until(lambda: len(served.listener.connections) == 2)
        clients = []
        for idle in silent:
            clients.append(await served.connect())
            await handshake(clients[-1])
            assert (await authenticate(clients[-1], TOKEN)).error_code == 0
            assert await idle.is_closed()
        assert await (await served.connect()).is_closed(), "no client is dropped that has logged in"
        for client in clients:
            client.send_heartbeat(1)
            assert (await client.receive())[0] == 1

    serve(WithLogin(), run)


def test_large_requests_before_login_do_not_lock_out_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("millstream.broker.network.login.UNFINISHED_BYTES_MAX", 1410)

    async def run(served: WithLogin) -> None:
        large = [await served.connect() for _ in range(2)]
        for client in large:
            client.writer.write(struct.pack(">i", 1000) + bytes(700))
        await until(lambda: served.unfinished_bytes() == 1408)
        # The first request of this one arrives in two parts.
        client = await served.connect()
        request = struct.pack(">hhihh", 17, 1, 1, -1, 5) + b"PLAIN"
        client.writer.write(struct.pack(">i", len(request)) + request[:5])
        assert await large[0].is_closed(), "the oldest is closed"
        client.writer.write(request[5:])
        assert (await client.receive())[0] == 1
        assert (await authenticate(client, TOKEN)).error_code == 0

    serve(WithLogin(), run)


def test_number_of_requests_before_login_is_limited(caplog: pytest.LogCaptureFixture) -> None:
    async def steps(client: Client) -> None:
        for number in range(30):
            client.send(18, 99, number, b"", flexible=True)
        await client.reader.read()

    scenario(steps)
    assert "more than 20 requests before login" in caplog.text


def test_lifetime_of_a_login_fits_into_the_nanoseconds_of_java() -> None:
    rules = LoginRules({}, request_bytes_max=1, failure_delay_ms=0, session_ms_max=2**63 - 1)
    exchange = ScramServer(SCRAM, lambda user: None, nonce="server", secret=b"")

    assert 0 < rules.session_ms(exchange) * 1_000_000 < 2**62
