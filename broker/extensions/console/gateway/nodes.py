"""Asks several nodes at the same time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import TypeVar

from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.handler_support.end_offsets import TIMEOUT_MS, Connect
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.protocol import ErrorCode
from millstream.protocol.messages.replicas import DescribeLogDirsRequest, DescribeLogDirsResponse

T = TypeVar("T")

# Time limit for all requests to one node. A page then shows the answers of the other nodes.
TIMEOUT_S = 3.0
# The first version with the size of the disk.
DESCRIBE_LOG_DIRS_VERSION = 4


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


async def ask_coordinators(
    visitor: Visitor,
    internal_topic: str,
    ask: Callable[[int, PeerConnection], Awaitable[T]],
    what: str,
    notes: list[str],
    timeout_s: float = TIMEOUT_S,
) -> list[T]:
    """Like `ask_nodes`, for all groups or transactions, which are stored in `internal_topic`."""
    if visitor.view.lacks_coordinators(internal_topic):
        notes.append(f"{what} of unavailable nodes are missing: a partition of {internal_topic} has no leader.")
    return await ask_nodes(visitor.view.active_nodes(), visitor.connect, ask, what, notes, timeout_s)


def require_listed(error_code: int) -> None:
    """Raises PeerUnreachable if a coordinator's list is incomplete, so that `ask_nodes` adds a note."""
    if error_code:
        raise PeerUnreachable(ErrorCode(error_code).name.lower().replace("_", " "))


async def disks(node_ids: Iterable[int], connect: Connect) -> dict[int, tuple[int, int]]:
    """The total and the usable bytes of each node's disk. Nodes that do not answer are missing."""

    async def ask(node_id: int, peer: PeerConnection) -> tuple[int, tuple[int, int]]:
        request = DescribeLogDirsRequest(topics=[])
        response = await peer.send(
            request, DescribeLogDirsResponse, version=DESCRIBE_LOG_DIRS_VERSION, timeout_ms=TIMEOUT_MS
        )
        return node_id, (response.results[0].total_bytes, response.results[0].usable_bytes)

    # The notes about nodes that do not answer are dropped, because the list of nodes shows them.
    return dict(await ask_nodes(node_ids, connect, ask, "The disk", []))
