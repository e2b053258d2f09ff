"""Seeds with an operator who loses and returns files. `scripts/soak cluster --operator` runs many more."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from simulation.mutants.operator import MUTANTS, OperatorMutant
from simulation.scenarios.operator import LostDirectoriesScenario, run_operator_seed

SEEDS_PER_TEST = 2
MUTANT_SEEDS_MAX = 40
# The leader had lost power before its follower was killed; it had restarted with an empty disk; the first election of a
# cluster counted the vote of an empty disk.
SEEDS_THAT_FAILED = (200234, 200263, 300150)


@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, 6, SEEDS_PER_TEST)))
def test_cluster_keeps_everything_that_operators_leave(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        run_operator_seed(seed)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", mostly_exhaustive(SEEDS_THAT_FAILED))
def test_complete_replica_leads_and_committed_metadata_stay(seed: int) -> None:
    run_operator_seed(seed)


@pytest.mark.exhaustive
def test_records_stay_when_the_only_node_with_their_directory_starts_last() -> None:
    LostDirectoriesScenario(0).run()


@pytest.mark.exhaustive
def test_runs_with_the_same_seed_are_identical() -> None:
    assert run_operator_seed(3) == run_operator_seed(3)


@pytest.mark.exhaustive
@pytest.mark.parametrize("mutant", MUTANTS, ids=lambda mutant: mutant.mutate.__name__)
def test_simulation_detects_the_mutant(mutant: OperatorMutant, monkeypatch: pytest.MonkeyPatch) -> None:
    mutant.mutate(monkeypatch)
    for seed in range(mutant.first_seed, mutant.first_seed + MUTANT_SEEDS_MAX):
        try:
            mutant.scenario(seed).run()
        except AssertionError as error:
            if mutant.violated in str(error):
                return
    pytest.fail(f"no seed of {MUTANT_SEEDS_MAX} failed as expected")
