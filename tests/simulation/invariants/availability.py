"""Invariants about when a partition must accept writes, and when a node must not.

They are checked during a run, with the answers that probes get from each node. Each one returns None if it holds, and
otherwise describes the violation.
"""

from __future__ import annotations

import math
from collections.abc import Collection
from random import Random

from millstream.broker.metadata import EMPTY_IMAGE, NO_LEADER, PartitionImage
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from simulation.clients import ClientContext, admin_create_topic
from simulation.clients.probe import PAUSE_S, PROBED_PARTITIONS, PROBED_TOPICS, Acknowledgement, Probe
from simulation.invariants.checker import rule_of
from simulation.invariants.history import History
from simulation.invariants.run_result import name_of
from simulation.invariants.watchers import InvariantViolation
from simulation.machines.cluster import SimulatedCluster

# With the default timeouts. It is enough to notice a forgotten connection, elect a controller, and end a session.
WRITABLE_WITHIN_S = 15.0
# A change of an in-sync set that began before a fault has ended after this time.
IN_FLIGHT_S = 0.5
CHECK_INTERVAL_S = 0.1
ACKS_ALL = -1
PARTITIONS = [(name, index) for name in PROBED_TOPICS for index in range(PROBED_PARTITIONS)]


class Availability:
    """Runs the probes and checks the invariants. The scenario calls `expect` after each change of its faults."""

    def __init__(self, cluster: SimulatedCluster) -> None:
        self.cluster = cluster
        self.world = cluster.world
        self.session_s = cluster.brokers[1].config.broker_session_timeout_ms / 1000
        # Those since the last check.
        self.acknowledgements: list[Acknowledgement] = []
        self.healthy: Collection[int] = ()
        self.only_controller_is_away = False
        # The partitions that must become writable, and since when.
        self.due_s: dict[TopicPartition, float] = {}
        self.cut_off_s: dict[int, float] = {}
        self.replaced_s: dict[tuple[int, TopicPartition], float] = {}
        self._written_s = dict.fromkeys(PARTITIONS, 0.0)
        self._changed_s = 0.0
        self._is_single_fault = False
        self._newest = EMPTY_IMAGE
        self._probes: list[Probe] = []

    def start(self) -> None:
        cluster, world = self.cluster, self.world
        process = world.machine("probes").start_process()
        for name, (replicas, min_isr) in PROBED_TOPICS.items():
            configs = {"min.insync.replicas": str(min_isr)}
            task = process.spawn(admin_create_topic(cluster.bootstrap[0], name, PROBED_PARTITIONS, replicas, configs))
            world.run_until(task.done, within_s=WRITABLE_WITHIN_S)
            assert task.result() is ErrorCode.NONE
        context = ClientContext(cluster.bootstrap, History(lambda: world.now_s), Random(0))
        for node in zip(cluster.brokers, cluster.bootstrap, strict=True):
            for acks in (ACKS_ALL, 1):
                self._probes.append(Probe(context, node, acks, lambda: world.now_s, self.acknowledgements))
                process.spawn(self._probes[-1].run())
        self._check()

    def stop(self) -> None:
        while self._probes:
            self._probes.pop().stop()

    def expect(
        self, healthy: Collection[int], *, is_single_fault: bool = False, only_controller_is_away: bool = False
    ) -> None:
        """From now on, these nodes have no fault and reach each other.

        With a single fault, it is no excuse that a sick leader has removed its healthy followers from the in-sync set.
        With several, it may have done so for a cut link, before its disk was known to hang."""
        self._is_single_fault = is_single_fault
        self.healthy, self.only_controller_is_away = healthy, only_controller_is_away
        self._changed_s = self.world.now_s
        self.due_s.clear()

    def is_writable(self) -> bool:
        """Whether all partitions that must become writable have just accepted a write."""
        since_s = max(self._changed_s + IN_FLIGHT_S, self.world.now_s - 4 * PAUSE_S)
        return bool(self.due_s) and all(self._written_s[partition] > since_s for partition in self.due_s)

    def unwritable_s(self, partition: TopicPartition) -> float:
        return self.world.now_s - max(self.due_s[partition], self._written_s[partition])

    def assigned(self, partition: TopicPartition) -> PartitionImage:
        return self._newest.partition(*partition)

    def _check(self) -> None:
        if not self._probes:
            return
        self.world.after(CHECK_INTERVAL_S, self._check)
        self._observe_nodes()
        self._observe_partitions()
        for invariant in INVARIANTS:
            if why := invariant(self):
                raise InvariantViolation(f"{rule_of(invariant)}: {why}")
        self.acknowledgements.clear()

    def _observe_nodes(self) -> None:
        is_cut = self.world.network.is_cut
        for node_id, broker in self.cluster.brokers.items():
            if broker.image.metadata_offset > self._newest.metadata_offset:
                self._newest = broker.image
            links = [link for link in self.cluster.links if link[0] == broker.machine.name]
            self._note(self.cut_off_s, node_id, all(is_cut(own, other) or is_cut(other, own) for own, other in links))

    def _observe_partitions(self) -> None:
        for each in self.acknowledgements:
            if each.acks == ACKS_ALL:
                self._written_s[each.partition] = max(self._written_s[each.partition], each.sent_s)
        for partition in PARTITIONS:
            assigned = self.assigned(partition)
            if self.world.now_s >= self._changed_s + IN_FLIGHT_S and set(assigned.isr) & set(self.healthy):
                self.due_s.setdefault(partition, self.world.now_s)
            elif not self._is_single_fault:
                self.due_s.pop(partition, None)
            for node_id in assigned.replicas:
                self._note(self.replaced_s, (node_id, partition), assigned.leader not in (node_id, NO_LEADER))

    def _note(self, since_s: dict, key: object, is_true: bool) -> None:
        if is_true:
            since_s.setdefault(key, self.world.now_s)
        else:
            since_s.pop(key, None)


