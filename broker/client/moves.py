"""Moves of partitions between nodes, and the replication throttles that limit their speed.

As in KIP-73, topic settings list the throttled replicas, and broker settings have the rates.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from millstream.broker.client.partition_plans import Assignments
from millstream.protocol import TopicPartition
from millstream.protocol.config_numbers import ResourceType

THROTTLED_REPLICAS = ("leader.replication.throttled.replicas", "follower.replication.throttled.replicas")
THROTTLED_RATES = ("leader.replication.throttled.rate", "follower.replication.throttled.rate")


@dataclass(frozen=True, slots=True)
class Move:
    """The move of one partition to other replicas.

    `bytes` is how much is copied over the network, or None if the partition's size is unknown."""

    topic: str
    partition: int
    before: Sequence[int]
    after: Sequence[int]
    bytes: int | None = None

    @property
    def added(self) -> list[int]:
        return [node for node in self.after if node not in self.before]


def moves_to(after: Assignments, before: Assignments, sizes: Mapping[TopicPartition, int]) -> list[Move]:
    """One move for each partition in `after`, from its replicas in `before` to its replicas in `after`.

    `before` may also have partitions that do not move. `sizes` has the bytes of one replica of each partition."""
    moves = []
    for key, replicas in after.items():
        move = Move(*key, before[key], replicas)
        if key in sizes:
            move = Move(*key, before[key], replicas, sizes[key] * len(move.added))
        moves.append(move)
    return moves


def throttle_settings(
    moves: Iterable[Move], nodes: Iterable[int], bytes_per_second: int
) -> dict[tuple[ResourceType, str], dict[str, str]]:
    """The topic and broker settings that limit these moves to `bytes_per_second` on each node."""
    sources: dict[str, list[str]] = {}
    targets: dict[str, list[str]] = {}
    for move in moves:
        sources.setdefault(move.topic, []).extend(f"{move.partition}:{node}" for node in move.before)
        targets.setdefault(move.topic, []).extend(f"{move.partition}:{node}" for node in move.added)
    settings = {
        (ResourceType.TOPIC, topic): dict(
            zip(THROTTLED_REPLICAS, (",".join(sources[topic]), ",".join(targets[topic])), strict=True)
        )
        for topic in sources
    }
    rates = dict.fromkeys(THROTTLED_RATES, str(bytes_per_second))
    return settings | {(ResourceType.BROKER, str(node)): rates for node in nodes}
