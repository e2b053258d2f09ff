"""Listeners with TLS, on real sockets."""

from __future__ import annotations

import asyncio
import gc
import socket
import ssl
import struct
from dataclasses import replace
from pathlib import Path

import pytest
import trustme
import uvloop
from support.garbage import only_new_objects
from support.network.served import LIMITS, Client, NewLoop, Served, serve, until

from millstream.broker.network import Api, Connection, TlsRules
from millstream.broker.network.request import RequestContext
from millstream.broker.network.tls import _Handshake
from millstream.broker.security.der import subject_of
from millstream.broker.security.tls import WEAK_CERTIFICATES, following_context
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.groups import HeartbeatRequest, HeartbeatResponse

LOOPS = pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])


def server_context(authority: trustme.CA) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("localhost").configure_cert(context)
    authority.configure_trust(context)
    context.verify_mode = ssl.CERT_OPTIONAL
    return context


class Encrypted(Served):
    def __init__(self) -> None:
        super().__init__()
        self.authority = trustme.CA()
        self.tls_rules = TlsRules(
            server_context(self.authority), lambda certificate: subject_of(certificate) if certificate else "nobody"
        )
        self.principals: list[str] = []

    def apis(self) -> dict[int, Api]:
        return {ApiKey.HEARTBEAT: Api(ApiKey.HEARTBEAT, 0, 0, self.heartbeat)}

    def heartbeat(self, services: object, context: RequestContext, request: HeartbeatRequest) -> HeartbeatResponse:
        self.principals.append(context.session.principal)
        return HeartbeatResponse()

    async def connect_with_tls(self, authority: trustme.CA, certificate: trustme.LeafCert | None = None) -> Client:
        context = ssl.create_default_context()
        authority.configure_trust(context)
        if certificate is not None:
            certificate.configure_cert(context)
        return Client(*await asyncio.open_connection("localhost", self.listener.port, ssl=context))


@LOOPS
def test_client_is_known_by_its_certificate(new_loop: NewLoop) -> None:
    async def scenario(served: Encrypted) -> None:
        certificate = served.authority.issue_cert("client", common_name="Bob", organization_name="Sales, Inc.")
        for each in (None, certificate):
            client = await served.connect_with_tls(served.authority, each)
            client.send_heartbeat(1)
            assert (await client.receive())[0] == 1
            client.writer.close()
        assert served.principals[0] == "User:nobody"
        assert served.principals[1].startswith("User:CN=Bob,")
        assert served.principals[1].endswith(r",O=Sales\, Inc.")
        await until(lambda: not served.listener.connections)

    serve(Encrypted(), scenario, new_loop=new_loop)


@LOOPS
def test_new_certificate_is_used_without_a_restart(new_loop: NewLoop) -> None:
    async def scenario(served: Encrypted) -> None:
        former = await served.connect_with_tls(served.authority)
        other = trustme.CA()
        assert served.tls_rules is not None
        served.listener.set_security(None, TlsRules(server_context(other), served.tls_rules.user_of))
        newer = await served.connect_with_tls(other)
        with pytest.raises(ssl.SSLCertVerificationError):
            await served.connect_with_tls(served.authority)
        for client in (former, newer):
            client.send_heartbeat(1)
            await client.receive()

    serve(Encrypted(), scenario, new_loop=new_loop)


@LOOPS
def test_client_without_tls_is_refused_and_named(new_loop: NewLoop, caplog: pytest.LogCaptureFixture) -> None:
    async def scenario(served: Encrypted) -> None:
        client = await served.connect()
        client.send_heartbeat(1)
        await client.reader.read()
        client.writer.close()
        await until(lambda: not served.listener.connections)

    serve(Encrypted(), scenario, new_loop=new_loop)
    assert "client 127.0.0.1: the client does not use TLS, but this listener does" in caplog.text


@LOOPS
@pytest.mark.parametrize(("sent", "resets"), [(b"", False), (b"", True), (b"\x16\x03\x01", False)])
def test_closed_connection_is_logged_only_if_it_has_sent_something(new_loop, sent, resets, caplog):
    """Load balancers check a port by connecting to it. HAProxy ends with a reset."""

    async def scenario(served: Encrypted) -> None:
        for waits in (True, False):
            with socket.create_connection(("127.0.0.1", served.listener.port)) as check:
                check.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", resets, 0))
                check.sendall(sent)
                if waits:
                    await until(lambda: bool(served.listener.connections))
        (await served.connect_with_tls(served.authority)).writer.close()
        await until(lambda: not served.listener.connections)

    serve(Encrypted(), scenario, new_loop=new_loop)
    assert ["the TLS handshake failed" in line for line in caplog.messages] == [True, True] * bool(sent)


