"""Seeded simulations of complete clusters. `scripts/soak raft` runs many more seeds."""

from __future__ import annotations

from math import inf

import pytest
from support.exhaustive import mostly_exhaustive
from support.raft.divergent_log_scenario import DivergentLogScenario
from support.raft.linearizability import Operation, is_linearizable
from support.raft.old_copies_scenario import OldCopiesScenario
from support.raft.scenario import Scenario

SEEDS = 150
DIVERGENT_LOG_SEEDS = 100
OLD_COPIES_SEEDS = 30
SEEDS_PER_TEST = 10


@pytest.mark.slow
@pytest.mark.parametrize("first", mostly_exhaustive(range(0, SEEDS, SEEDS_PER_TEST)))
def test_invariants_hold_at_every_step(first: int) -> None:
    for seed in range(first, first + SEEDS_PER_TEST):
        Scenario(seed).run()


@pytest.mark.slow
@pytest.mark.parametrize("first", mostly_exhaustive(range(0, DIVERGENT_LOG_SEEDS, SEEDS_PER_TEST)))
def test_invariants_hold_when_logs_diverge_frequently(first: int) -> None:
    for seed in range(first, first + SEEDS_PER_TEST):
        DivergentLogScenario(seed).run()


@pytest.mark.exhaustive
@pytest.mark.parametrize("first", mostly_exhaustive(range(0, OLD_COPIES_SEEDS, SEEDS_PER_TEST)))
def test_histories_stay_equal_when_most_disks_are_old_copies(first: int) -> None:
    for seed in range(first, first + SEEDS_PER_TEST):
        OldCopiesScenario(seed).run()


def test_simulation_is_deterministic_when_the_seed_is_the_same() -> None:
    one, other = Scenario(7).run(), Scenario(7).run()
    assert one.cluster.digests == other.cluster.digests
    assert one.cluster.steps == other.cluster.steps
    assert one.histories == other.histories


@pytest.mark.exhaustive
@pytest.mark.slow
def test_scenarios_include_all_kinds_of_operations() -> None:
    """The invariants are meaningful only if the scenarios include all these operations."""
    runs = [Scenario(seed).run() for seed in range(1000, 1020)]
    assert sum(len(run.cluster.observer.leaders) for run in runs) > 40
    assert sum(len(run.cluster.observer.history) for run in runs) > 300
    assert sum(len(history) for run in runs for history in run.histories.values()) > 300
    assert any(not each.is_write for run in runs for each in run.histories["x"])
    assert any(node.disk.current.snapshot().index for run in runs for node in run.cluster.nodes.values())
    assert any(len(run.cluster.nodes) > len(run.cluster.bootstrap.members()) for run in runs)


class TestLinearizability:
    """Tests of the linearizability checker itself."""

    def test_consecutive_operations_are_linearizable(self) -> None:
        assert is_linearizable([Operation(True, "a", 0, 1), Operation(False, "a", 2, 3)])

    def test_stale_read_is_not_linearizable(self) -> None:
        assert not is_linearizable([Operation(True, "a", 0, 1), Operation(False, "", 2, 3)])

    def test_read_during_a_write_may_return_the_old_or_new_value(self) -> None:
        for value in ("", "a"):
            assert is_linearizable([Operation(True, "a", 0, 3), Operation(False, value, 1, 2)])

    def test_later_read_must_not_return_an_older_value(self) -> None:
        history = [Operation(True, "a", 0, 9), Operation(False, "a", 1, 2), Operation(False, "", 3, 4)]
        assert not is_linearizable(history)

    def test_write_without_a_response_may_take_effect_late_or_never(self) -> None:
        unknown = Operation(True, "a", 0, inf)
        assert is_linearizable([unknown, Operation(False, "", 5, 6), Operation(False, "a", 7, 8)])
        assert is_linearizable([unknown, Operation(False, "", 5, 6)])

    def test_lost_acknowledged_write_is_not_linearizable(self) -> None:
        history = [Operation(True, "a", 0, 1), Operation(True, "b", 2, 3), Operation(False, "a", 4, 5)]
        assert not is_linearizable(history)
