"""Who reads which partition of a share group. The assignor is `simple`: several members may have the same partition.

Each partition gets equally many members, and as few as possible: one, unless there are more members than partitions.
Each member gets equally many partitions, or one more, and keeps those that it has. If members have different
subscriptions, this is true for each topic.

A group with share.member.max.record.locks has slow jobs, and producers put many jobs in a row into one partition. So
each member of such a group gets all partitions of its topics, and none idles while jobs wait.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping, Sequence, Set
from functools import cache

from millstream.broker.config.group_configs import GroupConfig
from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.common.assignment import TargetAssignment, new_assignment
from millstream.broker.groups.common.group import existing_topics
from millstream.broker.groups.common.records import by_topic
from millstream.broker.groups.share.group import ShareGroup
from millstream.protocol import TopicIdPartition

logger = logging.getLogger(__name__)

# Members times partitions. A larger group divides its partitions, because each pair is stored and is part of a session.
SHARED_PAIRS_MAX = 10_000


def shares_all(group: ShareGroup, config: GroupConfig) -> bool:
    """Whether each member gets all partitions of its topics."""
    pairs = len(group.members) * len(group.states.initialized)
    return config.share_member_max_record_locks > 0 and pairs <= SHARED_PAIRS_MAX


def subscribed_partitions(group: ShareGroup, member_id: str) -> frozenset[TopicIdPartition]:
    """The partitions of a member's topics that can be assigned."""
    topics = existing_topics(group.members[member_id].subscription.topics, group.cluster_topics())
    topic_ids = {topic.topic_id for topic in topics.values()}
    return frozenset(partition for partition in group.states.initialized if partition[0] in topic_ids)


def assign_all(group: ShareGroup) -> Steps[TargetAssignment]:
    """`compute_assignment` for a group that shares all partitions."""
    targets = {}
    for member_id in group.members:
        targets[member_id] = subscribed_partitions(group, member_id)
        yield
    return (yield from new_assignment(group, targets))


def compute_assignment(group: ShareGroup) -> Steps[TargetAssignment]:
    """Compute the target assignment of the newest group epoch. `group` must not change while this generator runs."""
    topics = existing_topics(group.subscribed_topics(), group.cluster_topics())

    @cache  # Cached, because most members subscribe to the same topics.
    def topic_ids(names: frozenset[str]) -> frozenset[bytes]:
        return frozenset(topics[name].topic_id for name in names if name in topics)

    targets = yield from assign_simply(
        {member_id: topic_ids(member.subscription.topics) for member_id, member in group.members.items()},
        group.states.initialized,
        group.targets,
    )
    logger.info(
        "share group %s: %d topics are divided between %d members (epoch %d)",
        group.group_id,
        len(topics),
        len(targets),
        group.epoch,
    )
    return (yield from new_assignment(group, targets))


def assign_simply(
    subscriptions: Mapping[str, frozenset[bytes]],
    partitions: Set[TopicIdPartition],
    current: Mapping[str, Set[TopicIdPartition]],
) -> Steps[dict[str, frozenset[TopicIdPartition]]]:
    """Returns the partitions of each member.

    `subscriptions` has the topic ids of each member, and `current` its partitions until now. `partitions` are those
    that can be assigned."""
    assignment: dict[str, set[TopicIdPartition]] = {member_id: set() for member_id in subscriptions}
    subscribed = frozenset().union(*subscriptions.values())
    if len(set(subscriptions.values())) == 1:
        wanted = sorted(partition for partition in partitions if partition[0] in subscribed)
        yield from _divide(sorted(subscriptions), wanted, current, assignment)
    else:
        for topic_id, indexes in by_topic(partitions).items():
            members = sorted(member_id for member_id, topics in subscriptions.items() if topic_id in topics)
            yield from _divide(members, [(topic_id, index) for index in indexes], current, assignment)
    return {member_id: frozenset(assigned) for member_id, assigned in assignment.items()}


def _divide(
    members: Sequence[str],
    partitions: Sequence[TopicIdPartition],
    current: Mapping[str, Set[TopicIdPartition]],
    assignment: dict[str, set[TopicIdPartition]],
) -> Steps[None]:
    """Divide the partitions evenly between the members, and add them to `assignment`."""
    if not members or not partitions:
        return
    members_each = -(-len(members) // len(partitions))
    share, one_more = divmod(members_each * len(partitions), len(members))
    assigned: dict[str, set[TopicIdPartition]] = {}
    # `open_places` counts the members that each partition still needs, and `unfilled` the partitions that each member
    # still needs.
    open_places = dict.fromkeys(partitions, members_each)
    unfilled: dict[str, int] = {}
    held = {member_id: open_places.keys() & current.get(member_id, frozenset()) for member_id in members}
    # Members that already have many of these partitions come first, so that they can keep an extra one. Ties go to the
    # member with fewer partitions of other topics.
    ranked = sorted(members, key=lambda member_id: (-len(held[member_id]), len(assignment[member_id])))
    for rank, member_id in enumerate(ranked):
        quota = share + (rank < one_more)
        kept = assigned[member_id] = set(sorted(each for each in held[member_id] if open_places[each])[:quota])
        for partition in kept:
            open_places[partition] -= 1
        if len(kept) < quota:
            unfilled[member_id] = quota - len(kept)
        yield
    for partition, places in open_places.items():
        for _ in range(places):
            receiver = _place(partition, assigned, unfilled)
            unfilled[receiver] -= 1
            if not unfilled[receiver]:
                del unfilled[receiver]
        yield
    for member_id, received in assigned.items():
        assignment[member_id] |= received


def _place(
    partition: TopicIdPartition, assigned: Mapping[str, set[TopicIdPartition]], unfilled: Mapping[str, int]
) -> str:
    """Assign the partition to one more member.

    `unfilled` has the members that need more partitions. Exactly one of them ends up with one more partition, though
    not always with this one. Returns the id of that member."""
    for member_id in unfilled:
        if partition not in assigned[member_id]:
            assigned[member_id].add(partition)
            return member_id
    # Every member below its quota already has this partition. So give it to a member that lacks it, and move another
    # partition from that member to one below its quota.
    receiver = next(iter(unfilled))
    giver = next(member_id for member_id, received in assigned.items() if partition not in received)
    exchanged = min(assigned[giver] - assigned[receiver])
    assigned[giver].remove(exchanged)
    assigned[giver].add(partition)
    assigned[receiver].add(exchanged)
    return receiver
