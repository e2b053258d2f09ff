"""Clusters in which most appends are only in the segments, as appends of 256 KB are.

The clients of the simulation write small records, so the limit is lower here. `scripts/soak cluster --large` runs
further seeds."""

from __future__ import annotations

import pytest

from millstream.broker.durability import copy_or_sync
from millstream.broker.log.segments.synced_entries import SegmentSync
from simulation.scenarios.scenario import run_cluster_seed
from simulation.workloads.transactions import start_transactional_clients
from simulation.workloads.workload import start_clients

pytestmark = pytest.mark.exhaustive


@pytest.fixture(autouse=True)
def _low_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(copy_or_sync, "SEGMENT_ONLY_BYTES_MIN", 300)


@pytest.mark.parametrize("first_seed", range(2000, 2006, 2))
def test_cluster_keeps_all_invariants_when_the_journal_lacks_appends(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + 2):
        start = start_transactional_clients if seed % 2 else start_clients
        run_cluster_seed(seed, start_clients=start, faults_max=8)


def test_simulation_notices_that_segments_are_not_synced(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SegmentSync, "run", lambda sync: None)
    with pytest.raises(AssertionError):
        for seed in range(2002, 2042):
            run_cluster_seed(seed, faults_max=8)
