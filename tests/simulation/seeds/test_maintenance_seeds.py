"""Seeds with stops, handovers and restarts of proxies. `scripts/soak cluster --maintenance` runs many more."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from simulation.invariants.checker import rule_of
from simulation.mutants.maintenance import MUTANTS
from simulation.scenarios.maintenance import PROXIES, MaintenanceScenario, run_maintenance_seed

# Simulated time does not depend on the load of the computer, but the limit for hanging tests does.
pytestmark = pytest.mark.timeout(1800)

SEEDS_OF_A_MUTANT_MAX = 30


@pytest.mark.slow
@pytest.mark.parametrize("seed", mostly_exhaustive(range(len(PROXIES))))
def test_maintenance_loses_and_repeats_no_record(seed):
    run_maintenance_seed(seed)


@pytest.mark.exhaustive
def test_stop_loses_and_repeats_no_record_that_arrives_after_the_followers_have_caught_up():
    MaintenanceScenario(0, tasks=["stop_with_a_late_record"], proxies=["none"]).run()


@pytest.mark.exhaustive
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.mutate.__name__)
def test_simulation_detects_the_mutant(mutant, monkeypatch):
    mutant.mutate(monkeypatch)

    with pytest.raises(AssertionError, match=f"^{rule_of(mutant.breaks)}"):
        for seed in range(mutant.first_seed, mutant.first_seed + SEEDS_OF_A_MUTANT_MAX):
            MaintenanceScenario(
                seed,
                tasks=[mutant.task],
                proxies=[mutant.proxies],
                settings=mutant.settings,
                invariants=[mutant.breaks],
            ).run()
