"""Checks of broker epochs during a run.

A wrong epoch seldom loses a record by itself. It lets the controller unfence a broker that has old metadata, and hides
a data directory that is an old copy.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from millstream.broker.metadata import BrokerRegistration, BrokerRegistrationRecord, decode_records
from millstream.raft import EntryKind
from simulation.invariants.watchers import InvariantViolation

if TYPE_CHECKING:
    from simulation.machines.broker import SimulatedBroker
    from simulation.machines.cluster import SimulatedCluster


def a_broker_epoch_is_the_offset_of_its_registration(node: SimulatedBroker, broker: BrokerRegistration) -> str | None:
    entries = node.quorum._node._state.log.entries(broker.broker_epoch, broker.broker_epoch + 1, 1)
    if entries is None:
        return None  # a snapshot has replaced the entry
    records = decode_records(entries[0].data) if entries[0].kind is EntryKind.NORMAL else []
    if any(isinstance(each, BrokerRegistrationRecord) and each.node_id == broker.node_id for each in records):
        return None
    return f"broker {broker.node_id} has epoch {broker.broker_epoch}, where {node} has {records or entries[0]}"


def an_unfenced_broker_has_applied_its_registration(node: SimulatedBroker, broker: BrokerRegistration) -> str | None:
    """`node` is the broker itself."""
    offset = node.image.metadata_offset
    if broker.fenced or node.incarnation_id != broker.incarnation_id or offset >= broker.broker_epoch:
        return None
    return f"{node} is unfenced with epoch {broker.broker_epoch}, and has applied the metadata up to {offset}"


class BrokerEpochs:
    def __init__(self, cluster: SimulatedCluster) -> None:
        self._cluster = cluster
        self._checked: dict[int, object] = {}

    def observe(self, node: SimulatedBroker) -> None:
        """Check the registrations in the metadata of `node`, if they have changed."""
        brokers = node.image.brokers
        if self._checked.get(node.node_id) is brokers:
            return
        self._checked[node.node_id] = brokers
        for broker in brokers.values():
            for invariant, checked in (
                (a_broker_epoch_is_the_offset_of_its_registration, node),
                (an_unfenced_broker_has_applied_its_registration, self._cluster.brokers[broker.node_id]),
            ):
                if why := invariant(checked, broker):
                    raise InvariantViolation(f"{invariant.__name__.replace('_', ' ')}: {why}")
