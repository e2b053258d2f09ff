"""Asks the other nodes of the cluster."""

from __future__ import annotations

import asyncio
from typing import TypeVar

from millstream.broker.handler_support import Services
from millstream.broker.network import PeerUnreachable
from millstream.protocol import Request, Response

R = TypeVar("R", bound=Response)


def other_nodes(services: Services) -> list[int]:
    """The ids of the other brokers that are in contact with the controller."""
    brokers = services.metadata.image.brokers.items()
    return [node_id for node_id, broker in brokers if not broker.fenced and node_id != services.node_id]


async def ask_node(
    services: Services,
    node_id: int,
    request: Request,
    response_type: type[R],
    *,
    client_id: str,
    version: int,
    timeout_ms: int,
) -> R | None:
    """Send one request to a node, and return its response.

    Returns None if the node does not answer in time. That includes the time to connect."""
    peer = services.connect(node_id, client_id)
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            return await peer.send(request, response_type, version=version, timeout_ms=timeout_ms)
    except (TimeoutError, PeerUnreachable):
        return None
    finally:
        peer.close()
