"""Short runs of the history checker. `scripts/soak histories` runs longer ones, with any seed."""

from __future__ import annotations

import asyncio

import pytest

from histories.clients import COMMANDS, ClientProgram
from histories.cluster import Broker, Shape
from histories.plan import SHAPES, Plan, all_features, features_in, plan_of
from histories.runner import Options, run_plan

# Without groups: after a lost response, they wait 45 s for a member that does not exist.
FEATURES = ("appends", "transactions", "compaction", "retention", "checkpoints", "deletions", "kills", "requests")
PLANS = {
    "one node": Plan(1, Shape(1), (*FEATURES, "backups", "several_topics")),
    "three nodes": Plan(2, Shape(3), (*FEATURES, "moves", "several_topics")),
    "sick nodes": Plan(3, Shape(3), ("appends", "transactions", "checkpoints", "sick_nodes")),
}


@pytest.mark.exhaustive
@pytest.mark.parametrize("plan", PLANS.values(), ids=PLANS)
def test_history_of_real_clients_has_no_anomaly(plan, tmp_path):
    if not all(all_features()[name].fits(plan.shape, Broker()) for name in plan.features):
        pytest.skip("needs Linux and a C compiler")
    clients = [ClientProgram(name, tmp_path / f"{name}.log") for name in COMMANDS]

    async def run():
        try:
            return await run_plan(plan, clients, tmp_path, Options(seconds=20))
        finally:
            for client in clients:
                await client.stop()

    verdict = asyncio.run(run())

    assert not verdict.anomalies, f"{verdict.explanation()}\nSee {tmp_path}"


def test_seeds_combine_every_workload_with_every_fault():
    plans = [plan_of(seed, Broker()) for seed in range(150)]
    pairs = {(one, other) for plan in plans for one in plan.features for other in plan.features}
    workloads = features_in("workloads")
    possible = [name for name, each in all_features().items() if any(each.fits(shape, Broker()) for shape in SHAPES)]
    assert {(workload, other) for workload in workloads for other in possible} <= pairs
