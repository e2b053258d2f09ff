"""Seeds with lasting faults: the cluster must accept writes again while they last, with the default timeouts.

    run_availability_seed(7)        # raises AssertionError with the command that repeats the seed

A seed has one or two episodes. In most of them, one node gets up to three faults, one after the other. They end only
when the partitions of the other two nodes are writable. The next episode may begin before the cluster has recovered.
All other invariants apply, too.
"""

from __future__ import annotations

import logging

from simulation.faults.silent_faults import SILENT_FAULTS, cut
from simulation.invariants.availability import Availability
from simulation.machines.broker import SimulatedBroker
from simulation.scenarios.scenario import HEALED_WITHIN_S, Outcome, Scenario
from simulation.workloads.long_outages import start_patient_clients
from simulation.workloads.transactions import start_transactional_clients
from simulation.workloads.workload import start_clients

EPISODES_MAX = 2
EPISODES = (*["sick_node"] * 6, "controller_away", "all_links_cut", "forgotten_connections")
# The faults of a sick node, which then stays down or paused. They are methods of `SimulatedBroker`.
STANDSTILLS = ("kill", "power_loss", "pause")
SICKNESSES = (*SILENT_FAULTS, *STANDSTILLS)
# Short faults of any node, which may come before an episode.
PRELUDES = ("kill", "power_loss", "blackout", "pause", "isolate", "reset", "slow_network", "slow_disk", "slow_cpu")
PRELUDE_SHARE = 0.3
FORGOTTEN_CONNECTIONS_SHARE = 0.15
PAUSES_S = (0.0, 0.3, 1.5, 4.0)
# The shortest durations of an episode. They are longer than two sessions.
LASTS_S = (5.0, 5.0, 10.0)
# After this time, TCP's next retransmission is later than `WRITABLE_WITHIN_S`.
LONG_CUT_S = 27.0
# Seeds take turns with these. Most have clients that do little, because episodes are long.
CLIENTS = (*[start_patient_clients] * 4, start_clients, start_transactional_clients)


class AvailabilityScenario(Scenario):
    def __init__(
        self, seed: int, *, episodes: tuple[str, ...] = EPISODES, sicknesses: tuple[str, ...] = SICKNESSES
    ) -> None:
        clients = CLIENTS[seed % len(CLIENTS)]
        super().__init__(seed, start_clients=clients, faults_max=EPISODES_MAX, kinds=PRELUDES)
        self.soak_switch = " --availability"
        self.world.network.backs_off = True
        self.availability = Availability(self.cluster)
        self._episodes = episodes
        self._sicknesses = sicknesses

    def _settings(self) -> dict[str, str]:
        """The probed topics have their own minimum. A topic that needs all of its replicas would keep a slow one in
        every in-sync set (decision 5), and writes would take longer than probes wait."""
        return {"min.insync.replicas": "1", "leader.imbalance.check.interval.seconds": self.rng.choice(("2", "300"))}

    def _disturb(self) -> None:
        self.availability.start()
        for _ in range(self.faults_count):
            if self.rng.random() < PRELUDE_SHARE:
                self.availability.expect(healthy=())
                self.faults.start_random_fault()
                self._pause()
                self._end_faults()
            self._pause()
            getattr(self, f"_{self.rng.choice(self._episodes)}")()
            self._end_faults()
        self._wait_until_writable()
        self.availability.stop()
        self.faults.heal()

    def _pause(self) -> None:
        self.world.run_for(self.rng.choice(PAUSES_S) * self.rng.uniform(0.5, 1.5))

    def _end_faults(self) -> None:
        self.faults.record("all faults end")
        self.faults.end_all()
        self.availability.expect(healthy=self.cluster.brokers)

    def _wait_until_writable(self) -> None:
        self.world.poll_until(self.availability.is_writable, within_s=HEALED_WITHIN_S, what="all are writable at once")

    # --- episodes ---

    def _sick_node(self) -> None:
        victim = self.rng.choice(list(self.cluster.brokers.values()))
        chosen = self.rng.choices(self._sicknesses, k=self.rng.choice((1, 1, 2, 3)))
        if len(chosen) > 1:
            # After another fault, `min.insync.replicas` may need the slow replica. Writes then go at its pace.
            chosen = ["somewhat_slow_syncs" if each == "slow_syncs" else each for each in chosen]
        for number, sickness in enumerate(chosen):
            if number:
                self._pause()
            self._begin(sickness, victim)
            if forgets := self.rng.random() < FORGOTTEN_CONNECTIONS_SHARE:
                self.faults.start_fault("forget_connections")
            healthy = self.cluster.brokers.keys() - {victim.node_id}
            self.availability.expect(healthy, is_single_fault=not (number or forgets))
        self.world.run_for(self.rng.choice(LASTS_S))
        self._wait_until_writable()

    def _begin(self, sickness: str, victim: SimulatedBroker) -> None:
        role = ", the controller" if victim.quorum is not None and victim.quorum.is_leader else ""
        if sickness in SILENT_FAULTS:
            SILENT_FAULTS[sickness](self.cluster, victim, self.rng)
        elif victim.is_running:
            self.faults.kept_down.add(victim)
            getattr(victim, sickness)()
        self.faults.record(f"{sickness} of {victim}{role}; {self.world.network}")

    def _controller_away(self) -> None:
        self.availability.expect(healthy=self.cluster.brokers)
        self.world.poll_until(self.cluster.is_healed, within_s=HEALED_WITHIN_S, what="the cluster heals")
        self._wait_until_writable()
        self.faults.record("no controller can be reached")
        self.cluster.close_controller_ports()
        self.availability.expect(healthy=self.cluster.brokers, only_controller_is_away=True)
        self.world.run_for(self.rng.choice(LASTS_S))

    def _all_links_cut(self) -> None:
        self.faults.record("all links between nodes are cut")
        cut(self.cluster, self.cluster.links)
        self.availability.expect(healthy=())
        self.world.run_for(self.rng.choice((*LASTS_S, LONG_CUT_S)))

    def _forgotten_connections(self) -> None:
        self.faults.start_fault("forget_connections")
        self.availability.expect(healthy=self.cluster.brokers)
        self._wait_until_writable()


def run_availability_seed(seed: int, *, verbose: bool = False) -> Outcome:
    """`verbose` prints the brokers' log."""
    scenario = AvailabilityScenario(seed)
    if verbose:
        scenario.internal_errors.setLevel(logging.INFO)
    return scenario.run()
