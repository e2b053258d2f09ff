"""Seeds with an operator: nodes fail, somebody works on their files, and all of them are started again.

    run_operator_seed(7)        # raises AssertionError with the command that repeats the seed

A seed has one or several outages. In each of them, nodes stop in any way and order, their files are destroyed or moved
away, and the nodes start in any order. A service manager starts nodes again that end by themselves. At last the
operator returns the files, and does what the nodes ask for. Then everything must be readable.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Callable, Coroutine, Mapping
from random import Random
from typing import Any

from millstream.protocol.errors import ErrorCode
from simulation.clients import (
    Address,
    ClientContext,
    Disconnected,
    IdempotentProducer,
    admin_add_voter,
    admin_remove_voter,
)
from simulation.faults.disk_operator import DEEDS, RARE_DEEDS, DiskOperator
from simulation.invariants.last_seen import has_vote
from simulation.machines.broker import DATA_DIRECTORY, SimulatedBroker
from simulation.machines.world import SimulationStuck
from simulation.scenarios.scenario import HEALED_WITHIN_S, READY_WITHIN_S, Outcome, Scenario
from simulation.workloads.long_outages import TOPIC, start_patient_clients
from simulation.workloads.workload import RunningClients

OUTAGES_MAX = 3
DEEDS_MAX = 3
# How long nodes are down, or run, before the next step.
PAUSES_S = (0.0, 0.3, 1.5, 5.0)
# How long a service manager waits before it starts a node again.
RESTARTS_S = (0.3, 1.0, 3.0)
# The operator checks the nodes in this interval, and gives up after so many times.
INSPECTION_S = 4.0
INSPECTIONS_MAX = 20
# Long enough for the other nodes to elect a controller, and to fence the late node.
LATE_START_S = 10.0
REMOVED_VOTE_SHARE = 0.15
FLUSHES = ("commit", "commit", "os")
# One of this many seeds has `flush=interval`, and syncs nothing unless it must.
SEEDS_WITH_INTERVAL = 8
# One of this many seeds also has rare deeds.
SEEDS_WITH_RARE_DEEDS = 8
# One of this many seeds has `min.insync.replicas=1`, the default of Kafka. No replica is eligible then.
SEEDS_WITHOUT_MINIMUM = 4

ChangeVote = Callable[[Address, int], Coroutine[Any, Any, ErrorCode]]


class OperatorScenario(Scenario):
    """`deeds` are the names of what the operator may do."""

    def __init__(
        self,
        seed: int,
        *,
        deeds: tuple[str, ...] | None = None,
        settings: Mapping[str, str] | None = None,
    ) -> None:
        super().__init__(seed, start_clients=start_patient_clients, faults_max=OUTAGES_MAX, settings=settings)
        if deeds is None and seed % SEEDS_WITH_RARE_DEEDS == 4:
            deeds = DEEDS + RARE_DEEDS * 2
        self._operator = DiskOperator(self.cluster, self.rng, self.faults.record, deeds=deeds)
        # Nodes that stay down, because the operator works on them.
        self._held: set[SimulatedBroker] = set()
        self._refused_before: dict[SimulatedBroker, int] = {}
        for broker in self.cluster.brokers.values():
            broker.on_exit = self._on_exit

    def _settings(self) -> dict[str, str]:
        settings = {**super()._settings(), "flush": self.rng.choice(FLUSHES)}
        if self.seed % SEEDS_WITHOUT_MINIMUM == 2:
            settings["min.insync.replicas"] = "1"
        if self.seed % SEEDS_WITH_INTERVAL == 5:
            settings |= {"flush": "interval", "log.flush.interval.ms": "600000"}
        return settings

    def _disturb(self) -> None:
        for _ in range(self.faults_count):
            self.world.run_for(self.rng.uniform(0.5, 3))
            if self.rng.random() < REMOVED_VOTE_SHARE:
                self._change_vote(self.rng.choice(list(self.cluster.brokers.values())), admin_remove_voter)
            self._have_outage()
            self._return_everything()
            self._repair()
            self._operator.forget_losses()

    # --- votes ---

    def _give_vote(self, broker: SimulatedBroker) -> None:
        if self._change_vote(broker, admin_add_voter) is not ErrorCode.NONE:
            self._stop(broker)
            self._start(broker)

    def _change_vote(self, broker: SimulatedBroker, change: ChangeVote) -> ErrorCode | None:
        """Send a request to a running node. Returns None if there was no response."""
        running = [each for each in self.cluster.running if each.has_joined]
        if not running:
            return None
        asked = self.rng.choice(running)
        address = self.cluster.bootstrap[asked.node_id - 1]
        client = self.world.machine("operator").start_process()
        changed = client.spawn(_ignore_disconnect(change(address, broker.node_id)))
        self.world.run_until(changed.done, within_s=10, what="the request is answered")
        client.machine.kill()
        answer: ErrorCode | None = changed.result()
        self.faults.record(f"{change.__name__} of {broker}: {'no response' if answer is None else answer.name}")
        return answer

    # --- an outage ---

    def _have_outage(self) -> None:
        rng, brokers = self.rng, list(self.cluster.brokers.values())
        rng.shuffle(brokers)
        stopped = brokers[: rng.choice((1, 2, 3, 3, 3))]
        for broker in stopped:
            self._stop(broker)
            self._pause()
        for _ in range(rng.randint(1, DEEDS_MAX)):
            self._operator.act(stopped)
        rng.shuffle(stopped)
        for broker in stopped:
            self._start(broker)
            self._pause()

    def _pause(self) -> None:
        self.world.run_for(self.rng.choice(PAUSES_S) * self.rng.uniform(0.5, 1.5))

    def _stop(self, broker: SimulatedBroker) -> None:
        """Stop it for work on its files."""
        self._held.add(broker)
        if not broker.is_running:
            return
        how = self.rng.choice(("kill", "power_loss", "ask_to_stop"))
        if how == "ask_to_stop" and broker.has_joined:
            self.faults.record(f"{broker} is asked to stop")
            broker.ask_to_stop()
            self.world.run_until(lambda: not broker.is_running, within_s=30, what="the broker stops")
        elif how == "power_loss" and (self.settings["flush"] == "commit" or self._operator.may_lose_ends(broker)):
            self.faults.record(f"{broker} loses power")
            broker.power_loss()
        else:
            self.faults.record(f"kill -9 of {broker}")
            broker.kill()

    def _start(self, broker: SimulatedBroker) -> None:
        self._held.discard(broker)
        if not broker.is_running:
            self.faults.record(f"{broker} starts")
            broker.start()

    def _on_exit(self, broker: SimulatedBroker) -> None:
        if broker not in self._held:
            self.faults.record(f"{broker} ended: {broker.failure}")
            self.world.after(self.rng.choice(RESTARTS_S), self._start_again, broker)

    def _start_again(self, broker: SimulatedBroker) -> None:
        if broker not in self._held and not broker.is_running:
            broker.start()

    # --- the way back ---

    def _return_everything(self) -> None:
        """In any order. If a node has newer files that the others do not have yet, they copy them first."""
        for _ in range(INSPECTIONS_MAX):
            away = list(self._operator.away)
            if not away:
                return
            self.rng.shuffle(away)
            for each in away:
                self._stop(each.broker)
                is_returned = self._operator.return_files(each)
                self._start(each.broker)
                self.world.run_for(0 if is_returned else INSPECTION_S)
                self._pause()
        raise SimulationStuck("all files are returned: a node has newer ones, and the others do not copy them")

    def _repair(self) -> None:
        """Do what the nodes ask for, until all of them have all replicas and their votes."""
        self.faults.record("the operator waits for the cluster")
        brokers = self.cluster.brokers.values()
        for _ in range(INSPECTIONS_MAX):
            for broker in brokers:
                self._refused_before[broker] = len(broker.refused_starts)
            try:
                self.world.poll_until(self._is_back, within_s=INSPECTION_S, what="all nodes are back", every_s=0.2)
                return
            except SimulationStuck:
                pass
            for broker in brokers:
                self._repair_node(broker)
        raise SimulationStuck(f"all nodes are back: not within {INSPECTIONS_MAX * INSPECTION_S:.0f} s")

    def _is_back(self) -> bool:
        brokers = self.cluster.brokers.values()
        return self.cluster.is_healed() and all(has_vote(broker) for broker in brokers)

    def _repair_node(self, broker: SimulatedBroker) -> None:
        damaged = _damaged_partitions(broker)
        if broker.has_joined and not has_vote(broker):
            self._give_vote(broker)
        if len(broker.refused_starts) > self._refused_before[broker]:
            self._stop(broker)
            assert self._succeeds_soon(lambda: self._operator.replace_disk(broker)), (
                f"a node starts if it has the files that the cluster needs: {broker} says {broker.failure}"
            )
            self._start(broker)
        elif damaged:
            self._stop(broker)
            assert self._succeeds_soon(lambda: self._operator.delete_partitions(broker, damaged)), (
                f"a partition can be read if the cluster needs its files: {damaged} of {broker}"
            )
            self._start(broker)

    def _succeeds_soon(self, repair: Callable[[], bool]) -> bool:
        """The operator counts only applied metadata as safe, and followers apply that of a stop a moment later."""
        if repair():
            return True
        self.world.run_for(1)
        return repair()


class LostDirectoriesScenario(OperatorScenario):
    """A scripted outage: all nodes are killed. A leader and one follower lose their directory, and start first.

    The only client is a producer. A consumer that waits for lost records would end the run before the last checks."""

    def _settings(self) -> dict[str, str]:
        # Without a checkpoint of its high watermark, only the missing directory shows that a replica has lost records.
        return {**super()._settings(), "replica.high.watermark.checkpoint.interval.ms": "600000"}

    def _run(self) -> None:
        world, cluster = self.world, self.cluster
        cluster.start()
        self.checker.watch()
        world.run_until(cluster.is_ready, within_s=READY_WITHIN_S, what="the cluster starts")
        self._write_records()
        brokers = sorted(cluster.brokers.values(), key=lambda broker: not broker.leads(TOPIC, 0))
        *damaged, complete = brokers
        self.faults.record("kill -9 of all nodes")
        self._held.update(brokers)
        for broker in brokers:
            broker.kill()
        for broker in damaged:
            assert self._operator.delete_partitions(broker, [f"{TOPIC}-0"]), f"{complete} has all records"
            self._start(broker)
        world.run_for(LATE_START_S)
        self._start(complete)
        self._repair()
        self._check_end()

    def _write_records(self) -> None:
        context = ClientContext(self.cluster.bootstrap, self.history, Random(self.rng.getrandbits(64)))
        producer = IdempotentProducer("p", context, [(TOPIC, 0)], pause_s=0.1)
        clients = RunningClients(self.cluster, [producer], TOPIC, partitions=1, replicas=3)
        clients.start()
        self.world.run_for(1)
        clients.stop()
        self._wait_for(clients)
        self.world.poll_until(self.cluster.is_quiet, within_s=HEALED_WITHIN_S, what="the replicas agree")


def _damaged_partitions(broker: SimulatedBroker) -> list[str]:
    """Those that stay offline until an operator acts, as the node's log says."""
    log = "\n".join(broker.process.error_lines) if broker.is_running else ""
    named = dict.fromkeys(re.findall(r"partition (\S+) is offline(?::| until this node)", log))
    return [name for name in named if broker.machine.disk.exists(f"{DATA_DIRECTORY}/{name}")]


async def _ignore_disconnect(request: Coroutine[Any, Any, ErrorCode]) -> ErrorCode | None:
    try:
        return await request
    except Disconnected:
        return None


def run_operator_seed(seed: int, *, verbose: bool = False) -> Outcome:
    """`verbose` prints the brokers' log."""
    scenario = OperatorScenario(seed)
    if verbose:
        scenario.internal_errors.setLevel(logging.INFO)
    return scenario.run()
