"""Asks several nodes at the same time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TypeVar

from millstream.broker.event_loop.slices import Slices
from millstream.broker.extensions.console.visitor import Visitor
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.broker.security import DESCRIBE_CLUSTER
from millstream.broker.services import Services
from millstream.broker.services.end_offsets import TIMEOUT_MS, Connect
from millstream.protocol import Request, Response
from millstream.protocol.messages.replicas import DescribeLogDirsRequest, DescribeLogDirsResponse

T = TypeVar("T")
R = TypeVar("R", bound=Response)

# Time limit for all requests to one node. A page then shows the answers of the other nodes.
TIMEOUT_S = 3.0
# The first version with the size of the disk.
DESCRIBE_LOG_DIRS_VERSION = 4


def active_nodes(services: Services) -> list[int]:
    """The brokers that can answer."""
    return [node_id for node_id, broker in sorted(services.metadata.image.brokers.items()) if not broker.fenced]


async def ask_nodes(
    node_ids: Iterable[int],
    connect: Connect,
    ask: Callable[[int, PeerConnection], Awaitable[T]],
    what: str,
    notes: list[str],
    timeout_s: float = TIMEOUT_S,
) -> list[T]:
    """The results of `ask`. If a node does not answer, a note says that `what` is missing."""

    async def ask_one(node_id: int) -> list[T]:
        peer = connect(node_id, "console")
        try:
            async with asyncio.timeout(timeout_s):
                return [await ask(node_id, peer)]
        except TimeoutError:
            notes.append(f"{what} of node {node_id} are missing: it did not answer within {timeout_s:.0f} seconds.")
        except PeerUnreachable as error:
            notes.append(f"{what} of node {node_id} are missing: {error}.")
        finally:
            peer.close()
        return []

    return [found for results in await asyncio.gather(*map(ask_one, node_ids)) for found in results]


async def ask_as(
    visitor: Visitor,
    node_id: int,
    peer: PeerConnection,
    request: Request,
    response_type: type[R],
    version: int,
    slices: Slices | None = None,
) -> R:
    """The response of a node. The visitor must be allowed to send the request.

    If it is this node, nothing is encoded and decoded, which takes most of the time of a large response."""
    if node_id == visitor.services.node_id:
        response: R = await visitor.call(request)
        return response
    return await peer.send(request, response_type, version=version, timeout_ms=TIMEOUT_MS, slices=slices)


async def disks(visitor: Visitor, node_ids: Sequence[int], connect: Connect) -> dict[int, tuple[int, int]]:
    """The total and the usable bytes of each node's disk. Nodes that do not answer are missing."""
    if not visitor.may(DESCRIBE_CLUSTER):
        return {}

    async def ask(node_id: int, peer: PeerConnection) -> tuple[int, tuple[int, int]]:
        request = DescribeLogDirsRequest(topics=[])
        response = await ask_as(visitor, node_id, peer, request, DescribeLogDirsResponse, DESCRIBE_LOG_DIRS_VERSION)
        return node_id, (response.results[0].total_bytes, response.results[0].usable_bytes)

    # The other parts of the page say that a node does not answer.
    return dict(await ask_nodes(node_ids, connect, ask, "The disk", []))
