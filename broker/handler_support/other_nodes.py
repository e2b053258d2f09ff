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
    try:
        return await request_of_node(
            services, node_id, request, response_type, client_id=client_id, version=version, timeout_ms=timeout_ms
        )
    except PeerUnreachable:
        return None


async def request_of_node(
    services: Services,
    node_id: int,
    request: Request,
    response_type: type[R],
    *,
    client_id: str,
    version: int,
    timeout_ms: int,
) -> R:
    """Like `ask_node`, but raises PeerUnreachable with what was seen."""
    peer = services.connect(node_id, client_id)
    try:
        async with asyncio.timeout(timeout_ms / 1000):
            return await peer.send(request, response_type, version=version, timeout_ms=timeout_ms)
    except TimeoutError:
        raise PeerUnreachable(f"no response within {timeout_ms} ms") from None
    finally:
        peer.close()
