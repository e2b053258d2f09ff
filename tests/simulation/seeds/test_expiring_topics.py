"""On each replica, derived state agrees with the batches while records expire and nodes fail."""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.broker.log import Segment
from simulation.invariants.derived_state import RULE
from simulation.scenarios.scenario import run_cluster_seed
from simulation.workloads.expiring_topics import EXPIRING_SETTINGS, start_expiring_clients


def run(seed):
    run_cluster_seed(seed, start_clients=start_expiring_clients, settings=EXPIRING_SETTINGS, faults_max=6)


@pytest.mark.parametrize("seed", mostly_exhaustive(range(6)))
def test_derived_state_agrees_with_the_batches_under_faults(seed):
    run(seed)


@pytest.mark.exhaustive
def test_simulation_detects_an_age_that_only_the_time_index_has_given(monkeypatch):
    monkeypatch.setattr(Segment, "_find_newest", lambda segment: (segment.time_index.last(), True))
    with pytest.raises(AssertionError, match=RULE):
        for seed in range(40):
            run(seed)
