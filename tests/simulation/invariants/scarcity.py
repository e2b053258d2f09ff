"""What must hold while nothing fails, however busy the cluster is. Each function returns its violation, or None."""

from __future__ import annotations

from collections.abc import Sequence

from millstream.protocol import TopicPartition
from simulation.clients.burst_producer import BurstProducer
from simulation.invariants.run_result import name_of
from simulation.machines.cluster import SimulatedCluster

# For each partition that a broker leads: the broker, and its role. A leader that resigns and resumes has a new role.
Leaders = dict[TopicPartition, tuple[int, object]]

# Counted from the moment at which the load is acknowledged, and the links and disks can have carried it.
CALM_WITHIN_S = 10.0
STAYS_CALM_S = 5.0
SESSION_S = 4.0
# After a long pause, a node waits for two ticks. An answer must be sent a little earlier to arrive by then.
ANSWERED_WITHIN_S = 0.45


def leaders_of(cluster: SimulatedCluster) -> Leaders:
    return {
        (partition.topic, partition.index): (node_id, partition.leading)
        for node_id, broker in cluster.brokers.items()
        for partition in broker.table or ()
        if partition.leading is not None
    }


def no_leader_changes_in_a_busy_cluster(cluster: SimulatedCluster, before: Leaders) -> str | None:
    """A node that has woken up alone may resign, but must lead again within a session. `before` gets its new roles."""
    now = leaders_of(cluster)
    for partition, (node_id, role) in before.items():
        leader, present_role = now.get(partition, ("none", None))
        if present_role is role:
            continue
        if leader not in (node_id, "none") or not _has_woken_up_alone(cluster, node_id):
            return f"node {node_id} has given up {name_of(partition)}, whose leader is {leader} now"
        if present_role is not None:
            before[partition] = node_id, present_role
    return None


def _has_woken_up_alone(cluster: SimulatedCluster, node_id: int) -> bool:
    """Whether a pause of half a session has just ended, and no other node has run to answer this one.

    The node cannot tell that from having been replaced and cut off, see `cluster/node_status.py`."""
    cpus = {each: node.machine.cpu for each, node in cluster.nodes.items() if node.machine.cpu is not None}
    own = cpus.pop(node_id, None)
    return own is not None and any(
        all(other.was_paused(end_s, end_s + ANSWERED_WITHIN_S) for other in cpus.values())
        for start_s, end_s in own.pauses
        if end_s - start_s >= SESSION_S / 2 and cluster.world.now_s - end_s <= SESSION_S
    )


def a_busy_cluster_loses_no_acknowledged_record(
    cluster: SimulatedCluster, producers: Sequence[BurstProducer]
) -> str | None:
    written = {partition for producer in producers for partition, _, _ in producer.acknowledged}
    for broker in cluster.brokers.values():
        stored = {(partition, each.offset, each.key) for partition in written for each in broker.records(*partition)}
        for producer in producers:
            if lost := [each for each in producer.acknowledged if each not in stored]:
                return f"{broker} lacks {len(lost)} records with acks={producer.acks}, such as {lost[0]}"
    return None


def the_cluster_is_calm_soon_after_the_load(cluster: SimulatedCluster, carried_s: float) -> str | None:
    """Runs the simulation until the replicas agree, and then for STAYS_CALM_S."""
    world = cluster.world
    deadline_s = carried_s + CALM_WITHIN_S
    while world.now_s <= deadline_s and not cluster.is_quiet():
        world.run_for(0.1)
    if world.now_s > deadline_s:
        return f"at {deadline_s:.1f} s, clients still waited, or replicas differed or were not in sync"
    before = cluster.brokers[1].image
    world.run_for(STAYS_CALM_S)
    if demoted := [node_id for node_id, broker in before.brokers.items() if not broker.is_active]:
        return f"broker {demoted[0]} is not active"
    return None if cluster.brokers[1].image is before else "the metadata still changes"


INVARIANTS = (
    no_leader_changes_in_a_busy_cluster,
    a_busy_cluster_loses_no_acknowledged_record,
    the_cluster_is_calm_soon_after_the_load,
)
