"""Whether this node may stop without harm to others: /health/safe-to-stop, and `millstream health --safe-to-stop`.

All nodes of one machine (`broker.machine`) stop together, so the answer is for all of them.

The node must not stop in these cases:

- the node does not serve clients, so nobody can say how the cluster would do without it
- no controller confirms that the metadata of this node is current
- the other controllers would be no majority
- partitions would have fewer in-sync replicas than `min.insync.replicas`, and refuse writes
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Set

from millstream.broker.config import effective_min_isr
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.cluster_health import ANSWER_TIMEOUT_MS, min_isr_by_topic, read_quorum
from millstream.broker.health.quorum import QuorumState
from millstream.broker.metadata import MetadataImage
from millstream.protocol.errors import KafkaError


async def why_not_safe_to_stop(services: Services) -> str:
    """Why this node must not stop now. Empty if the node may stop."""
    if reason := services.state.why_not_serving():
        return reason
    try:
        async with asyncio.timeout(ANSWER_TIMEOUT_MS / 1000):
            # Wait until this node's metadata is current. Otherwise it might not show that another node has failed.
            await services.quorum.barrier()
    except (TimeoutError, KafkaError):
        return "no controller confirms the state of the cluster"
    image = services.metadata.image
    quorum = await read_quorum(services)
    if quorum is None:
        return "no controller is active"
    stopping = nodes_that_stop_with(services.node_id, image)
    is_alone = quorum.voters | image.brokers.keys() <= stopping
    if not is_alone and (reason := why_quorum_needs(stopping, quorum)):
        return reason
    count = await services.slices.run(partitions_that_need(stopping, image, min_isr_by_topic(services, image)))
    return f"{count} partitions would have too few in-sync replicas without this node" if count else ""


def nodes_that_stop_with(node_id: int, image: MetadataImage) -> frozenset[int]:
    """The ids of node `node_id` and of all other nodes on its machine."""
    machines = image.machines_of([node_id])
    return frozenset({node_id, *(each.node_id for each in image.brokers.values() if each.machine_key in machines)})


def why_quorum_needs(stopping: Set[int], quorum: QuorumState) -> str:
    """Why the controllers could not go on without these nodes. Empty if they could."""
    if quorum.survives_without(stopping):
        return ""
    others = len(quorum.available - stopping)
    return (
        f"without this node, {others} of {len(quorum.voters)} controllers would be left, which is no majority, and the "
        "whole cluster would stop"
    )


def partitions_that_need(
    stopping: Set[int], image: MetadataImage, min_isr_of: Callable[[str], int | None]
) -> Steps[int]:
    """How many partitions would have fewer in-sync replicas than `min.insync.replicas` without these nodes, which are
    all nodes of one machine.

    A partition does not count if its settings never allow a stop, because only this machine has replicas or all of them
    are needed: waiting would not help.
    """
    found = 0
    for topic in image.topics_by_name.values():
        minimum = min_isr_of(topic.name)
        for partition in topic.partitions:
            if not stopping.isdisjoint(partition.isr):
                others = len(image.machines_of(partition.replicas)) - 1
                needed = effective_min_isr(minimum, image.machine_count(partition))
                found += len(image.machines_of(partition.isr)) - 1 < min(needed, others)
            yield
        yield
    return found
