"""The client that the console's worker threads use."""

from __future__ import annotations

import asyncio
from contextlib import closing

import pytest

from millstream.broker.client.errors import ClientError
from millstream.broker.extensions.console.gateway.blocking_client import BlockingClient
from millstream.broker.network import PeerConnection


def test_interruption_ends_a_request_to_a_node_that_does_not_answer() -> None:
    async def run() -> None:
        accepted = asyncio.Queue()
        server = await asyncio.start_server(lambda _, writer: accepted.put_nowait(writer), "127.0.0.1", 0)
        peer = PeerConnection(server.sockets[0].getsockname, client_id="test", loop=asyncio.get_running_loop())
        client = BlockingClient(lambda *_: peer, 1, timeout_s=30)
        waiting = asyncio.create_task(asyncio.to_thread(client.metadata, []))
        with closing(server), closing(await accepted.get()), closing(peer):
            client.interrupt()

            with pytest.raises(ClientError, match="it was stopped"):
                await waiting

    asyncio.run(run())
