"""Moves partitions between nodes: the plan with its sizes, the throttle, and waiting until all replicas are in sync."""

from __future__ import annotations

import time
from collections.abc import Sequence

from millstream.broker.client.client import Client
from millstream.broker.client.configs import Alterations, alter_configs, describe_configs, describe_topics_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.moves import THROTTLED_RATES, THROTTLED_REPLICAS, Move, moves_to, throttle_settings
from millstream.broker.client.partition_plans import Plan
from millstream.broker.client.reassignments import ReplicaSizes, elect_leaders, reassign, replica_sizes, running_moves
from millstream.broker.metadata import machine_in, name_partitions
from millstream.broker.tools.cli.output import counted, progress_bar, say
from millstream.protocol import ApiKey, ErrorCode, KafkaError, TopicPartition
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.cluster import DescribeClusterRequest, DescribeClusterResponse

POLL_S = 0.5
# How often to ask again whether partitions have their new replicas. A broker learns of that after the controller.
ARRIVAL_CHECKS_MAX = 20


def available_nodes(client: Client, wanted: Sequence[int] | None) -> Sequence[int]:
    """The wanted nodes, or all available ones. Raises ClientError if one of them is not available."""
    available = client.brokers()
    if wanted is None:
        return available
    if missing := set(wanted) - set(available):
        nodes = ", ".join(map(str, available))
        raise ClientError(f"node {min(missing)} is not available; the available nodes are: {nodes}")
    return wanted


def new_plan(client: Client, *, topics: Sequence[str] | None = None, nodes: Sequence[int] | None = None) -> Plan:
    """A plan for these topics that may use these nodes. The default is all topics and all available nodes.

    Raises ClientError while partitions are moving, because their replicas are about to change."""
    if moving := running_moves(client):
        raise ClientError(
            f"{counted(len(moving), 'partition')} still moving: wait with `millstream partitions progress`, or cancel "
            "the moves with `millstream partitions cancel`"
        )
    metadata = client.retry(lambda: client.metadata(None))
    replicas = {
        (topic.name or "", partition.partition_index): partition.replica_nodes
        for topic in metadata.topics
        if topics is None or topic.name in topics
        for partition in topic.partitions
    }
    return Plan(
        replicas,
        {broker.node_id: broker.rack for broker in metadata.brokers if nodes is None or broker.node_id in nodes},
        _machines(client),
    )


def _machines(client: Client) -> dict[int, str]:
    """The machine name by node id, for nodes that share a machine. Only Millstream brokers report these names."""
    if ApiKey.DESCRIBE_CLUSTER not in client.any().api_versions:
        return {}
    brokers = client.send_to_any(DescribeClusterRequest(), DescribeClusterResponse).brokers
    return {each.broker_id: machine for each in brokers if (machine := machine_in(each.unknown_tagged_fields))}


def hidden_partitions(client: Client, plan: Plan, nodes: set[int]) -> list[TopicPartition]:
    """The partitions on these nodes that the plan lacks, because the user may not describe their topics."""
    stored = {(topic, partition) for node, topic, partition in replica_sizes(client) if node in nodes}
    unknown = stored - plan.before.keys()
    topics = client.metadata(sorted({topic for topic, _ in unknown})).topics
    denied = {topic.name for topic in topics if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED}
    return sorted(key for key in unknown if key[0] in denied)


def moves_of(client: Client, plan: Plan) -> list[Move]:
    changes = plan.changes()
    sizes = full_sizes(replica_sizes(client)) if changes else {}
    return moves_to(changes, plan.before, {key: sizes.get(key, 0) for key in changes})


def make_moves(client: Client, moves: Sequence[Move], *, throttle: int | None) -> None:
    """Start the moves, and wait until they are complete. Raises ClientError if some were cancelled or replaced."""
    start_moves(client, moves, throttle=throttle)
    wait_for_moves(client)
    # A move may have changed the preferred leader, so run a preferred leader election.
    elect_leaders(client, [(move.topic, move.partition) for move in moves], unclean=False)
    for _ in range(ARRIVAL_CHECKS_MAX):
        if not (elsewhere := _not_arrived(client, moves)):
            return
        time.sleep(POLL_S)
    raise ClientError(
        f"{len(elsewhere)} of {counted(len(moves), 'partition')} did not move as planned, because someone cancelled or "
        f"changed the moves: {name_partitions(elsewhere)}"
    )


