"""Converts a classic group to a consumer group, and back, while its members continue to read.

A consumer group can have members of both protocols. Members keep their ids, subscriptions and partitions. Committed
offsets are records of their own, so they stay as they are.

    classic to consumer    when the first member of the consumer protocol joins
    consumer to classic    when the last member of the consumer protocol has left
"""

from __future__ import annotations

import logging
from collections.abc import Iterable, Iterator, Mapping, Sequence

from millstream.broker.config import BrokerConfig
from millstream.broker.groups.classic import rebalance, timers
from millstream.broker.groups.classic.group import ClassicGroup
from millstream.broker.groups.classic.member import CONSUMER_PROTOCOL_TYPE
from millstream.broker.groups.classic.member import Member as ClassicMember
from millstream.broker.groups.common.group import FIRST_EPOCH, Topics
from millstream.broker.groups.common.reconciliation import ReconcilingGroupState
from millstream.broker.groups.common.records import Part, PartRecord, by_topic
from millstream.broker.groups.consumer.group import ConsumerGroup
from millstream.broker.groups.consumer.member import ClassicSettings, Member, Subscription
from millstream.broker.groups.group import Group
from millstream.broker.groups.records import GroupDecision, GroupLogRecord
from millstream.broker.metadata import TopicImage
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode, KafkaError, ProtocolError
from millstream.protocol.messages.consumer_protocol import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    TopicPartition,
    decode_embedded,
    encode_embedded,
)
from millstream.protocol.messages.group_records import ConsumerGroupMetadataValue
from millstream.protocol.versioned import read_prefix

logger = logging.getLogger(__name__)

# The standard assignors of Kafka's clients. They add no data of their own to assignments, so nothing is lost when a
# group that uses one of them is converted.
ASSIGNORS_OF_CLIENTS = frozenset({"range", "roundrobin", "sticky", "cooperative-sticky"})
# The metadata hash and the assignment time of a converted group. They mark its assignment as out of date, so the next
# heartbeat computes a new one.
_OUTDATED_HASH = 0
_LONG_AGO_MS = 0

# --- classic to consumer -------------------------------------------------------------------------------------------


def upgrade(
    group: ClassicGroup, broker_config: BrokerConfig, topics: Topics
) -> tuple[ConsumerGroup, Sequence[PartRecord]]:
    """Convert a classic group. Returns the new consumer group, and the records that store it.

    The last generation becomes the epoch of each member, and the members keep their partitions.

    Members that wait for their first generation are left out. They join again.

    Raises KafkaError GROUP_ID_NOT_FOUND if the group cannot be converted."""
    check_upgrade(group, broker_config)
    epoch = max(group.generation_id, FIRST_EPOCH)
    former = [
        _FormerMember(group.group_id, group.protocol_name, member, topics())
        for member in group.members.values()
        if not member.is_new
    ]
    taken: set[TopicIdPartition] = set()
    held: dict[str, set[TopicIdPartition]] = {}
    for member in former:
        held[member.member_id] = member.assigned - taken
        taken |= member.assigned
    for member in former:
        # With the cooperative protocol, a member goes on reading its `owned` partitions until it gets a new assignment.
        # So it holds those too, unless another member already holds them.
        held[member.member_id] |= member.owned - taken
        taken |= member.owned
    members = [member.converted(held[member.member_id], epoch) for member in former]
    upgraded = ConsumerGroup(group.group_id, topics)
    records = [
        *(upgraded.member_record(member) for member in members),
        upgraded.record(Part.GROUP, ConsumerGroupMetadataValue(epoch=epoch, metadata_hash=_OUTDATED_HASH)),
        *(upgraded.target_record(member.member_id, member.assigned) for member in members),
        upgraded.target_epoch_record(epoch, _LONG_AGO_MS),
        *(upgraded.assignment_record(member) for member in members),
    ]
    for record in records:
        upgraded.replay(record)
    return upgraded, records


def check_upgrade(group: ClassicGroup, broker_config: BrokerConfig) -> None:
    """Raises KafkaError GROUP_ID_NOT_FOUND if the group must stay a classic group."""
    if broker_config.group_consumer_migration_policy.lower() not in ("bidirectional", "upgrade"):
        raise _not_converted(group.group_id, "group.consumer.migration.policy does not allow it")
    if not group.is_consumer_group:
        raise _not_converted(group.group_id, f"its members have the protocol type {group.protocol_type}")
    if len(group.members) > broker_config.group_consumer_max_size:
        raise _not_converted(group.group_id, f"it has {len(group.members)} members (group.consumer.max.size)")


def _not_converted(group_id: str, reason: str) -> KafkaError:
    message = f"{group_id} is a classic group, and cannot become a consumer group: {reason}"
    return KafkaError(ErrorCode.GROUP_ID_NOT_FOUND, message)


