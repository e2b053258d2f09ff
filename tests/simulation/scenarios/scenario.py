"""One seed of the cluster simulation: start brokers and clients, cause faults, heal them, and check all invariants.

outcome = run_cluster_seed(7)         # raises AssertionError with the command that repeats the seed
"""

from __future__ import annotations

import gc
import logging
import random
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Protocol

from simulation.clients.client import ClientStuck
from simulation.faults.random_faults import Faults
from simulation.invariants.checker import Checker, rule_of
from simulation.invariants.history import History
from simulation.invariants.internal_errors import InternalErrors
from simulation.invariants.transactions import no_transaction_stays_open
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.object_store import store_has_only_copies
from simulation.machines.world import SimulationStuck, World
from simulation.workloads.workload import start_clients

# The options of `scripts/soak cluster` that start the same clients.
SOAK_SWITCHES = {
    "start_transactional_clients": " --transactions",
    "start_users": " --users",
    "start_group_members": " --groups",
    "start_share_members": " --sharing",
    "start_workers": " --queues",
    "start_tiered_clients": " --tiered",
    "start_expiring_clients": " --expiring",
    "start_mirror_clients": " --mirrors",
    "start_patient_clients": " --operator",
}
FAULTS_MAX = 8
READY_WITHIN_S = 30.0
HEALED_WITHIN_S = 60.0
CLIENTS_DONE_WITHIN_S = 150.0


@dataclass(frozen=True, slots=True)
class Outcome:
    faults: int
    trace: int
    events: int
    virtual_s: float
    summary: str


class Clients(Protocol):
    """The clients of a scenario."""

    def stop(self) -> None: ...

    @property
    def are_done(self) -> bool:
        """Raises the error of a failed client."""
        ...


class StartClients(Protocol):
    @property
    def __name__(self) -> str: ...

    def __call__(self, cluster: SimulatedCluster, history: History, rng: random.Random, /) -> Clients: ...


@contextmanager
def _without_garbage_collection() -> Iterator[None]:
    """When the collector runs depends on what the process did before. A run must not, and is faster without it.

    Everything that a run creates stays in the youngest generation. Collecting only that one does not visit the objects
    of other tests, which can be millions."""
    was_enabled = gc.isenabled()
    gc.disable()
    gc.collect(1)  # the simulation before this one: its last collection has moved it to the second generation
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