def _not_arrived(client: Client, moves: Sequence[Move]) -> list[str]:
    """The partitions that are not on their planned nodes. Those of deleted topics are left out."""
    planned = {(move.topic, move.partition): set(move.after) for move in moves}
    return [
        f"{topic.name}-{partition.partition_index}"
        for topic in client.topics(None)
        for partition in topic.partitions
        if planned.get((topic.name or "", partition.partition_index)) not in (None, set(partition.replica_nodes))
    ]


def start_moves(client: Client, moves: Sequence[Move], *, throttle: int | None) -> None:
    """Start the moves without waiting for them. `throttle` is the limit for each node, in bytes per second."""
    if throttle is not None:
        for (kind, name), settings in throttle_settings(moves, client.brokers(), throttle).items():
            alter_configs(client, kind, name, Alterations(set=settings), validate_only=False)
    try:
        reassign(client, {(move.topic, move.partition): move.after for move in moves})
    except KafkaError:
        if throttle is not None and not running_moves(client):
            clear_throttle(client)
        raise


def wait_for_moves(client: Client) -> None:
    """Show the progress until no partition is moving, then remove the throttle."""
    moving = running_moves(client)
    targets = [(node, *key) for key, adding in moving.items() for node in adding]
    sizes = replica_sizes(client) if moving else {}
    full = full_sizes(sizes)
    total = sum(full.get((topic, partition), 0) for _, topic, partition in targets)
    known_missing: set[int] = set()
    try:
        with progress_bar("Copying", total=total) as advance:
            copied = 0
            while moving:
                missing = {node for adding in moving.values() for node in adding} - set(client.brokers())
                for node in sorted(missing - known_missing):
                    say(f"Node {node} is not available. Its partitions move when it is back.")
                known_missing = missing
                now = sum(sizes.get(target, 0) for target in targets)
                advance(max(0, now - copied))
                copied = max(copied, now)
                time.sleep(POLL_S)
                moving, sizes = running_moves(client), replica_sizes(client)
    except KeyboardInterrupt:
        say("The partitions keep moving. `millstream partitions progress` waits for them, and `cancel` stops them.")
        raise
    clear_throttle(client)


def cancel_moves(client: Client, partitions: Sequence[TopicPartition] | None) -> list[TopicPartition]:
    """Cancel the moves of these partitions, or of all if None. The partitions keep their former replicas.

    Returns the partitions whose moves were cancelled."""
    moving = running_moves(client)
    cancelled = [key for key in moving if partitions is None or key in partitions]
    if cancelled:
        reassign(client, dict.fromkeys(cancelled))
    if len(cancelled) == len(moving):
        clear_throttle(client)
    return cancelled


def full_sizes(sizes: ReplicaSizes) -> dict[TopicPartition, int]:
    """The size of the largest replica of each partition."""
    full: dict[TopicPartition, int] = {}
    for (_, topic, partition), size in sizes.items():
        full[topic, partition] = max(full.get((topic, partition), 0), size)
    return full


def clear_throttle(client: Client) -> None:
    """Remove the limits of all moves, also those that Kafka's tool has set."""
    topics = [topic.name or "" for topic in client.topics(None)]
    for topic, configs in describe_topics_configs(client, topics, keys=list(THROTTLED_REPLICAS)).items():
        if throttled := [name for name, config in configs.items() if config.value]:
            alter_configs(client, ResourceType.TOPIC, topic, Alterations(delete=throttled), validate_only=False)
    for node in client.brokers():
        found = describe_configs(client, ResourceType.BROKER, str(node), keys=list(THROTTLED_RATES))
        rates = [config.name for config in found if config.config_source == ConfigSource.DYNAMIC_BROKER]
        if rates:
            alter_configs(client, ResourceType.BROKER, str(node), Alterations(delete=rates), validate_only=False)
