"""The thread that disconnects clients while the event loop is blocked."""

import asyncio
import socket

from millstream.broker.node.blocked_loop import BlockedLoopWatch


async def echo(reader, writer):
    writer.write(await reader.read(1))
    writer.close()


async def assert_served(reader, writer):
    writer.write(b"x")
    assert await reader.read() == b"x"
    writer.close()


def test_only_clients_are_disconnected_and_only_while_the_event_loop_is_blocked():
    async def run():
        async with (
            await asyncio.start_server(echo, "127.0.0.1") as for_clients,
            await asyncio.start_server(echo, "127.0.0.1") as for_nodes,
        ):
            address, nodes_address = (each.sockets[0].getsockname() for each in (for_clients, for_nodes))
            node = await asyncio.open_connection(*nodes_address)
            with socket.create_connection(address, timeout=60) as connected:
                await assert_served(*await asyncio.open_connection(*address))
                with BlockedLoopWatch({address[1]}, limit_s=0.1, has_successors=lambda: True):
                    assert connected.recv(1) == b""  # this call blocks the event loop
                    with socket.create_connection(address, timeout=60) as new:
                        assert new.recv(1) == b""
            await assert_served(*node)
            await assert_served(*await asyncio.open_connection(*address))

    asyncio.run(run())