@LOOPS
def test_client_without_a_certificate_learns_why_it_is_refused(new_loop: NewLoop) -> None:
    """Clients report this error at once. If the connection were only closed, they would connect again and again."""

    async def scenario(served: Encrypted) -> None:
        assert served.tls_rules is not None
        served.tls_rules.context.verify_mode = ssl.CERT_REQUIRED
        client = await served.connect_with_tls(served.authority)
        client.send_heartbeat(1)
        with pytest.raises(ssl.SSLError, match="certificate required"):
            await client.reader.readexactly(1)
        client.writer.close()
        await until(lambda: not served.listener.connections)

    serve(Encrypted(), scenario, new_loop=new_loop)


def test_connection_is_freed_when_its_handshake_fails() -> None:
    """With uvloop, which a node uses. asyncio's own loop keeps the error of a handshake in a reference cycle."""

    async def scenario(served: Encrypted) -> None:
        with only_new_objects():
            for _ in range(5):
                client = await served.connect()
                client.send_heartbeat(1)
                await client.reader.read()
                client.writer.close()
            await until(lambda: not served.listener.connections)
            # The task that accepts still has the last one.
            await until(lambda: sum(type(thing) is Connection for thing in gc.get_objects()) <= 1)

    serve(Encrypted(), scenario, new_loop=uvloop.new_event_loop)


def test_unfinished_handshake_leaves_no_reference_cycle() -> None:
    async def scenario(served: Encrypted) -> None:
        client = await served.connect()
        await until(lambda: bool(served.listener.connections))
        client.writer.write(b"\x16\x03\x01")
        client.writer.close()
        await until(lambda: not served.listener.connections)
        await asyncio.sleep(0)
        assert not [thing for thing in gc.get_objects() if type(thing) is _Handshake]

    with only_new_objects():
        serve(Encrypted(), scenario, new_loop=uvloop.new_event_loop)


@LOOPS
def test_clients_that_never_finish_the_handshake_do_not_lock_out_others(new_loop: NewLoop) -> None:
    async def scenario(served: Encrypted) -> None:
        served.listener.limit_connections(replace(LIMITS, connections_max=2))
        silent = [await served.connect() for _ in range(2)]
        await until(lambda: len(served.listener.connections) == 2)
        clients = []
        for idle in silent:
            clients.append(await served.connect_with_tls(served.authority))
            clients[-1].send_heartbeat(1)
            assert (await clients[-1].receive())[0] == 1
            assert await idle.is_closed()
        assert await (await served.connect()).is_closed(), "no client is dropped that has finished it"

    serve(Encrypted(), scenario, new_loop=new_loop)


def test_weak_certificate_of_a_client_is_logged_with_the_setting_that_allows_it(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    served = Encrypted()
    served.authority = trustme.CA(key_type=trustme.KeyType.RSA)
    served.tls_rules = replace(served.tls_rules, context=server_context(served.authority))
    leaf = served.authority.issue_cert("client", key_type=trustme.KeyType.RSA)
    # The identifier of the signature's algorithm: SHA-1 in place of SHA-256. Libraries do not sign with SHA-1 any more.
    certificate = ssl.PEM_cert_to_DER_cert(leaf.cert_chain_pems[0].bytes().decode())
    weak = certificate.replace(bytes.fromhex("2a864886f70d01010b"), bytes.fromhex("2a864886f70d010105"))
    store = tmp_path / "client.pem"
    store.write_text(leaf.private_key_pem.bytes().decode() + ssl.DER_cert_to_PEM_cert(weak))

    async def scenario(served: Encrypted) -> None:
        context = ssl.create_default_context()
        served.authority.configure_trust(context)
        context.set_ciphers(WEAK_CERTIFICATES)
        context.load_cert_chain(store)
        client = Client(*await asyncio.open_connection("localhost", served.listener.port, ssl=context))
        with pytest.raises(OSError, match=r"bad certificate|reset"):
            await client.receive()

    serve(served, scenario)
    assert "too weak: allow it with ssl.cipher.suites=DEFAULT@SECLEVEL=0" in caplog.text


def test_admin_port_has_the_tls_versions_of_the_listener() -> None:
    listener = server_context(trustme.CA())
    listener.minimum_version = ssl.TLSVersion.TLSv1_3
    client = ssl.create_default_context()
    client.maximum_version = ssl.TLSVersion.TLSv1_2
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    with pytest.raises(ssl.SSLWantReadError):
        client.wrap_bio(to_client, to_server, server_hostname="localhost").do_handshake()
    server = following_context(lambda: listener).wrap_bio(to_server, to_client, server_side=True)
    with pytest.raises(ssl.SSLError, match="unsupported protocol"):
        server.do_handshake()


def test_handshakes_count_as_connections_and_end_with_the_listener() -> None:
    async def scenario(served: Encrypted) -> None:
        silent = [await served.connect() for _ in range(5)]
        # A client may have three connections (LIMITS).
        assert [await silent[number].reader.read() for number in (3, 4)] == [b"", b""]
        assert len(served.listener.connections) == 3
        await served.listener.stop()
        assert not served.listener.connections

    serve(Encrypted(), scenario)
