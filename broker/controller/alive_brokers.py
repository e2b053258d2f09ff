"""Asks brokers for a sign of life, before the controller decides who replaces a failed one.

A process that ends closes its connections, so the controller notices at once. A node that loses power does not, and
seems alive until its session expires seconds later. If another broker fails meanwhile, the controller could make the
dead node a leader, and remove replicas with all records from the in-sync set. If that node then came back without its
files, no in-sync replica would have the records.

An answer counts only if it is from the process that has registered: the node may have restarted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable

from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import BrokerRegistration
from millstream.broker.network import PeerUnreachable

# How long to wait for a broker's answer to a probe. A live broker answers at once, unless it is briefly busy.
ANSWER_MAX_S = 0.1
# The same for a broker that wants to stop. It serves meanwhile, so its successors may be slow or far away.
ANSWER_BEFORE_STOP_MAX_S = 1.0

# Returns the incarnation id of the process that runs on a node now. Raises PeerUnreachable.
Probe = Callable[[int], Awaitable[bytes]]


async def brokers_without_answer(probe: Probe, brokers: Iterable[BrokerRegistration], wait_s: float) -> set[int]:
    """Ask all of these brokers at once. Returns those whose process does not answer within `wait_s`."""
    asked = {start_task(_is_alive(probe, broker), TaskKind.AWAITED): broker.node_id for broker in brokers}
    if not asked:
        return set()
    try:
        done, _ = await asyncio.wait(asked, timeout=wait_s)
        return {node_id for answer, node_id in asked.items() if answer not in done or not answer.result()}
    finally:
        for answer in asked:
            answer.cancel()


async def _is_alive(probe: Probe, broker: BrokerRegistration) -> bool:
    try:
        return await probe(broker.node_id) == broker.incarnation_id
    except PeerUnreachable:
        return False
