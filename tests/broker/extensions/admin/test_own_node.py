"""The connections of pages and metrics to other nodes."""

import asyncio
import socket
from types import SimpleNamespace

import pytest

from millstream.broker.extensions.admin import own_node
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.protocol.messages.groups import ListGroupsRequest, ListGroupsResponse


def test_node_that_only_accepts_connections_is_given_up_before_the_usual_handshake_ends(monkeypatch):
    monkeypatch.setattr(own_node, "HANDSHAKE_TIMEOUT_S", 0.01)

    async def ask(address):
        patient = PeerConnection(
            lambda: address, client_id="console", loop=asyncio.get_running_loop(), handshake_timeout_s=3600
        )
        peer = own_node.connect_to_any(SimpleNamespace(node_id=1, connect=lambda *_: patient))(2, "console")
        try:
            await peer.send(ListGroupsRequest(), ListGroupsResponse, version=0, timeout_ms=3_600_000)
        finally:
            peer.close()

    with socket.create_server(("127.0.0.1", 0)) as hanging, pytest.raises(PeerUnreachable):
        asyncio.run(ask(hanging.getsockname()))
