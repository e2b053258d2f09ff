"""Selects the replica that a consumer should read from: an in-sync replica in the consumer's rack (KIP-392).

As in Kafka, replicas are selected by rack only if `replica.selector.class` is RACK_AWARE_SELECTOR. Otherwise all
consumers read from the leader.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from millstream.broker.config import BrokerConfig
from millstream.broker.fetching.collector import ChooseReplica
from millstream.broker.metadata import BrokerRegistration
from millstream.broker.partition import Partition

RACK_AWARE_SELECTOR = "org.apache.kafka.common.replica.RackAwareReplicaSelector"


def replica_selector(
    config: BrokerConfig, rack: str, brokers: Mapping[int, BrokerRegistration]
) -> ChooseReplica | None:
    """Returns the function that chooses a replica for a consumer in `rack`. None if it should read from the leader."""
    if not rack or config.replica_selector_class != RACK_AWARE_SELECTOR or config.broker_rack == rack:
        return None
    return _InRack(
        frozenset(node_id for node_id, broker in brokers.items() if broker.is_active and broker.rack == rack)
    )


@dataclass(frozen=True, slots=True)
class _InRack:
    """Compared by value, so that a session reads its quiet partitions again only if the rack has other brokers."""

    node_ids: frozenset[int]

    def __call__(self, partition: Partition, fetch_offset: int) -> int | None:
        role = partition.leading
        if role is None or self.node_ids.isdisjoint(role.followers):
            return None
        closest = [
            (follower.end_offset, node_id)
            for node_id, follower in role.followers.items()
            if node_id in role.isr
            and node_id in self.node_ids
            and follower.log_start_offset <= fetch_offset <= follower.end_offset
        ]
        return max(closest, default=(-1, -1))[1]
