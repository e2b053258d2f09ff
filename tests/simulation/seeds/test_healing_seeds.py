"""Seeds with drawn conditions, careless clients and repairs. `scripts/soak cluster` runs many more."""

from __future__ import annotations

import pytest

from simulation.invariants.checker import rule_of
from simulation.mutants.healing import MUTANTS
from simulation.scenarios.repair import RepairScenario
from simulation.scenarios.varied import FailoverScenario, VariedScenario

# Simulated time does not depend on the load of the computer, but the limit for hanging tests does.
pytestmark = [pytest.mark.exhaustive, pytest.mark.timeout(1800)]


@pytest.mark.parametrize("seed", [0, 3, 6, 9])
@pytest.mark.parametrize("scenario", [VariedScenario, FailoverScenario, RepairScenario])
def test_failovers_and_repairs_make_nothing_worse(scenario, seed):
    scenario(seed).run()


# The later mutants can need many seeds, because each change of timing moves their races.
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.mutate.__name__)
def test_simulation_detects_the_mutant(mutant, monkeypatch):
    mutant.mutate(monkeypatch)
    for seed in mutant.seeds:
        try:
            mutant.scenario(seed, settings=mutant.settings).run()
        except AssertionError as error:
            if str(error).startswith(rule_of(mutant.invariant)):
                return
    pytest.fail(f"no seed of {mutant.seeds} failed as expected")
