"""Clusters in which requests wait for the budget, and most writes take several event-loop iterations.

The clients of the simulation write small records, so the limits are lower here."""

from __future__ import annotations

import pytest

from millstream.broker.log.replica import appending
from millstream.broker.network import connection, frame_reader, produce_bursts, request_budget
from millstream.broker.partition import write_scheduler
from simulation.scenarios.scenario import run_cluster_seed
from simulation.workloads.transactions import start_transactional_clients
from simulation.workloads.workload import start_clients

pytestmark = pytest.mark.exhaustive


@pytest.mark.parametrize("seed", range(3000, 3008))
def test_cluster_keeps_all_invariants_under_faults(seed, monkeypatch):
    monkeypatch.setattr(appending, "PART_BYTES", 50)
    monkeypatch.setattr(write_scheduler, "WRITE_MS_MAX", 0)
    monkeypatch.setattr(produce_bursts, "BURST_MS_MAX", 0)
    monkeypatch.setattr(frame_reader, "BURST_BYTES_MIN", 0)
    for module in (connection, frame_reader, request_budget):
        monkeypatch.setattr(module, "FREE_BYTES_MAX", 150)
    start = start_transactional_clients if seed % 2 else start_clients
    run_cluster_seed(seed, start_clients=start, faults_max=8, settings={"queued.max.request.bytes": "2000"})