class _FormerMember:
    """A member of a classic group, with the metadata that it sent and the assignment that it got.

    Raises KafkaError GROUP_ID_NOT_FOUND if the coordinator cannot read them."""

    def __init__(
        self, group_id: str, protocol_name: str | None, member: ClassicMember, topics: Mapping[str, TopicImage]
    ) -> None:
        self._member = member
        self.member_id = member.member_id
        try:
            self._subscription = decode_embedded(ConsumerProtocolSubscription, member.protocols[0][1])
            assignment = ConsumerProtocolAssignment()
            if member.assignment:
                assignment = decode_embedded(ConsumerProtocolAssignment, member.assignment)
        except ProtocolError as error:
            raise _not_converted(group_id, f"member {member.member_id} has its own format ({error})") from None
        # Refuse to convert if an assignment has user data, because that data would be lost. With a standard assignor,
        # the loss is harmless: librdkafka only copies the subscription's user data into the assignment.
        if assignment.user_data and protocol_name not in ASSIGNORS_OF_CLIENTS:
            raise _not_converted(group_id, "its assignor adds data of its own to the assignments")
        self.assigned = set(partitions_of(assignment.assigned_partitions, topics))
        self.owned = set(partitions_of(self._subscription.owned_partitions, topics))

    def converted(self, held: Iterable[TopicIdPartition], epoch: int) -> Member:
        member, subscription = self._member, self._subscription
        return Member(
            member_id=member.member_id,
            subscription=Subscription(
                instance_id=member.group_instance_id,
                rack_id=subscription.rack_id or None,
                client_id=member.client_id,
                client_host=member.client_host,
                topics=frozenset(subscription.topics),
                rebalance_timeout_ms=member.rebalance_timeout_ms,
                classic=ClassicSettings(member.session_timeout_ms, tuple(member.protocols)),
            ),
            epoch=epoch,
            previous_epoch=epoch,
            assigned=dict.fromkeys(sorted(held), epoch),
        )


def partitions_of(held: Iterable[TopicPartition], topics: Mapping[str, TopicImage]) -> Iterator[TopicIdPartition]:
    """Convert partitions from topic names, as in the classic protocol, to topic ids. Deleted topics are left out."""
    for topic in held:
        known = topics.get(topic.topic)
        if known is not None:
            yield from ((known.topic_id, index) for index in topic.partitions)


# --- consumer to classic -------------------------------------------------------------------------------------------


def downgrade_if_possible(
    groups: Mapping[str, Group], group_id: str, broker_config: BrokerConfig, decision: GroupDecision
) -> None:
    """Convert a consumer group back if only members of the classic protocol are left after this decision."""

    def downgrade(later: GroupDecision) -> None:
        group = groups.get(group_id)
        if not isinstance(group, ConsumerGroup) or not _can_downgrade(group, broker_config):
            return
        logger.info("group %s becomes a classic group, members: %d", group_id, len(group.members))
        later.records += _downgraded(group, later.now_ms)
        later.then = start_timers

    def start_timers(later: GroupDecision) -> None:
        classic = groups[group_id]
        assert isinstance(classic, ClassicGroup), "its first record was just written"
        timers.start_timers(classic, later)

    if decision.records and isinstance(groups.get(group_id), ConsumerGroup):
        decision.then = downgrade


def _can_downgrade(group: ConsumerGroup, broker_config: BrokerConfig) -> bool:
    return (
        broker_config.group_consumer_migration_policy.lower() in ("bidirectional", "downgrade")
        and 0 < len(group.members) <= broker_config.group_max_size
        and all(member.is_classic for member in group.members.values())
    )


def _downgraded(group: ConsumerGroup, now_ms: int) -> list[GroupLogRecord]:
    """The records that turn a consumer group into a classic group: its tombstones, and a classic group record.

    If the members have not reached their target assignment yet, the classic group record names no leader.
    `timers.start_timers` takes that as the signal to start a rebalance.
    """
    classic, names = ClassicGroup(group.group_id), group.topic_names()
    assignments = {}
    for member in group.members.values():
        former = _classic_member(member)
        classic.add(former, CONSUMER_PROTOCOL_TYPE)
        held = (*member.assigned, *member.revoking)
        assignments[member.member_id] = encode_assignment(held, names, former.protocols)
    classic.generation_id = group.assignment_epoch
    classic.protocol_name = classic.select_protocol()
    if group.state is not ReconcilingGroupState.STABLE:
        classic.leader_id = None
    return [*group.tombstones(), rebalance.generation(classic, assignments, now_ms)]


def _classic_member(member: Member) -> ClassicMember:
    subscription, classic = member.subscription, member.subscription.classic
    assert classic is not None, f"{member.member_id} uses the consumer protocol"
    return ClassicMember(
        member_id=member.member_id,
        group_instance_id=subscription.instance_id,
        client_id=subscription.client_id,
        client_host=subscription.client_host,
        rebalance_timeout_ms=subscription.rebalance_timeout_ms,
        session_timeout_ms=classic.session_timeout_ms,
        protocols=list(classic.protocols),
    )


def encode_assignment(
    partitions: Iterable[TopicIdPartition], names: Mapping[bytes, str], protocols: Sequence[tuple[str, bytes]]
) -> bytes:
    """Encode partitions as an assignment of the classic protocol. `names` maps topic ids to topic names.

    The format has the same version as the member's subscription in `protocols`, so that the client can decode it."""
    assigned = [
        TopicPartition(topic=names[topic_id], partitions=indexes)
        for topic_id, indexes in by_topic(partitions).items()
        if topic_id in names
    ]
    newest = ConsumerProtocolAssignment.__schema__.versions[1]
    version = min(read_prefix(protocols[0][1]), newest)
    return encode_embedded(ConsumerProtocolAssignment(assigned_partitions=assigned), version)
