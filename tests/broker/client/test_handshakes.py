"""A node that hangs in the TLS handshake is unreachable, like one that hangs without TLS."""

import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
from support.waiting import DEADLINE_S

from millstream.broker.client.client import Bootstrap, Client
from millstream.broker.client.errors import ClientError, Unreachable
from millstream.broker.security.client import ClientSecurity


@pytest.fixture
def servers():
    with ExitStack() as stack:
        yield [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2)]


def failure(servers, timeout_s=DEADLINE_S):
    """The error of a client, and for each server whether it is named there."""
    addresses = [each.getsockname() for each in servers]
    client = Client(Bootstrap(addresses, timeout_s, ClientSecurity(ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT))))
    with pytest.raises(ClientError) as raised:
        client.any()
    return raised.value, [f"{host}:{port} " in str(raised.value) for host, port in addresses]


def answer(server, data):
    server.settimeout(DEADLINE_S)
    with server.accept()[0] as connected:
        connected.sendall(data)
        connected.shutdown(socket.SHUT_WR)
        while connected.recv(4096):
            pass


def test_next_server_is_tried_and_no_setting_is_blamed_when_a_handshake_hangs(servers):
    error, named = failure(servers, timeout_s=0.05)

    assert (isinstance(error, Unreachable), named, "security.protocol" in str(error)) == (True, [True, True], False)


@pytest.mark.parametrize("data", [b"", b"HTTP/1.1 400 Bad Request\r\n\r\n"])
def test_listener_without_tls_is_reported_at_once(servers, data):
    with ThreadPoolExecutor() as threads:
        threads.submit(answer, servers[0], data)
        error, named = failure(servers)

    assert (isinstance(error, Unreachable), named, "security.protocol" in str(error)) == (False, [True, False], True)
