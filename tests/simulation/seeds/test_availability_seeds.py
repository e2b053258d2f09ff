"""Seeds with lasting faults. `scripts/soak cluster --availability` runs many more."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from simulation.invariants.availability import INVARIANTS
from simulation.invariants.checker import rule_of
from simulation.mutants.availability import MUTANTS
from simulation.scenarios.availability import EPISODES, AvailabilityScenario, run_availability_seed

SEEDS_OF_A_MUTANT_MAX = 10


@pytest.mark.slow
@pytest.mark.parametrize("seed", mostly_exhaustive(range(5)))
def test_healthy_nodes_accept_writes_while_faults_last(seed):
    run_availability_seed(seed)


def test_each_invariant_of_availability_detects_a_mutant():
    assert {mutant.rule for mutant in MUTANTS} == set(INVARIANTS)


@pytest.mark.exhaustive
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.mutate.__name__)
def test_simulation_detects_the_mutant(mutant, monkeypatch):
    mutant.mutate(monkeypatch)
    episode = mutant.fault if mutant.fault in EPISODES else "sick_node"

    with pytest.raises(AssertionError, match=f"^{rule_of(mutant.rule)}"):
        for seed in range(SEEDS_OF_A_MUTANT_MAX):
            AvailabilityScenario(seed, episodes=(episode,), sicknesses=(mutant.fault,)).run()
