"""Seeds in which nothing fails, but an operator works on a cluster whose followers are behind. Default timeouts.

    run_maintenance_seed(7)        # raises AssertionError with the command that repeats the seed

Producers without idempotence write all the time, and retry. Before each of the `TASKS`, more is written with acks=1
than the links can carry.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from random import Random

from millstream.protocol.errors import ErrorCode
from simulation.clients import ClientContext, Connection, IdempotentProducer, admin_create_topic
from simulation.clients.admin import PREFERRED, election_request, reassignment_request
from simulation.clients.burst_producer import TIMEOUT_S, BurstProducer, SteadyProducer
from simulation.faults.scarce_resources import NarrowLink
from simulation.invariants.checker import rule_of
from simulation.invariants.watchers import InvariantViolation
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import CLIENT_PORT, CONTROLLER_PORT, SimulatedCluster
from simulation.machines.proxies import OUTAGES, Proxy
from simulation.scenarios.scenario import CLIENTS_DONE_WITHIN_S, HEALED_WITHIN_S, READY_WITHIN_S, Outcome, Scenario
from simulation.workloads.workload import TOPIC, RunningClients

TASKS = (
    "stop_one",
    "stop_controller",
    "stop_during_a_pause",
    "stop_one_after_another",
    "stop_two",
    "stop_all",
    "elect_preferred",
    "reassign",
    *["restart_proxy"] * 3,
)
# These break connections, or leave a partition without a successor.
OUTAGE_TASKS = ("stop_one_after_another", "stop_two", "stop_all", "restart_proxy")
TASKS_MAX = 3
PROXIES = ("none", "of each node", "of controller listeners", "transparent", "shared", "sidecars")
CONTROLLERS = (0, 0, 1, 0, 0, 3, 0)
BUSY_TOPIC = "events"
PARTITIONS = [(BUSY_TOPIC, index) for index in range(3)]
LINK_BYTES_PER_S = 200_000
# For how long the followers are behind when a task begins.
BACKLOGS_S = (0.0, 1.0, 1.0, 3.0)
# At the highest, a round trip takes 0.11 s on average.
SLOWNESS = (1, 1, 30, 100)
# With the pauses before reconnects and between heartbeats, these stay below a session.
OUTAGES_S = (0.05, 0.5, 1.5, 2.5)
PAUSES_S = (0.5, 1.5)


def no_acknowledged_record_is_lost_while_no_process_is_killed_and_no_host_is_cut_off_for_a_session(
    cluster: SimulatedCluster, producers: Sequence[BurstProducer]
) -> str | None:
    """Also with acks=1. Call it when the replicas agree."""
    acknowledged = [each for producer in producers for each in producer.acknowledged]
    for partition in PARTITIONS:
        for node_id in cluster.brokers[1].image.partition(*partition).replicas:
            stored = {(partition, each.offset, each.key) for each in cluster.brokers[node_id].records(*partition)}
            if lost := [each for each in acknowledged if each[0] == partition and each not in stored]:
                return f"node {node_id} lacks {len(lost)} of {len(acknowledged)} records, such as {lost[0]}"
    return None


def no_retry_stores_a_record_twice_in_a_planned_handover(
    cluster: SimulatedCluster, producers: Sequence[BurstProducer]
) -> str | None:
    excused = {key for producer in producers for key in producer.may_repeat}
    for partition in PARTITIONS:
        leader = cluster.brokers[cluster.brokers[1].image.partition(*partition).leader]
        counts = Counter(each.key for each in leader.records(*partition))
        if repeated := [key for key, count in counts.items() if count > 1 and key not in excused]:
            return f"{partition} repeats {repeated}"
    return None


NO_DUPLICATE = no_retry_stores_a_record_twice_in_a_planned_handover
NO_LOSS = no_acknowledged_record_is_lost_while_no_process_is_killed_and_no_host_is_cut_off_for_a_session


class MaintenanceScenario(Scenario):
    def __init__(
        self,
        seed: int,
        *,
        tasks: Sequence[str] = TASKS,
        proxies: Sequence[str] = PROXIES,
        settings: dict[str, str] | None = None,
        invariants: Sequence[Callable[..., str | None]] = (NO_LOSS, NO_DUPLICATE),
    ) -> None:
        controllers = CONTROLLERS[seed % len(CONTROLLERS)]
        super().__init__(seed, faults_max=TASKS_MAX, settings=settings, controllers=controllers)
        self.soak_switch = " --maintenance"
        self._add_proxies(proxies[seed % len(proxies)])
        self._tasks = [each for each in tasks if self.world.network.proxies or each != "restart_proxy"]
        self._producers: list[BurstProducer] = []
        self._invariants = invariants

    def _settings(self) -> dict[str, str]:
        return {
            "min.insync.replicas": self.rng.choice(("1", "2", "2", "3")),
            "leader.imbalance.check.interval.seconds": self.rng.choice(("2", "300")),
        }

    def _add_proxies(self, layout: str) -> None:
        self.faults.record(f"proxies: {layout}")
        names = [node.machine.name for node in self.cluster.nodes.values()]
        ports = (CONTROLLER_PORT,) if layout == "of controller listeners" else (CLIENT_PORT, CONTROLLER_PORT)
        for targets in {"none": [], "shared": [names]}.get(layout, [[name] for name in names]):
            sources = targets if layout == "sidecars" else ()
            Proxy(self.world, targets, ports, sources=sources, is_transparent=layout == "transparent")

    def _run(self) -> None:
        world, cluster = self.world, self.cluster
        self._start()
        steady = [
            SteadyProducer(f"steady-{acks}", self._context(), PARTITIONS, acks=acks, pause_s=pause_s)
            for acks, pause_s in ((1, 0.15), (-1, 0.3))
        ]
        self._producers += steady
        careful = IdempotentProducer("careful", self._context(), [(TOPIC, 0)], pause_s=0.7)
        clients = RunningClients(cluster, [*steady, careful], TOPIC, partitions=1, replicas=3)
        clients.start()
        for _ in range(self.faults_count):
            world.run_for(self.rng.uniform(0.5, 1.5))
            task = self.rng.choice(self._tasks)
            for producer in steady:
                producer.expects_outages |= task in OUTAGE_TASKS  # its effects may come seconds later
            getattr(self, f"_{task}")()
            world.poll_until(cluster.is_healed, within_s=HEALED_WITHIN_S, what="the cluster heals")
        clients.stop()
        self._wait_for(clients)
        world.network.slowness = 1
        world.poll_until(cluster.is_quiet, within_s=HEALED_WITHIN_S, what="the replicas agree")
        for invariant in self._invariants:
            if why := invariant(cluster, self._producers):
                raise InvariantViolation(f"{rule_of(invariant)}: {why}")
        self._check_end()

    def _start(self) -> None:
        world, cluster = self.world, self.cluster
        cluster.start()
        self.checker.watch()
        world.run_until(cluster.is_ready, within_s=READY_WITHIN_S, what="the cluster starts")
        self._operator = world.machine("operator").start_process()
        created = self._finish(admin_create_topic(cluster.bootstrap[0], BUSY_TOPIC, len(PARTITIONS), 3))
        assert created is ErrorCode.NONE
        interfaces = {node.machine.name: NarrowLink(world, LINK_BYTES_PER_S) for node in cluster.nodes.values()}
        world.network.narrow_links = {link: interfaces[link[0]] for link in cluster.links}
        world.network.slowness = self.rng.choice(SLOWNESS)
        self.faults.record(f"latencies are {world.network.slowness} times the usual ones")

    def _context(self) -> ClientContext:
        return ClientContext(self.cluster.bootstrap, self.history, Random(self.rng.getrandbits(64)))

    def _finish(self, work):
        task = self._operator.spawn(work)
        self.world.run_until(task.done, within_s=CLIENTS_DONE_WITHIN_S, what="the operator's request ends")
        return task.result()

    async def _ask(self, request) -> None:
        connection = await Connection.open(self.rng.choice(self.cluster.bootstrap), "operator", 0)
        request.timeout_ms = 1000 * TIMEOUT_S
        await connection.call(request, version=1, within_s=2 * TIMEOUT_S)
        connection.close()

    def _build_backlog(self) -> None:
        if size := int(self.rng.choice(BACKLOGS_S) * LINK_BYTES_PER_S / 2):
            name = f"burst-{len(self._producers)}"
            self._producers.append(BurstProducer(name, self._context(), PARTITIONS * 2, acks=1, value_bytes=size // 2))
            self._finish(self._producers[-1].run())

    def _any_broker(self) -> SimulatedBroker:
        return self.rng.choice(self.cluster.running)

    def _stop(self, nodes: Sequence[SimulatedBroker], *, apart_s_max: float = 0.0) -> None:
        """Returns when they have ended. `Faults` starts them again."""
        processes = [node.process for node in nodes]
        for node in nodes:
            self.world.poll_until(lambda node=node: node.has_joined, within_s=READY_WITHIN_S, what=f"{node} runs")
            self.faults.record(f"{node} is asked to stop")
            node.ask_to_stop()
            self.world.run_for(self.rng.uniform(0, apart_s_max))
        self.world.poll_until(lambda: all(each.is_dead for each in processes), within_s=30, what="the nodes stop")

    # --- tasks ---

    def _stop_one(self) -> None:
        self._build_backlog()
        self._stop([self._any_broker()])

    def _stop_controller(self) -> None:
        self._build_backlog()
        self._stop([node for node in self.cluster.running_nodes if node.quorum and node.quorum.is_leader])

    def _stop_during_a_pause(self) -> None:
        self._build_backlog()
        stopped, pause_s = self._any_broker(), self.rng.choice(PAUSES_S)
        self.faults.record(f"the other brokers pause for {pause_s} s")
        for other in [each for each in self.cluster.running if each is not stopped]:
            other.pause()
            self.world.after(pause_s, other.resume)
        self._stop([stopped])

    def _stop_with_a_late_record(self) -> None:
        """A record arrives after the followers have caught up, and before the controller has moved the leadership.

        The other tasks rarely hit that moment. This one is scripted, and not among the random `TASKS`."""
        controller = next(node for node in self.cluster.running_nodes if node.quorum and node.quorum.is_leader)
        leader, partition = next(
            (broker, partition)
            for broker in self.cluster.running
            for partition in PARTITIONS
            if broker is not controller and broker.leads(*partition)
        )
        process, lifecycle = leader.process, leader.node._failover._lifecycle
        self.world.network.slowness = 1  # the record must arrive within the pause
        self.faults.record(f"latencies are the usual ones, and {leader} is asked to stop")
        leader.ask_to_stop()
        self.world.run_until(lambda: lifecycle.wants_shut_down, within_s=30, what="the followers catch up")
        self.faults.record(f"{controller} pauses, and {leader} receives a large record")
        controller.pause()
        self.world.after(min(PAUSES_S), controller.resume)
        name = f"late-{len(self._producers)}"
        context = replace(self._context(), bootstrap=[self.cluster.bootstrap[leader.node_id - 1]])
        self._producers.append(BurstProducer(name, context, [partition], acks=1, value_bytes=LINK_BYTES_PER_S))
        self._finish(self._producers[-1].run())
        self.world.poll_until(lambda: process.is_dead, within_s=30, what="the node stops")

    def _stop_one_after_another(self) -> None:
        first, second = self.rng.sample(self.cluster.running, 2)
        self.faults.kept_down.add(first)
        self._stop([first])
        self._build_backlog()
        self._stop([second])
        self.faults.kept_down.remove(first)
        if not first.is_running:
            first.start()

    def _stop_two(self) -> None:
        self._build_backlog()
        self._stop(self.rng.sample(self.cluster.running, 2), apart_s_max=self.rng.choice((0, 0.05, 0.5)))

    def _stop_all(self) -> None:
        self._build_backlog()
        nodes = self.cluster.running_nodes
        self._stop(self.rng.sample(nodes, len(nodes)), apart_s_max=self.rng.choice((0, 0.05, 0.5)))

    def _elect_preferred(self) -> None:
        partition = self._move(replicas=3)
        self._build_backlog()
        self.faults.record("the preferred leader is elected")
        self._finish(self._ask(election_request(partition, PREFERRED)))

    def _reassign(self) -> None:
        for _ in range(2):
            self._build_backlog()
            self._move(replicas=2, partition=PARTITIONS[0])

    def _move(self, *, replicas: int, partition=None):
        partition, target = partition or self.rng.choice(PARTITIONS), self.rng.sample((1, 2, 3), replicas)
        self.faults.record(f"{partition} moves to {target}")
        self._finish(self._ask(reassignment_request(partition, target)))
        return partition

    def _restart_proxy(self) -> None:
        self._build_backlog()
        proxy = self.rng.choice(self.world.network.proxies)
        outage, outage_s = self.rng.choice(OUTAGES), self.rng.choice(OUTAGES_S)
        self.faults.record(f"{proxy} is away for {outage_s} s: {outage}")
        proxy.stop(outage)
        self.world.run_for(outage_s)
        proxy.start()
        self.world.run_for(2)


def run_maintenance_seed(seed: int, *, verbose: bool = False) -> Outcome:
    """`verbose` prints the nodes' log."""
    scenario = MaintenanceScenario(seed)
    if verbose:
        scenario.internal_errors.setLevel(logging.INFO)
    return scenario.run()
