"""The addresses on which a listener accepts connections."""

from __future__ import annotations

import asyncio
import errno
import socket

import pytest
import uvloop
from support.network.served import LIMITS, NewLoop, until

from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.event_loop.slices import Slices
from millstream.broker.network import Dispatcher, Listener
from millstream.broker.platform.clock import SystemClock
from millstream.broker.platform.ports import CAN_STAY_BOUND

LOOPS = pytest.mark.parametrize("new_loop", [asyncio.new_event_loop, uvloop.new_event_loop], ids=["asyncio", "uvloop"])


async def bound(host: str) -> Listener:
    loop = asyncio.get_running_loop()
    dispatcher = Dispatcher(
        {},
        None,
        clock=SystemClock(),
        loop=loop,
        end_of_iteration=EndOfIteration(loop),
        slices=Slices(loop, now_ms=SystemClock().monotonic_ms),
    )
    listener = Listener("PLAINTEXT", host, 0, dispatcher=dispatcher, limits=LIMITS, loop=loop)
    await listener.bind()
    return listener


async def started(host: str) -> Listener:
    listener = await bound(host)
    await listener.start()
    return listener


async def client_hosts(listener: Listener, *addresses: str) -> list[str]:
    """Connect to each address; returns the client addresses that the listener sees."""
    writers = [(await asyncio.open_connection(address, listener.port))[1] for address in addresses]
    await until(lambda: len(listener._connections) == len(writers))
    hosts = [connection.session.client_host for connection in listener._connections]
    for writer in writers:
        writer.close()
    await listener.stop()
    return hosts


@pytest.mark.own_network
@LOOPS
def test_listener_without_host_accepts_ipv4_and_ipv6_on_one_port(new_loop: NewLoop) -> None:
    async def scenario() -> list[str]:
        return await client_hosts(await started(""), "127.0.0.1", "::1")

    with asyncio.Runner(loop_factory=new_loop) as runner:
        assert sorted(runner.run(scenario())) == ["127.0.0.1", "::1"]


@pytest.mark.own_network
def test_listener_without_host_accepts_ipv4_when_the_host_has_no_ipv6(monkeypatch: pytest.MonkeyPatch) -> None:
    class SocketWithoutIpv6(socket.socket):
        def __init__(self, family: int = -1, *arguments: int, **options: int) -> None:
            if family == socket.AF_INET6:
                raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
            super().__init__(family, *arguments, **options)

    async def scenario() -> list[str]:
        with monkeypatch.context() as patched:
            patched.setattr(socket, "socket", SocketWithoutIpv6)
            listener = await started("")
        return await client_hosts(listener, "127.0.0.1")

    assert asyncio.run(scenario()) == ["127.0.0.1"]


def test_listener_uses_one_port_when_its_host_name_has_several_addresses(monkeypatch: pytest.MonkeyPatch) -> None:
    def both_addresses(*_: object, **__: object) -> list[tuple[object, ...]]:
        return [
            (socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", 0)),
            (socket.AF_INET6, socket.SOCK_STREAM, 6, "", ("::1", 0, 0, 0)),
        ]

    async def scenario() -> None:
        with monkeypatch.context() as patched:
            patched.setattr(socket, "getaddrinfo", both_addresses)
            listener = await started("kafka.example")
        assert listener._server is not None
        assert [bound.getsockname() for bound in listener._server.sockets] == [("127.0.0.1", listener.port)]
        await listener.stop()

    asyncio.run(scenario())


@LOOPS
def test_accepted_connections_have_keepalive(new_loop: NewLoop) -> None:
    async def run() -> None:
        listener = await started("127.0.0.1")
        with socket.create_connection(("127.0.0.1", listener.port)):
            await until(lambda: listener.connections)
            [accepted] = [connection._transport.get_extra_info("socket") for connection in listener.connections]
            assert accepted.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)
        await listener.stop()

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(run())


@LOOPS
@pytest.mark.skipif(not CAN_STAY_BOUND, reason="only Linux lets two sockets bind one port")
def test_start_fails_when_another_socket_listens_since_the_bind(new_loop):
    async def scenario():
        listener = await bound("127.0.0.1")
        with socket.create_server(("127.0.0.1", listener.port)), pytest.raises(OSError, match="uses this port"):
            await listener.start()
        await listener.stop()

    with asyncio.Runner(loop_factory=new_loop) as runner:
        runner.run(scenario())
