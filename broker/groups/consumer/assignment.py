"""Who gets which partition of a consumer group. There are two assignors:

- `uniform`: every member gets equally many partitions, and keeps those that it has.
- `range`: for each topic, every member gets a contiguous range. Topics with equally many partitions are divided in the
  same way, so that records with the same key are read together.

An assignor is a pure generator function, which yields so that other requests can be served. Its result does not depend
on the order in which members and topics are passed to it, so it is the same on every node.
"""

from __future__ import annotations

import logging
from bisect import insort
from collections import Counter
from collections.abc import Callable, Mapping, Sequence, Set
from dataclasses import dataclass
from functools import cache
from heapq import heappop, heappush, heapreplace
from typing import TypeAlias

from millstream.broker.config import BrokerConfig
from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.common.assignment import (
    TargetAssignment,
    Unassigned,
    assign_target,
    new_assignment,
)
from millstream.broker.groups.common.group import Draft, existing_topics
from millstream.broker.groups.consumer.group import ConsumerGroup
from millstream.broker.metadata import TopicImage
from millstream.protocol import TopicIdPartition

logger = logging.getLogger(__name__)

# Partitions by member id.
Assignment: TypeAlias = dict[str, frozenset[TopicIdPartition]]

# The most passes over all topics in which the `uniform` assignor moves partitions between members with different
# subscriptions.
BALANCE_ROUNDS_MAX = 16


@dataclass(frozen=True, slots=True)
class Subscriber:
    """A member, and the ids of the existing topics that it subscribes to."""

    member_id: str
    instance_id: str | None
    topics: frozenset[bytes]


# An assignor gets the members, the number of partitions of each subscribed topic, and the assignment until now.
Assignor: TypeAlias = Callable[
    [Sequence[Subscriber], Mapping[bytes, int], Mapping[str, Set[TopicIdPartition]]],
    Steps[Assignment],
]


# --- uniform -----------------------------------------------------------------------------------------------------


def assign_uniformly(
    members: Sequence[Subscriber], partition_counts: Mapping[bytes, int], current: Mapping[str, Set[TopicIdPartition]]
) -> Steps[Assignment]:
    ordered = sorted(members, key=lambda member: member.member_id)
    if len({member.topics for member in members}) <= 1:
        return (yield from _assign_equal_subscriptions(ordered, partition_counts, current))
    return (yield from _Balance(ordered, partition_counts).assign(current))


def _assign_equal_subscriptions(
    members: Sequence[Subscriber], partition_counts: Mapping[bytes, int], current: Mapping[str, Set[TopicIdPartition]]
) -> Steps[Assignment]:
    """The `uniform` assignor for members that all subscribe to the same topics.

    Each member gets the same number of partitions, or one more. It first keeps what it has."""
    everything = [(topic, index) for topic in sorted(partition_counts) for index in range(partition_counts[topic])]
    yield
    existing = set(everything)
    held = {member.member_id: existing.intersection(current.get(member.member_id, ())) for member in members}
    yield
    free_now = existing.difference(*held.values())
    free = [partition for partition in everything if partition in free_now]
    yield
    share, one_more = divmod(len(everything), len(members))
    assignment: dict[str, list[TopicIdPartition]] = {}
    missing: list[tuple[str, int]] = []
    for index, member in enumerate(members):
        quota = share + (one_more > 0)
        old = sorted(held[member.member_id])
        free += old[quota:]
        kept = assignment[member.member_id] = old[:quota]
        if len(kept) < quota and quota > share and len(members) - index > one_more:
            # The partitions do not divide evenly, so `one_more` members still get an extra one. Leave it to a later
            # member, which may already own that many partitions and then need not give one up.
            quota = share
        one_more -= quota > share
        if len(kept) < quota:
            missing.append((member.member_id, quota - len(kept)))
        yield
    start = 0
    for member_id, count in missing:
        assignment[member_id] += free[start : start + count]
        start += count
    return {member_id: frozenset(partitions) for member_id, partitions in assignment.items()}