def two_healthy_nodes_make_their_partitions_writable(seen: Availability) -> str | None:
    """While two nodes are healthy and reach each other, every partition that has an in-sync replica on one of them
    accepts a write with acks=all within `WRITABLE_WITHIN_S`, and again and again after that."""
    for partition in seen.due_s:
        if seen.unwritable_s(partition) > WRITABLE_WITHIN_S:
            return (
                f"{name_of(partition)} has accepted no write for {WRITABLE_WITHIN_S:.0f} s, although nodes "
                f"{sorted(seen.healthy)} are healthy: {seen.assigned(partition)}"
            )
    return None


def a_leader_whose_followers_fetch_needs_no_controller(seen: Availability) -> str | None:
    """Not even one write fails. But a change that only some replicas have received must wait for a controller."""
    for partition in seen.due_s if seen.only_controller_is_away else ():
        is_agreed = all(each.image.partition(*partition) == seen.assigned(partition) for each in seen.cluster.running)
        if is_agreed and seen.unwritable_s(partition) > 1.5 * PAUSE_S:
            return f"{name_of(partition)} has not accepted a write: {seen.assigned(partition)}"
    return None


def a_leader_that_is_cut_off_stops_within_a_session(seen: Availability) -> str | None:
    """Also for acks=1. The only replica of a partition may go on."""
    for each in seen.acknowledgements:
        late_s = each.sent_s - seen.cut_off_s.get(each.node_id, math.inf)
        if late_s > seen.session_s and len(seen.assigned(each.partition).replicas) > 1:
            return f"{each}, {late_s:.1f} s after its last contact"
    return None


def a_replaced_leader_stops_within_a_session(seen: Availability) -> str | None:
    """Also for acks=1."""
    for each in seen.acknowledgements:
        late_s = each.sent_s - seen.replaced_s.get((each.node_id, each.partition), math.inf)
        if late_s > seen.session_s and seen.cluster.brokers[each.node_id].leads(*each.partition):
            return f"{each}, {late_s:.1f} s after it was replaced: {seen.assigned(each.partition)}"
    return None


INVARIANTS = (
    two_healthy_nodes_make_their_partitions_writable,
    a_leader_whose_followers_fetch_needs_no_controller,
    a_leader_that_is_cut_off_stops_within_a_session,
    a_replaced_leader_stops_within_a_session,
)
