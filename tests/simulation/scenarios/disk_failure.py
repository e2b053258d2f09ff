"""The sweep of disk failures: each distinct operation of each activity of a log fails in turn. Default timeouts.

    for case in cases("compaction"):
        DiskFailureScenario(case).run()     # raises AssertionError with the command that repeats the case

A run without a failure records the operations. In a case, nobody restarts a node until the invariants of
`invariants_of_disk_failures` are checked. Then the disks work again, an operator does what health asks for, and all
machines lose power. Every acknowledged record must then be on all replicas.
"""

from __future__ import annotations

import errno
from collections import defaultdict
from contextlib import suppress
from functools import cache
from itertools import product
from typing import NamedTuple

from millstream.broker.cluster.storage_failures import LOG_STOP_MS
from millstream.broker.health.findings import ALL, HEALTH_TAG, Finding, findings_in
from millstream.protocol.messages.cluster import DescribeClusterRequest
from millstream.protocol.messages.internal import CheckLogRequest
from millstream.protocol.messages.topics import CreatableReplicaAssignment, CreatableTopicConfig
from simulation.clients import ClientContext
from simulation.clients.admin import create_request, delete_request
from simulation.clients.connection import Connection, Disconnected
from simulation.clients.round_writer import PAUSE_S, RoundWriter, Written, produce_request
from simulation.faults.disk_operations import FailingDisks, Operation
from simulation.invariants.checker import rule_of
from simulation.invariants.disk_failures import INVARIANTS, WRITABLE_WITHIN_S, Aftermath
from simulation.invariants.watchers import InvariantViolation
from simulation.machines.cluster import CLIENT_PORT
from simulation.scenarios.scenario import HEALED_WITHIN_S, READY_WITHIN_S, Scenario

# By activity: the settings of the topic that it happens to, and the activities whose operations it only repeats.
ROLLING = {"segment.ms": "500"}
ACTIVITIES = {
    "append": ({}, ()),
    "checkpoint": ({}, ("append",)),
    "creation": ({}, ("append", "checkpoint")),
    "roll": (ROLLING, ("append", "checkpoint")),
    "retention": (ROLLING | {"retention.bytes": "1"}, ("append", "checkpoint", "roll")),
    "compaction": (ROLLING | {"cleanup.policy": "compact"}, ("append", "checkpoint", "roll")),
    "truncation": ({}, ("append", "checkpoint", "creation")),
    "repair": ({}, ("append", "checkpoint", "roll")),
    "deletion": ({}, ("append", "checkpoint", "creation")),
}
# No operation fails here. Another program removes a segment instead.
CLEAN_UP = "clean_up"
# The nodes whose disks fail. Node 1 leads all partitions, and node 3 is the one that is down.
PLACES = {"leader": (1,), "follower": (2,), "all": (1, 2, 3), "one-down": (1,)}
ERRORS = ("EIO", "ENOSPC")
SUBJECT = ("subject", 0)
BYSTANDERS = [("orders", index) for index in range(4)]
ACTIVITY_S = 4.5


class Case(NamedTuple):
    activity: str
    place: str
    operation: Operation | None = None
    error: str = "EIO"
    for_good: bool = False

    def __str__(self) -> str:
        return f"{self.activity}: {self.operation}: {self.place} {self.error} {'always' if self.for_good else 'once'}"


@cache
def operations(activity: str, place: str) -> tuple[Operation, ...]:
    """What this activity adds to the work of a leader's or a follower's disk."""
    (scenario := DiskFailureScenario(Case(activity, place))).run()
    known = {operation for earlier in ACTIVITIES[activity][1] for operation in operations(earlier, place)}
    return tuple(each for each in scenario.disks.seen if each not in known)


def cases(activity: str) -> list[Case]:
    if activity == CLEAN_UP:
        return [Case(activity, place) for place in PLACES]
    return [
        Case(activity, place, operation, error, for_good)
        for for_good, error, place in product((True, False), ERRORS, PLACES)
        for operation in operations(activity, "follower" if place == "follower" else "leader")
    ]


def one_case_each(activity: str) -> list[Case]:
    """Each operation once. The ways take turns, in the places where it was recorded: elsewhere it may not happen."""
    by_operation = defaultdict(list)
    for case in cases(activity):
        if case.place in ("leader", "follower"):
            by_operation[case.operation].append(case)
    return [each[5 * number % len(each)] for number, each in enumerate(by_operation.values())]


