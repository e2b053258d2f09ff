"""Moves of partitions between nodes, and the removal of a node. `placement.py` chooses the replicas."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace

from millstream.broker.client.client import Client, partitions_in
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.reassignments import (
    elect_leaders,
    fenced_brokers,
    reassign,
    reassignments,
    registered_brokers,
    running_moves,
    unregister_broker,
)
from millstream.broker.client.sizes import ReplicaSizes, replica_sizes
from millstream.broker.config import MIN_ISR
from millstream.broker.operations.move_throttles import MoveThrottle
from millstream.broker.operations.placement import Move, Placement, moves_to
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.broker.text.printing import count_text, size_text
from millstream.broker.text.topic_names import name_partitions
from millstream.protocol import ErrorCode, TopicPartition
from millstream.protocol.messages.cluster import MACHINE_TAG

POLL_S = 0.5
# How often to ask again whether partitions have their new replicas. A broker learns of that after the controller.
ARRIVAL_CHECKS_MAX = 20


@dataclass(frozen=True, slots=True, kw_only=True)
class MovePlan(Plan):
    """`replaced` are the partitions that are moving to other nodes now. `bytes_per_second` limits each node.

    `keep_number` refuses a move that changes a replication factor. Unless the plan `waits`, `apply` only starts the
    moves, and the caller ends `throttle` where no controller does."""

    moves: Sequence[Move]
    replaced: Sequence[TopicPartition] = ()
    bytes_per_second: int | None = None
    throttle: MoveThrottle = field(default_factory=MoveThrottle)
    keep_number: bool = False
    waits: bool = False

    def apply(self, client: Client, report: Report = SILENT) -> Result[Sequence[Move]]:
        """`report.advance` gets the copied bytes."""
        if not self.moves:
            return Result(())
        self.throttle.start(client, self.moves, self.bytes_per_second, keep_number=self.keep_number)
        if self.waits:
            wait_for_moves(client, report)
            self.throttle.end(client)
            self.elect_leaders(client)
            self._check_arrival(client)
        return Result(self.moves)

    def elect_leaders(self, client: Client) -> None:
        """For the end of the moves, which may have changed the preferred leaders."""
        elect_leaders(client, [(move.topic, move.partition) for move in self.moves], unclean=False)

    def _check_arrival(self, client: Client) -> None:
        """Raises ClientError if some moves were cancelled or replaced."""
        for _ in range(ARRIVAL_CHECKS_MAX):
            if not (elsewhere := _not_arrived(client, self.moves)):
                return
            time.sleep(POLL_S)
        raise ClientError(
            f"{len(elsewhere)} of {count_text(len(self.moves), 'partition')} did not move as planned, because someone "
            f"cancelled or changed the moves: {name_partitions(elsewhere)}"
        )


def plan_moves(
    client: Client, moves: Sequence[Move], bytes_per_second: int | None = None, left_out: Sequence[TopicPartition] = ()
) -> MovePlan:
    """`left_out` is that of a `Placement`. A replica that a running move adds does not count as present."""
    running = reassignments(client)
    planned: list[Move] = []
    replaced: list[TopicPartition] = []
    for move in moves:
        if (ongoing := running.get((move.topic, move.partition))) is None:
            planned.append(move)
            continue
        planned.append(replace(move, before=[node for node in ongoing.replicas if node not in ongoing.adding_replicas]))
        if set(move.after) != set(ongoing.replicas) - set(ongoing.removing_replicas):
            replaced.append((move.topic, move.partition))
    notes = [f"This replaces the running moves of {_names(replaced)}."] if replaced else []
    if waiting := _without_source(client, planned):
        notes.append(f"Without a leader, nothing can be copied from {_names(waiting)}. These moves wait for one.")
    if left_out:
        notes.append(
            f"The plan leaves out {_names(left_out)}, because nothing can be copied from a partition without a leader. "
            "Start the nodes that have the records, and plan again."
        )
    is_limited = bytes_per_second and any(move.added for move in planned)
    return MovePlan(
        title="New moves",
        losses=_replica_losses(client, planned),
        counts=[f"Each node copies up to {size_text(bytes_per_second or 0)} per second."] if is_limited else [],
        notes=notes,
        moves=planned,
        replaced=replaced,
        bytes_per_second=bytes_per_second,
    )


def _names(partitions: Sequence[TopicPartition]) -> str:
    return name_partitions([f"{topic}-{index}" for topic, index in partitions])


def _without_source(client: Client, moves: Sequence[Move]) -> list[TopicPartition]:
    copied = {(move.topic, move.partition) for move in moves if move.added}
    partitions = partitions_in(client.topics(None)) if copied else {}
    return sorted(key for key, partition in partitions.items() if key in copied and partition.leader_id < 0)


def _replica_losses(client: Client, moves: Sequence[Move]) -> list[str]:
    shrinking: dict[str, list[Move]] = {}
    for each in moves:
        if 0 < len(each.after) < len(each.before):
            shrinking.setdefault(each.topic, []).append(each)
    settings = describe_topics_configs(client, sorted(shrinking), keys=[MIN_ISR], refused={})
    minimums = {topic: int(found[MIN_ISR].value or 1) for topic, found in settings.items() if MIN_ISR in found}
    return [_replica_loss(topic, shrinking[topic], minimums) for topic in sorted(shrinking)]


def _replica_loss(topic: str, moves: Sequence[Move], minimums: Mapping[str, int]) -> str:
    lost, left = sum(len(each.before) - len(each.after) for each in moves), min(len(each.after) for each in moves)
    partitions = count_text(len(moves), "partition")
    loss = f"{topic} loses {count_text(lost, 'replica')} in {partitions}, and keeps {left} of each."
    if left == 1:
        loss += " If that disk fails, the messages are lost."
    if (minimum := minimums.get(topic, 1)) >= max(2, left):
        result = "is acknowledged with fewer copies" if left < minimum else "is refused while one node is away"
        loss += f" Its {MIN_ISR} is {minimum}, so a message with acks=all {result}."
    return loss


def _not_arrived(client: Client, moves: Sequence[Move]) -> list[str]:
    """The partitions that are not on their planned nodes. Those of deleted topics are left out."""
    planned = {(move.topic, move.partition): set(move.after) for move in moves}
    return [
        "{}-{}".format(*key)
        for key, partition in partitions_in(client.topics(None)).items()
        if planned.get(key) not in (None, set(partition.replica_nodes))
    ]


def wait_for_moves(client: Client, report: Report) -> None:
    """Return when no partition is moving. `report.advance` gets the copied bytes."""
    moving = running_moves(client)
    targets = [(node, *key) for key, adding in moving.items() for node in adding]
    known_missing: set[int] = set()
    reported_bytes = 0
    while moving:
        missing = {node for adding in moving.values() for node in adding} - set(client.brokers())
        for node in sorted(missing - known_missing):
            report.say(f"Node {node} is not available. Its partitions move when it is back.")
        known_missing = missing
        sizes = replica_sizes(client)
        copied_bytes = max(reported_bytes, sum(sizes.get(target, 0) for target in targets))
        report.advance(copied_bytes - reported_bytes)
        reported_bytes = copied_bytes
        time.sleep(POLL_S)
        moving = running_moves(client)


def available_nodes(client: Client, wanted: Sequence[int] | None) -> Sequence[int]:
    """The wanted nodes, or all available ones. Raises ClientError if one of them is not available."""
    available = client.brokers()
    if wanted is None:
        return available
    if missing := set(wanted) - set(available):
        nodes = ", ".join(map(str, available))
        raise ClientError(f"node {min(missing)} is not available; the available nodes are: {nodes}")
    return wanted


def new_placement(
    client: Client, *, topics: Sequence[str] | None = None, nodes: Sequence[int] | None = None
) -> Placement:
    """The placement of these topics, which may use these nodes. By default, all topics and all available nodes.

    Raises ClientError while partitions are moving, because their replicas are about to change."""
    if moving := running_moves(client):
        raise ClientError(
            f"{count_text(len(moving), 'partition')} still moving: wait with `millstream partitions progress`, "
            "or cancel the moves with `millstream partitions cancel`"
        )
    metadata = client.retry(lambda: client.metadata(None))
    found = partitions_in(each for each in metadata.topics if topics is None or each.name in topics)
    registered = registered_brokers(client)
    machines = {each.broker_id: dict(each.unknown_tagged_fields or ()).get(MACHINE_TAG) for each in registered}
    return Placement(
        {key: each.replica_nodes for key, each in found.items()},
        {broker.node_id: broker.rack for broker in metadata.brokers if nodes is None or broker.node_id in nodes},
        {node: machine.decode(errors="replace") for node, machine in machines.items() if machine},
        stopped=[broker.broker_id for broker in registered if broker.is_fenced],
        leaderless=[key for key, partition in found.items() if partition.leader_id < 0],
    )


def hidden_partitions(client: Client, plan: Placement, nodes: set[int]) -> list[TopicPartition]:
    """The partitions on these nodes that the plan lacks, because the user may not describe their topics."""
    stored = {(topic, partition) for node, topic, partition in replica_sizes(client) if node in nodes}
    unknown = stored - plan.before.keys()
    topics = client.metadata(sorted({topic for topic, _ in unknown})).topics
    denied = {topic.name for topic in topics if topic.error_code == ErrorCode.TOPIC_AUTHORIZATION_FAILED}
    return sorted(key for key in unknown if key[0] in denied)


def moves_of(client: Client, placement: Placement) -> list[Move]:
    changes = placement.changes()
    return moves_to(changes, placement.before, full_sizes(replica_sizes(client))) if changes else []


def full_sizes(sizes: ReplicaSizes) -> dict[TopicPartition, int]:
    """The size of the largest replica of each partition."""
    full: dict[TopicPartition, int] = {}
    for (_, topic, partition), size in sizes.items():
        full[topic, partition] = max(full.get((topic, partition), 0), size)
    return full


def cancel_moves(client: Client, partitions: Collection[TopicPartition]) -> None:
    """The partitions keep their former replicas."""
    if partitions:
        reassign(client, dict.fromkeys(partitions))


@dataclass(frozen=True, slots=True, kw_only=True)
class Unregistration(Plan):
    node: int

    @property
    def consent(self) -> Consent:
        return Consent.ACCEPTANCE if self.losses else Consent.NONE

    def apply(self, client: Client, report: Report = SILENT) -> Result[int]:
        unregister_broker(client, self.node)
        return Result(self.node)


def plan_unregistration(client: Client, node: int) -> Unregistration:
    """Remove a stopped node from the cluster. The loss names the partitions that have no other replica."""
    available, fenced = client.brokers(), fenced_brokers(client)
    if node in available and node not in fenced:
        raise ClientError(f"node {node} is running, and would join the cluster again: stop it first")
    registered = {*available, *fenced} - {node}
    lost: list[str] = []
    reduced: list[str] = []
    for (topic, index), each in partitions_in(client.topics(None)).items():
        if node in each.replica_nodes:
            (lost if registered.isdisjoint(each.replica_nodes) else reduced).append(f"{topic}-{index}")
    losses, notes = [], []
    if lost:
        losses.append(
            f"Node {node} has the only replica of {name_partitions(lost)}. To keep the records, start it with its data "
            "directory again, and drain it."
        )
    if reduced:
        notes.append(
            f"Afterwards, a replica is missing of {name_partitions(reduced)}. "
            f"`millstream partitions drain {node} --execute` replaces it."
        )
    return Unregistration(title=f"Remove node {node}", losses=losses, notes=notes, node=node)
