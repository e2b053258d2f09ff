"""Checks of clusters whose nodes have different settings."""

from __future__ import annotations

from collections.abc import Callable

from simulation.invariants.watchers import InvariantViolation
from simulation.machines.cluster import SimulatedCluster


def require(invariant: Callable[[SimulatedCluster], str | None], cluster: SimulatedCluster) -> None:
    if why := invariant(cluster):
        raise InvariantViolation(f"{invariant.__name__.replace('_', ' ')}: {why}")


def an_eligible_replica_has_all_committed_records(cluster: SimulatedCluster) -> str | None:
    """Holds at any moment. The controller would elect such a replica as if nothing were lost."""
    image = max((node.image for node in cluster.nodes.values()), key=lambda each: each.metadata_offset)
    for topic in image.topics_by_id.values():
        for assigned in topic.partitions:
            for node_id in assigned.eligible_replicas:
                leader, replica = (
                    _replica(cluster, each, topic.topic_id, assigned.partition) for each in (assigned.leader, node_id)
                )
                if leader and replica and replica.log.log_end_offset < leader.high_watermark:
                    return (
                        f"{leader} is committed up to {leader.high_watermark}, and ends at "
                        f"{replica.log.log_end_offset} on node {node_id}"
                    )
    return None


def _replica(cluster, node_id, topic_id, index):
    table = cluster.brokers[node_id].table if node_id in cluster.brokers else None
    return None if table is None else table.find_by_id(topic_id, index)


def all_nodes_use_the_highest_minimum(cluster: SimulatedCluster) -> str | None:
    """Holds in a quiet cluster without a dynamic min.insync.replicas."""
    highest = max(filter(None, (node.config.min_insync_replicas for node in cluster.nodes.values())), default=None)
    used = minimums_in_use(cluster)
    return None if used == {highest} else f"a file has {highest}, and the nodes use {used}"


def minimums_in_use(cluster: SimulatedCluster) -> set[int | None]:
    return {each.node._services.config.min_insync_replicas for each in cluster.running_nodes}