class DiskFailureScenario(Scenario):
    """`disks.failed` stays empty if the operation does not happen: below its minimum, a partition is not compacted.

    `is_brief`: do not wait any longer if all partitions take writes after the next checkpoint."""

    def __init__(self, case: Case, seed: int = 0, *, is_brief: bool = False) -> None:
        super().__init__(seed)
        self._case = case
        self._is_brief = is_brief
        self.disks = FailingDisks(case.operation, getattr(errno, case.error), case.for_good)
        self._victims = [self.cluster.brokers[node_id] for node_id in PLACES[case.place]]
        self._partitions = [*BYSTANDERS] if case.activity in ("deletion", CLEAN_UP) else [SUBJECT, *BYSTANDERS]
        self._client = self.world.machine("client").start_process()
        self._writers: list[RoundWriter] = []
        self._written: list[Written] = []

    @property
    def repeat_command(self) -> str:
        return f"scripts/soak disks --seed {self.seed} --only '{self._case}' --verbose"

    def _settings(self) -> dict[str, str]:
        return {
            "log.roll.ms": "3600000",
            "log.message.timestamp.type": "LogAppendTime",
            "log.retention.check.interval.ms": "1000",
            "log.segment.delete.delay.ms": "0",
            "log.cleaner.backoff.ms": "1000",
            "log.cleaner.min.cleanable.ratio": "0.01",
        }

    def _run(self) -> None:
        world, case = self.world, self._case
        self.faults.kept_down.update(self.cluster.brokers.values())
        self.cluster.start()
        world.run_until(self.cluster.is_ready, within_s=READY_WITHIN_S, what="the cluster starts")
        self._create(BYSTANDERS[0][0], len(BYSTANDERS), {})
        if case.activity != "creation":
            self._create(SUBJECT[0], 1, {} if case.activity == CLEAN_UP else ACTIVITIES[case.activity][0])
        world.run_for(0.2)
        self._start_writers()
        world.run_for(0.2)
        # The other activities need only time.
        getattr(self, f"_begin_{case.activity}", self._watch_disks)()
        end_s = world.now_s + (1.5 if case.activity == "append" and case.operation is None else ACTIVITY_S)
        world.poll_until(lambda: self.disks.failed or world.now_s > end_s, within_s=2 * ACTIVITY_S, what="time passes")
        if self.disks.failed:
            self._check_aftermath()
            self._check_recovery()
        assert not world.faults, f"no internal error: {world.faults[0]}"

    def _start_writers(self) -> None:
        """Where a partition may wait for good, each has its own writer."""
        shares_writer = self._case.place in ("leader", "follower")
        for partitions in [self._partitions] if shares_writer else [[each] for each in self._partitions]:
            context = ClientContext(self.cluster.bootstrap, self.history, self.rng)
            self._writers.append(RoundWriter(context, partitions, self._written, lambda: self.world.now_s))
            self._client.spawn(self._writers[-1].run())

    def _watch_disks(self) -> None:
        if self._case.place == "one-down":
            self.cluster.brokers[3].kill()
            self.world.run_for(0.5)
        for victim in self._victims:
            self.disks.watch(victim)

    # --- activities ---

    def _begin_creation(self) -> None:
        self._watch_disks()
        self._create(SUBJECT[0], 1, {})

    def _begin_deletion(self) -> None:
        self._call(1, produce_request(SUBJECT, b"deleted"), 9)
        self._watch_disks()
        self._call(1, delete_request(SUBJECT[0]), 6)

    def _begin_truncation(self) -> None:
        """The first victim comes back with a record that the next leader lacks."""
        victim, network = self._victims[0], self.world.network
        for other in self.cluster.running:
            network.close_port(other.machine.name, victim.machine.name, CLIENT_PORT)
            network.break_connections(other.machine.name, victim.machine.name)
        self._call(victim.node_id, produce_request(SUBJECT, b"truncated", acks=1), 9)
        victim.kill()
        network.restore_all()
        self.world.run_for(1.5)
        victim.start()
        self.world.run_until(lambda: victim.has_joined, within_s=READY_WITHIN_S, what="the node is back")
        for each in self._victims:
            self.disks.watch(each)
        if self._case.place == "one-down":
            self.cluster.brokers[3].kill()

    def _begin_repair(self) -> None:
        victim = self._victims[0]
        log = victim.table.find(*SUBJECT).log
        victim.machine.disk.damage(log.active.log_path, log.active.size_bytes - 2, b"?")
        self._watch_disks()
        self._check_log(victim.node_id)

    def _begin_clean_up(self) -> None:
        self._call(1, produce_request(SUBJECT, b"removed"), 9)
        self._watch_disks()
        for victim in self._victims:
            victim.machine.disk.remove(victim.table.find(*SUBJECT).log.active.log_path)
            self.disks.failed[victim.node_id] = {"subject-0"}

    # --- checks ---

    def _check_aftermath(self) -> None:
        world, brokers, began_s = self.world, self.cluster.brokers, self.world.now_s
        self.faults.record("a disk has failed")
        world.run_for(ACTIVITY_S)
        writable = {each.partition for each in self._written if each.answered_s > world.now_s - PAUSE_S - 0.2}
        if not (self._is_brief and writable.issuperset(self._partitions)):
            world.run_for(WRITABLE_WITHIN_S + 2 - ACTIVITY_S)
        if not self._is_brief and any("restart" in each.advice.lower() for each in self._health() or ()):
            world.run_for(LOG_STOP_MS / 1000 + 2)  # a node may stop, and writes must go on after that
        ran = (1, 2) if self._case.place == "one-down" else brokers
        exists = any(SUBJECT[0] in each.image.topics_by_name for each in brokers.values())
        seen = Aftermath(
            began_s,
            world.now_s,
            self._partitions if exists else BYSTANDERS,
            self._written,
            {node_id: self.disks.failed.get(node_id, set()) for node_id in ran},
            {node_id: each.failure for node_id, each in brokers.items() if each.failure},
            self._health(),
        )
        for invariant in INVARIANTS:
            if why := invariant(seen):
                raise InvariantViolation(f"{rule_of(invariant)}: {why}")

    def _check_recovery(self) -> None:
        world, brokers = self.world, self.cluster.brokers.values()
        for broker in brokers:
            broker.machine.disk.before_operation = None
        if self._case.activity == CLEAN_UP:
            self._call(self.cluster.running[0].node_id, delete_request(SUBJECT[0]), 6)
        self.faults.heal()
        world.poll_until(self.cluster.is_ready, within_s=HEALED_WITHIN_S, what="all nodes run")
        world.poll_until(self._is_healthy, within_s=HEALED_WITHIN_S, what="the cluster heals", every_s=1)
        for writer in self._writers:
            writer.stop()
        self.faults.start_fault("blackout")
        self.faults.end_all()
        world.poll_until(self.cluster.is_quiet, within_s=HEALED_WITHIN_S, what="the replicas agree")
        for broker, partition in product(brokers, {each.partition for each in self._written}):
            stored = {(each.offset, each.key) for each in broker.records(*partition)}
            may_expire = (self._case.activity, partition) == ("retention", SUBJECT)
            start_offset = broker.table.find(*partition).log_start_offset if may_expire else 0
            written = {(each.offset, each.key) for each in self._written if each.partition == partition}
            if lost := sorted(offset for offset, _ in written - stored if offset >= start_offset):
                raise InvariantViolation(f"nothing acknowledged is lost: {broker} lacks {lost} of {partition}")

    def _is_healthy(self) -> bool:
        if self._case.activity == "repair" and self._victims[0].has_joined:
            self._check_log(self._victims[0].node_id)
        return self.cluster.is_healed() and self._health() == []

    # --- requests ---

    def _create(self, topic: str, partitions: int, configs: dict[str, str]) -> None:
        # Only a former leader has something to truncate.
        first = self._victims[0].node_id if (self._case.activity, topic) == ("truncation", SUBJECT[0]) else 1
        replicas = sorted(self.cluster.brokers, key=lambda node_id: node_id != first)
        request = create_request(topic, -1, -1)
        request.topics[0].assignments = [
            CreatableReplicaAssignment(partition_index=index, broker_ids=replicas) for index in range(partitions)
        ]
        request.topics[0].configs = [CreatableTopicConfig(name=name, value=value) for name, value in configs.items()]
        self._call(1, request, 7)

    def _check_log(self, node_id: int) -> None:
        topic_id = self.cluster.brokers[node_id].image.topics_by_name[SUBJECT[0]].topic_id
        self._call(node_id, CheckLogRequest(topic_id=topic_id, partition=SUBJECT[1], offset=0), 0)

    def _health(self) -> list[Finding] | None:
        """What makes `millstream cluster health` fail."""
        request = DescribeClusterRequest()
        request.unknown_tagged_fields = [(HEALTH_TAG, ALL)]
        responses = (self._call(each.node_id, request, 0) for each in self.cluster.running)
        found = next((findings_in(each.unknown_tagged_fields) for each in responses if each is not None), None)
        return found and [each for each in found if not each.is_advisory]

    def _call(self, node_id: int, request, version: int):
        """Returns the response, or None."""

        async def call():
            with suppress(Disconnected):
                connection = await Connection.open(self.cluster.bootstrap[node_id - 1], "operator", 0)
                response = await connection.call(request, version=version, within_s=WRITABLE_WITHIN_S)
                connection.close()
                return response

        task = self._client.spawn(call())
        self.world.run_until(task.done, within_s=2 * WRITABLE_WITHIN_S, what="the request ends")
        return task.result()