class _Balance:
    """Divides partitions between members with different subscriptions, topic by topic."""

    def __init__(self, members: Sequence[Subscriber], partition_counts: Mapping[bytes, int]) -> None:
        self._members = members
        self._counts = partition_counts
        # Positions in `members` of the subscribers of each topic.
        self._subscribers: dict[bytes, list[int]] = {topic: [] for topic in partition_counts}
        # For each topic: the partitions of each subscriber, ascending.
        self._held: dict[bytes, dict[int, list[int]]] = {topic: {} for topic in partition_counts}
        self._load = [0] * len(members)

    def assign(self, current: Mapping[str, Set[TopicIdPartition]]) -> Steps[Assignment]:
        for position, member in enumerate(self._members):
            self._add(position, member, current.get(member.member_id, frozenset()))
            yield
        # Assign the topics with the most partitions per subscriber first. The smaller topics then even out the members'
        # loads.
        topics = sorted(
            (topic for topic, subscribers in self._subscribers.items() if subscribers),
            key=lambda topic: (
                -self._counts[topic] / len(self._subscribers[topic]),
                len(self._subscribers[topic]),
                topic,
            ),
        )
        for topic in topics:
            self._assign_free(topic)
            yield
        for _ in range(BALANCE_ROUNDS_MAX):
            has_moved = False
            for topic in topics:
                has_moved |= self._move_partitions(topic)
                yield
            if not has_moved:
                break
        found: dict[str, list[TopicIdPartition]] = {member.member_id: [] for member in self._members}
        for topic, held in self._held.items():
            for position, indexes in held.items():
                found[self._members[position].member_id] += [(topic, index) for index in indexes]
            yield
        return {member_id: frozenset(partitions) for member_id, partitions in found.items()}

    def _add(self, position: int, member: Subscriber, current: Set[TopicIdPartition]) -> None:
        for topic in member.topics:
            self._subscribers[topic].append(position)
            self._held[topic][position] = []
        for topic, index in sorted(current):
            if topic in member.topics and index < self._counts[topic]:
                self._held[topic][position].append(index)
                self._load[position] += 1

    def _by_load(self, topic: bytes) -> list[int]:
        """The subscribers of the topic, those with the fewest partitions first. Callers break ties by this order."""
        return sorted(self._subscribers[topic], key=lambda position: self._load[position])

    def _assign_free(self, topic: bytes) -> None:
        """Give each free partition of the topic to the subscriber with the fewest partitions."""
        held = self._held[topic]
        taken = {index for indexes in held.values() for index in indexes}
        subscribers = self._by_load(topic)
        # A heap of (load, rank). The list is sorted, so it needs no `heapify`.
        receivers = [(self._load[position], rank) for rank, position in enumerate(subscribers)]
        for index in range(self._counts[topic]):
            if index not in taken:
                load, rank = receivers[0]
                insort(held[subscribers[rank]], index)
                self._load[subscribers[rank]] = load + 1
                heapreplace(receivers, (load + 1, rank))

    def _move_partitions(self, topic: bytes) -> bool:
        """Move partitions of the topic from the subscribers with the most partitions to those with the fewest.

        Returns whether any partition was moved."""
        held = self._held[topic]
        subscribers = self._by_load(topic)
        receivers = [(self._load[position], rank) for rank, position in enumerate(subscribers)]
        givers = [(-load, -rank) for load, rank in reversed(receivers) if held[subscribers[rank]]]
        moved = False
        while givers:
            (giver_load, giver_rank), (receiver_load, receiver_rank) = givers[0], receivers[0]
            giver, receiver = subscribers[-giver_rank], subscribers[receiver_rank]
            if self._load[giver] != -giver_load or not held[giver]:
                heappop(givers)  # an outdated entry, or a member that has no partition of this topic left
            elif self._load[receiver] != receiver_load:
                heappop(receivers)
            elif self._load[giver] - self._load[receiver] <= 1:
                break
            else:
                insort(held[receiver], held[giver].pop())
                moved = True
                for position, rank, change in ((giver, -giver_rank, -1), (receiver, receiver_rank, 1)):
                    self._load[position] += change
                    heappush(givers, (-self._load[position], -rank))
                    heappush(receivers, (self._load[position], rank))
        return moved


