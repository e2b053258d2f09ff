"""Seeds that draw the roles of the nodes, and the settings of each node. Some nodes start at the same moment.

    run_layout_seed(7)        # raises AssertionError with the command that repeats the seed

All faults can hit the controllers, too.
"""

from __future__ import annotations

import logging

from simulation.faults.random_faults import KINDS
from simulation.invariants.settings import (
    all_nodes_use_the_highest_minimum,
    an_eligible_replica_has_all_committed_records,
    require,
)
from simulation.machines.cluster import SimulatedCluster
from simulation.scenarios.scenario import FAULTS_MAX, Outcome, Scenario

BROKERS = (1, 2, 3)
SIMULTANEOUS_STARTS = ("simultaneous_start",) * 8
# None leaves a setting out.
OWN_SETTINGS = {
    "min.insync.replicas": (None, None, None, "1", "2", "2", "3"),
    "num.partitions": (None, "1", "2"),
    "default.replication.factor": (None, "3"),
    "replica.lag.time.max.ms": ("1000", "3000", None),
    "controller.quorum.election.timeout.ms": ("400", None),
    "log.roll.ms": ("1000", "5000"),
    "leader.imbalance.check.interval.seconds": ("2", None),
}


class LayoutScenario(Scenario):
    def __init__(self, seed: int, *, faults_max: int = FAULTS_MAX) -> None:
        super().__init__(seed, faults_max=faults_max, kinds=KINDS + SIMULTANEOUS_STARTS)
        self.soak_switch = f" --layouts --faults {faults_max}"
        for node_id, node in self.cluster.nodes.items():
            self.faults.record(f"{node} is {','.join(node.config.process_roles)} with {self._own_settings[node_id]}")
        self.world.after_iteration.append(
            lambda process: require(an_eligible_replica_has_all_committed_records, self.cluster)
        )

    def _new_cluster(self, controllers: int) -> SimulatedCluster:
        rng = self.rng
        voters = rng.choice((1, 3))
        separate = rng.choice((voters, rng.randint(0, voters)))
        self._own_settings = {
            node_id: {name: rng.choice(values) for name, values in OWN_SETTINGS.items()}
            for node_id in range(1, len(BROKERS) + separate + 1)
        }
        return SimulatedCluster(
            self.world,
            controllers=separate,
            voting_brokers=sorted(rng.sample(BROKERS, voters - separate)),
            settings=self.settings,
            own_settings=self._own_settings,
        )

    def _check_end(self) -> None:
        super()._check_end()
        require(all_nodes_use_the_highest_minimum, self.cluster)


def run_layout_seed(seed: int, *, faults_max: int = FAULTS_MAX, verbose: bool = False) -> Outcome:
    """`verbose` prints the nodes' log."""
    scenario = LayoutScenario(seed, faults_max=faults_max)
    if verbose:
        scenario.internal_errors.setLevel(logging.INFO)
    return scenario.run()
