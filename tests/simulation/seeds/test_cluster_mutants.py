"""The cluster simulation detects bugs: with each mutant, one of a few seeds fails."""

from __future__ import annotations

import pytest

from simulation.invariants import transactions as invariants_of_transactions
from simulation.invariants import users as invariants_of_users
from simulation.invariants.checker import rule_of
from simulation.mutants.cluster import MUTANTS, Mutant
from simulation.scenarios.scenario import Scenario

SEEDS_MAX = 40
FAULTS_MAX = 6


def test_each_invariant_of_transactions_and_users_detects_a_mutant() -> None:
    detected = {rule for mutant in MUTANTS for rule in mutant.rules}
    assert detected >= {*invariants_of_transactions.INVARIANTS, *invariants_of_users.INVARIANTS}


@pytest.mark.exhaustive
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.mutate.__name__)
def test_simulation_detects_the_mutant(mutant: Mutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.mutate(monkeypatch)
    for seed in range(mutant.first_seed, mutant.first_seed + SEEDS_MAX):
        try:
            Scenario(
                seed,
                start_clients=mutant.start_clients,
                faults_max=FAULTS_MAX,
                kinds=mutant.kinds,
                settings=mutant.settings,
                controllers=mutant.controllers,
            ).run()
        except AssertionError as error:
            if all(rule_of(invariant) in str(error) for invariant in mutant.rules):
                return
    pytest.fail(f"no seed of {SEEDS_MAX} failed as expected")