# --- range -------------------------------------------------------------------------------------------------------


def assign_ranges(
    members: Sequence[Subscriber], partition_counts: Mapping[bytes, int], current: Mapping[str, Set[TopicIdPartition]]
) -> Steps[Assignment]:
    """The `range` assignor: each member gets a contiguous range of the partitions of each topic.

    Static members come first, in the order of their instance ids. So they get the same ranges after a restart."""
    ordered = sorted(
        members, key=lambda member: (member.instance_id is None, member.instance_id or "", member.member_id)
    )
    subscribers: dict[bytes, list[str]] = {topic: [] for topic in partition_counts}
    for member in ordered:
        for topic in member.topics:
            subscribers[topic].append(member.member_id)
        yield
    found: dict[str, list[TopicIdPartition]] = {member.member_id: [] for member in members}
    for topic, member_ids in subscribers.items():
        start = 0
        for position, member_id in enumerate(member_ids):
            share, one_more = divmod(partition_counts[topic], len(member_ids))
            end = start + share + (position < one_more)
            found[member_id] += [(topic, index) for index in range(start, end)]
            start = end
        yield
    return {member_id: frozenset(partitions) for member_id, partitions in found.items()}


# The server-side assignors by name. The first one is the default.
ASSIGNORS: Mapping[str, Assignor] = {"uniform": assign_uniformly, "range": assign_ranges}


# --- the assignment of a group -------------------------------------------------------------------------------------


def assign(
    draft: Draft[ConsumerGroup],
    member_id: str,
    computed: TargetAssignment | None,
    broker_config: BrokerConfig,
    group_config: GroupConfig,
    now_ms: int,
) -> Unassigned | None:
    """Call `assign_target` with the assignor and the assignment interval of a consumer group."""
    return assign_target(
        draft,
        member_id,
        computed,
        interval_ms=group_config.consumer_assignment_interval_ms,
        now_ms=now_ms,
        compute=lambda group: _compute(group, broker_config),
    )


def _compute(group: ConsumerGroup, broker_config: BrokerConfig) -> Steps[TargetAssignment]:
    """Compute the target assignment of the newest group epoch. `group` must not change while this generator runs."""
    topics = existing_topics(group.subscribed_topics(), group.cluster_topics())
    name = preferred_assignor(group, broker_config)
    targets = yield from ASSIGNORS[name](
        _subscribers(group, topics),
        {topic.topic_id: len(topic.partitions) for topic in topics.values()},
        group.targets,
    )
    logger.info(
        "group %s: the assignor %s divides %d topics between %d members (epoch %d)",
        group.group_id,
        name,
        len(topics),
        len(targets),
        group.epoch,
    )
    return (yield from new_assignment(group, targets))


def _subscribers(group: ConsumerGroup, topics: Mapping[str, TopicImage]) -> list[Subscriber]:
    @cache  # Cached, because most members subscribe to the same topics.
    def topic_ids(names: frozenset[str]) -> frozenset[bytes]:
        return frozenset(topics[name].topic_id for name in names if name in topics)

    return [
        Subscriber(member.member_id, member.subscription.instance_id, topic_ids(group.topics_of(member.subscription)))
        for member in group.members.values()
    ]


def preferred_assignor(group: ConsumerGroup, broker_config: BrokerConfig) -> str:
    """The assignor that most members ask for, or else the first one of the broker."""
    asked = Counter(member.subscription.assignor for member in group.members.values() if member.subscription.assignor)
    return asked.most_common(1)[0][0] if asked else broker_config.group_consumer_assignors[0]
