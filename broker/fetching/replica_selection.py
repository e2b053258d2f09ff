"""Selects the replica that a consumer should read from: an in-sync replica in the consumer's rack (KIP-392).

As in Kafka, replicas are selected by rack only if `replica.selector.class` is RACK_AWARE_SELECTOR. Otherwise all
consumers read from the leader. A follower that cannot serve its consumers refers them back to the leader.

A consumer returns to the leader at once if its metadata lacks the chosen replica, or lists it as offline. Some clients
do not refresh their metadata then. So the leader serves such a consumer itself, and repeats its choice only every
`REFERRAL_INTERVAL_MS`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from millstream.broker.config import BrokerConfig
from millstream.broker.event_loop.slices import Steps
from millstream.broker.fetching.collector import ChooseReplica
from millstream.broker.fetching.session import FetchTarget, Found, is_urgent
from millstream.broker.metadata import NO_LEADER, BrokerRegistration, MetadataImage, PartitionImage
from millstream.broker.network.request import Session
from millstream.broker.partition import Partition
from millstream.protocol.errors import ErrorCode

RACK_AWARE_SELECTOR = "org.apache.kafka.common.replica.RackAwareReplicaSelector"
# In each such interval, the leader refers a connection at most once for each partition.
REFERRAL_INTERVAL_MS = 1000
# The errors of a replica that is out of sync, behind, damaged, offline or removed.
_UNREADABLE = (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.KAFKA_STORAGE_ERROR)


def replica_selector(
    config: BrokerConfig, rack: str, brokers: Mapping[int, BrokerRegistration], client: Session, now_ms: int
) -> ChooseReplica | None:
    """Returns the function that chooses a replica for a consumer in `rack`. None if it should read from the leader."""
    if not rack or config.replica_selector_class != RACK_AWARE_SELECTOR or config.broker_rack == rack:
        return None
    node_ids = frozenset(node_id for node_id, broker in brokers.items() if broker.is_active and broker.rack == rack)
    return _InRack(node_ids, _recent_referrals(client, now_ms)[1])


def note_referrals(client: Session, found: Found, now_ms: int) -> None:
    """Remember the partitions for which a response refers the client to a follower."""
    partitions = [target.partition for target, data in found.items() if data.preferred_read_replica >= 0]
    if keys := [partition.key for partition in partitions if partition is not None]:
        since_ms, referred = _recent_referrals(client, now_ms)
        client.referrals = since_ms, referred.union(keys)


def _recent_referrals(client: Session, now_ms: int) -> tuple[int, frozenset[tuple[bytes, int]]]:
    if client.referrals is None or now_ms - client.referrals[0] >= REFERRAL_INTERVAL_MS:
        return now_ms, frozenset()
    return client.referrals


@dataclass(frozen=True, slots=True)
class _InRack:
    """Compared by value, so that a session reads its quiet partitions again only if the rack has other brokers."""

    node_ids: frozenset[int]
    referred: frozenset[tuple[bytes, int]] = field(compare=False)

    def __call__(self, partition: Partition, fetch_offset: int) -> int | None:
        role = partition.leading
        if role is None or self.node_ids.isdisjoint(role.followers):
            return None
        if partition.key in self.referred:
            return -1
        closest = [
            (follower.end_offset, node_id)
            for node_id, follower in role.followers.items()
            if node_id in role.isr
            and node_id in self.node_ids
            and follower.log_start_offset <= fetch_offset <= follower.end_offset
        ]
        return max(closest, default=(-1, -1))[1]


class Referrals:
    """Sends a consumer with a rack back to the leader, for the partitions that this node cannot serve.

    After an error, many clients refresh their metadata, find the same leader, and stay with their follower. So the
    response has no error, and has the leader as its preferred replica. Clients follow a referral without a pause and
    without new metadata. Three rules therefore prevent loops:

    - A client with another leader epoch gets the error, because it may not know the leader.
    - A client without a leader epoch gets the error if it repeats the fetch that was referred.
    - While this node is in the ISR, the leader may send the client back. The fetch then waits like an empty one.

    A client that came to this node as the leader gets the error first, and so looks for the new leader. A referral
    would tie it to one node for minutes, even while that node restarts."""

    def __init__(self, found: Found, image: MetadataImage, node_id: int) -> None:
        self._found = found
        self._image = image
        self._node_id = node_id
        self._leaders: dict[FetchTarget, int] = {}
        self._is_former_leader = False
        self.is_response_due = False

    def find(self) -> Steps[None]:
        for target, data in self._found.items():
            assigned = self._assignment(target) if data.error_code in _UNREADABLE else None
            if assigned is not None and self._may_refer(target, assigned):
                self._leaders[target] = assigned.leader
                self.is_response_due |= self._node_id not in assigned.isr
            elif data.records or is_urgent(data):
                target.referred_offset = None
                if data.error_code and target.came_to_leader:
                    target.came_to_leader, self._is_former_leader = False, True
                self.is_response_due = True
            yield

    def replace_errors(self) -> None:
        for target, leader in self._leaders.items():
            data = self._found[target]
            data.error_code, data.preferred_read_replica = ErrorCode.NONE, leader
            # A client may discard the whole response because of the former leader's error.
            target.referred_offset = None if self._is_former_leader else target.request.fetch_offset

    def _assignment(self, target: FetchTarget) -> PartitionImage | None:
        key, index = target.key
        topic = self._image.topics_by_name.get(key) if isinstance(key, str) else self._image.topics_by_id.get(key)
        return topic.partitions[index] if topic is not None and 0 <= index < len(topic.partitions) else None

    def _may_refer(self, target: FetchTarget, assigned: PartitionImage) -> bool:
        if assigned.leader in (NO_LEADER, self._node_id):
            return False
        if target.request.current_leader_epoch < 0:
            return not target.came_to_leader and target.request.fetch_offset != target.referred_offset
        return target.request.current_leader_epoch == assigned.leader_epoch
