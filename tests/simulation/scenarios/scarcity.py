"""Seeds in which nothing fails, but a burst of records needs more than the cluster has. Timeouts are the defaults.

    run_scarcity_seed(7)        # raises AssertionError with the command that repeats the seed

Seeds take turns with `SHORTAGES`. All nodes are equally short, so that no other leader would do better. Loads and
capacities are both about a tenth of real ones, which keeps the durations real and the seeds cheap.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from random import Random

from millstream.protocol.errors import ErrorCode
from simulation.clients import ClientContext, Consumer, IdempotentProducer, admin_create_topic
from simulation.clients.burst_producer import BurstProducer
from simulation.faults.scarce_resources import CrowdedCpu, NarrowDisk, NarrowLink
from simulation.invariants import scarcity as invariants
from simulation.invariants.checker import rule_of
from simulation.invariants.watchers import InvariantViolation
from simulation.scenarios.scenario import CLIENTS_DONE_WITHIN_S, READY_WITHIN_S, Outcome, Scenario
from simulation.workloads.workload import TOPIC, RunningClients

RESOURCES = ("bandwidth", "cpu", "disk", "memory")
SHORTAGES = (RESOURCES, *((each,) for each in RESOURCES))
CONTROLLERS = (0, 0, 1, 0, 3, 0, 1)
BUSY_TOPIC = "burst"
PARTITIONS = 12
LOAD_BYTES = 6_000_000
# Pairs of the number of producers and the size of their records.
BURSTS = ((1, 200_000), (1, 3_000_000), (6, 1_000_000), (10, 100_000), (60, 50_000))
QUIET_PAUSE_S = 0.7


class ScarcityScenario(Scenario):
    def __init__(self, seed: int, *, checked: tuple[Callable[..., str | None], ...] = invariants.INVARIANTS) -> None:
        self._scarce = SHORTAGES[seed % len(SHORTAGES)]
        super().__init__(seed, controllers=CONTROLLERS[seed % len(CONTROLLERS)])
        self.soak_switch = " --scarcity"
        self.faults_count = len(self._scarce)
        self._checked = checked
        # How long links and disks need for the load.
        self._load_s = 0.0

    def _settings(self) -> dict[str, str]:
        settings = {"message.max.bytes": str(LOAD_BYTES)}
        if "memory" in self._scarce:
            settings["queued.max.request.bytes"] = self.rng.choice(("300000", "2000000"))
        return settings

    def _run(self) -> None:
        world, cluster = self.world, self.cluster
        self._start()
        leaders = invariants.leaders_of(cluster)
        world.after_iteration.append(lambda _: self._check(invariants.no_leader_changes_in_a_busy_cluster, leaders))
        quiet = self._start_quiet_clients()
        self._limit_resources()
        world.run_for(self.rng.uniform(0.5, 4))
        carried_s = world.now_s + self._load_s
        producers = self._run_burst()
        carried_s = max(carried_s, world.now_s)
        quiet.stop()
        self._wait_for(quiet)
        self._check(invariants.the_cluster_is_calm_soon_after_the_load, carried_s)
        self._check(invariants.a_busy_cluster_loses_no_acknowledged_record, producers)
        self._check_end()

    def _check(self, invariant: Callable[..., str | None], argument: object) -> None:
        if (why := invariant(self.cluster, argument)) and invariant in self._checked:
            raise InvariantViolation(f"{rule_of(invariant)}: {why}")

    def _start(self) -> None:
        world, cluster = self.world, self.cluster
        cluster.start()
        self.checker.watch()
        world.run_until(cluster.is_ready, within_s=READY_WITHIN_S, what="the cluster starts")
        self._process = world.machine("producers").start_process()
        for topic, partitions in ((TOPIC, 3), (BUSY_TOPIC, PARTITIONS)):
            created = self._process.spawn(admin_create_topic(cluster.bootstrap[0], topic, partitions, 3))
            world.run_until(created.done, within_s=READY_WITHIN_S)
            assert created.result() is ErrorCode.NONE
        world.run_for(1)
        assert len(invariants.leaders_of(cluster)) == 3 + PARTITIONS

    def _context(self) -> ClientContext:
        return ClientContext(self.cluster.bootstrap, self.history, Random(self.rng.getrandbits(64)))

    def _start_quiet_clients(self) -> RunningClients:
        partitions = [(TOPIC, index) for index in range(3)]
        clients = [
            IdempotentProducer("quiet", self._context(), partitions, pause_s=QUIET_PAUSE_S),
            Consumer("reader", self._context(), partitions[0], pause_s=QUIET_PAUSE_S),
        ]
        running = RunningClients(self.cluster, clients, TOPIC, partitions=3, replicas=3)
        running.start()
        return running

    def _limit_resources(self) -> None:
        choose, machines = self.rng.choice, [node.machine for node in self.cluster.nodes.values()]
        if "bandwidth" in self._scarce:
            bytes_per_s = choose((500_000, 1_000_000))
            interfaces = {machine.name: NarrowLink(self.world, bytes_per_s) for machine in machines}
            self.world.network.narrow_links = {link: interfaces[link[0]] for link in self.cluster.links}
            self._load_s += 2 * LOAD_BYTES / bytes_per_s
            self.faults.record(f"each node sends {bytes_per_s} bytes/s to the others")
        if "cpu" in self._scarce:
            cpu = {
                "callback_s": choose((0.0002, 0.001)),
                "bytes_per_s": choose((2_500_000, 10_000_000)),
                "stall_s_max": choose((0.3, 1.5, 2.8)),
            }
            for machine in machines:
                machine.cpu = CrowdedCpu(machine, **cpu)
            self.faults.record(f"processors: {cpu}")
        if "disk" in self._scarce:
            disk = {"bytes_per_s": choose((2_000_000, 5_000_000)), "sync_s": choose((0.005, 0.05))}
            for machine in machines:
                machine.disk_delays = NarrowDisk(machine, **disk)
            self._load_s += 2 * LOAD_BYTES / disk["bytes_per_s"]
            self.faults.record(f"disks: {disk}")

    def _run_burst(self) -> list[BurstProducer]:
        rng = self.rng
        count, value_bytes = rng.choice(BURSTS)
        acks = rng.choice(((1,), (1,), (-1,), (1, -1)))
        every = [(BUSY_TOPIC, index) for index in range(PARTITIONS)]
        broker = rng.choice(list(self.cluster.brokers.values()))
        led = [each for each in every if broker.leads(*each)]
        targets = rng.choice((every, led, led, led[:1]))
        self.faults.record(f"{count} producers send records of {value_bytes} bytes with acks {acks} to {targets}")
        producers = [
            BurstProducer(
                f"burst-{number}",
                self._context(),
                rng.choices(targets, k=LOAD_BYTES // count // value_bytes),
                acks=rng.choice(acks),
                value_bytes=value_bytes,
            )
            for number in range(count)
        ]
        for task in [self._process.spawn(producer.run()) for producer in producers]:
            self.world.run_until(task.done, within_s=CLIENTS_DONE_WITHIN_S, what="the burst is acknowledged")
            task.result()
        self.faults.record("the burst is acknowledged")
        return producers


def run_scarcity_seed(seed: int, *, verbose: bool = False) -> Outcome:
    """`verbose` prints the nodes' log."""
    scenario = ScarcityScenario(seed)
    if verbose:
        scenario.internal_errors.setLevel(logging.INFO)
    return scenario.run()
