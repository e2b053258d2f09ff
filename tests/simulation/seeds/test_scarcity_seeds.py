"""Seeds in which nothing fails but everything is scarce. `scripts/soak cluster --scarcity` runs many more."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from simulation.invariants.checker import rule_of
from simulation.invariants.scarcity import INVARIANTS
from simulation.mutants.scarcity import MUTANTS
from simulation.scenarios.scarcity import SHORTAGES, ScarcityScenario, run_scarcity_seed

SEEDS_WITH_NARROW_LINKS = [seed for seed in range(50) if "bandwidth" in SHORTAGES[seed % len(SHORTAGES)]]


@pytest.mark.slow
@pytest.mark.parametrize("seed", mostly_exhaustive(range(6)))
def test_busy_cluster_is_only_slow(seed):
    run_scarcity_seed(seed)


@pytest.mark.exhaustive
@pytest.mark.parametrize("invariant", INVARIANTS)
def test_invariant_detects_its_mutant(invariant, monkeypatch):
    MUTANTS[invariant](monkeypatch)

    with pytest.raises(AssertionError, match=f"^{rule_of(invariant)}"):
        for seed in SEEDS_WITH_NARROW_LINKS:
            ScarcityScenario(seed, checked=(invariant,)).run()