class Scenario:
    """`start_clients` chooses and starts the clients. `kinds` are the names of possible faults."""

    def __init__(
        self,
        seed: int,
        *,
        start_clients: StartClients = start_clients,
        faults_max: int = FAULTS_MAX,
        kinds: tuple[str, ...] | None = None,
        settings: Mapping[str, str] | None = None,
        controllers: int = 0,
    ) -> None:
        self.seed = seed
        self._start_clients = start_clients
        self.soak_switch = SOAK_SWITCHES.get(start_clients.__name__, "") + " --plain"
        self.world = World(seed)
        self.rng = random.Random(self.world.rng.getrandbits(64))
        self.settings = {**self._settings(), **(settings or {})}
        self.cluster = self._new_cluster(controllers)
        self.faults = Faults(self.cluster, random.Random(self.rng.getrandbits(64)), kinds)
        self.faults_count = self.rng.randint(1, faults_max)
        self.history = History(lambda: self.world.now_s)
        self.checker = Checker(self.cluster, self.history)
        self.internal_errors = InternalErrors(self.world)

    def _new_cluster(self, controllers: int) -> SimulatedCluster:
        return SimulatedCluster(self.world, controllers=controllers, settings=self.settings)

    @property
    def repeat_command(self) -> str:
        return f"scripts/soak cluster --first-seed {self.seed} --seeds 1{self.soak_switch} --verbose"

    def _settings(self) -> dict[str, str]:
        rng = self.rng
        session_ms = rng.choice((800, 2000))
        return {
            "min.insync.replicas": rng.choice(("1", "2", "2")),
            "broker.session.timeout.ms": str(session_ms),
            "broker.heartbeat.interval.ms": str(session_ms // 4),
            "replica.lag.time.max.ms": rng.choice(("1000", "3000", "30000")),
            "controller.quorum.election.timeout.ms": rng.choice(("400", "1000")),
            "log.roll.ms": rng.choice(("1000", "5000")),
            "leader.imbalance.check.interval.seconds": rng.choice(("2", "300")),
            # The producers' timestamps are years old, and a full disk applies retention at once.
            "log.retention.ms": "-1",
        }

    def run(self) -> Outcome:
        try:
            with self.internal_errors, _without_garbage_collection():
                self._run()
        except (AssertionError, ExceptionGroup) as error:
            raise AssertionError(self._error_message(_first(error))) from error
        finally:
            outcome = Outcome(
                self.faults_count, self.world.trace, self.world.events, self.world.now_s, self.history.summary()
            )
            self.world.close()
        return outcome

    def _run(self) -> None:
        world, cluster = self.world, self.cluster
        cluster.start()
        self.checker.watch()
        world.run_until(cluster.is_ready, within_s=READY_WITHIN_S, what="the cluster starts")
        clients = self._start_clients(cluster, self.history, self.rng)
        self._disturb()
        self._recover(clients)

    def _recover(self, clients: Clients) -> None:
        self.world.poll_until(self.cluster.is_healed, within_s=HEALED_WITHIN_S, what="the cluster heals")
        clients.stop()
        self._wait_for(clients)
        self._check_end()

    def _check_end(self) -> None:
        world, cluster = self.world, self.cluster
        world.poll_until(
            lambda: not cluster.has_open_transactions(), within_s=HEALED_WITHIN_S, what="all transactions end"
        )
        world.poll_until(
            lambda: cluster.is_quiet() and store_has_only_copies(cluster),
            within_s=HEALED_WITHIN_S,
            what="the replicas agree, and the object store has no leftovers",
        )
        self.checker.check_end()
        gc.collect(0)  # reports the errors of tasks that nothing awaited
        assert not world.faults, f"no internal error: {world.faults[0]}"

    def _disturb(self) -> None:
        """Cause faults while the clients run, and end all of them."""
        for _ in range(self.faults_count):
            self.world.run_for(self.rng.expovariate(1 / 0.7))
            self.faults.start_random_fault()
        self.world.run_for(self.rng.uniform(0.1, 3))
        self.faults.heal()

    def _wait_for(self, clients: Clients) -> None:
        try:
            self.world.run_until(lambda: clients.are_done, within_s=CLIENTS_DONE_WITHIN_S, what="all clients finish")
        except (SimulationStuck, ClientStuck) as stuck:
            # A consumer of committed records may wait for the end of a transaction.
            why = no_transaction_stays_open(self.checker.run_result())
            raise SimulationStuck(f"{stuck}; {rule_of(no_transaction_stays_open)}: {why}" if why else stuck) from stuck

    def _error_message(self, error: BaseException) -> str:
        settings = ", ".join(f"{key}={value}" for key, value in self.settings.items())
        states = "\n  ".join(node.state() for node in self.cluster.nodes.values())
        events = "\n  ".join(self.faults.events)
        internal = "\n  ".join(self.world.faults)
        return (
            f"{error}\n\nseed {self.seed}, at {self.world.now_s:.3f} s of simulated time; repeat with: "
            f"{self.repeat_command}\n"
            f"settings: {settings}\nevents:\n  {events}\nbrokers:\n  {states}\nclients: {self.history.summary()}\n"
            f"internal errors:\n  {internal}"
        )


def _first(error: BaseException) -> BaseException:
    """The first error inside nested exception groups."""
    return _first(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error


def run_cluster_seed(
    seed: int,
    *,
    start_clients: StartClients = start_clients,
    faults_max: int = FAULTS_MAX,
    settings: Mapping[str, str] | None = None,
    verbose: bool = False,
) -> Outcome:
    """`verbose` prints the brokers' log."""
    scenario = Scenario(seed, start_clients=start_clients, faults_max=faults_max, settings=settings)
    if verbose:
        scenario.internal_errors.setLevel(logging.INFO)
    return scenario.run()
