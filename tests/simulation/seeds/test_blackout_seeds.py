"""Seeds in which all nodes lose their page cache. `scripts/soak cluster --blackouts` runs many more."""

from __future__ import annotations

import pytest

from millstream.broker.controller import broker_registry, power_failures
from millstream.broker.metadata import ReplicaState
from simulation.invariants.checker import rule_of
from simulation.scenarios.blackout import (
    BlackoutScenario,
    a_committed_record_on_any_returning_disk_is_kept,
    every_partition_gets_a_leader_when_all_replicas_are_back,
)

pytestmark = pytest.mark.exhaustive

MUTANT_SEEDS = range(7, 50)


def the_last_node_to_start_leads(patch):
    patch.setattr(broker_registry, "mark_power_failure", lambda *arguments: arguments[-1])


def a_short_log_waits_for_its_files(patch):
    patch.setattr(power_failures, "_HAS_LOG", (ReplicaState.WHOLE,))


@pytest.mark.parametrize("seed", range(2))
def test_cluster_returns_with_all_that_its_disks_have(seed):
    BlackoutScenario(seed).run()


@pytest.mark.parametrize(
    ("mutate", "invariant"),
    [
        (the_last_node_to_start_leads, a_committed_record_on_any_returning_disk_is_kept),
        (a_short_log_waits_for_its_files, every_partition_gets_a_leader_when_all_replicas_are_back),
    ],
)
def test_invariant_detects_its_mutant(mutate, invariant, monkeypatch):
    mutate(monkeypatch)
    for seed in MUTANT_SEEDS:
        try:
            BlackoutScenario(seed).run()
        except AssertionError as error:
            if str(error).startswith(rule_of(invariant)):
                return
    pytest.fail(f"no seed of {MUTANT_SEEDS} failed as expected")
