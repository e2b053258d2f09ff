"""Seeds of the cluster simulation. `scripts/soak cluster` runs many more.

`test_cluster_scenarios.py` contains scenarios for the failures that it found.
"""

from __future__ import annotations

import _thread
import os
import random
import subprocess
import sys
import time
from pathlib import Path
from types import FrameType
from typing import Any

import pytest
from support.exhaustive import mostly_exhaustive

from simulation.scenarios.layout import run_layout_seed
from simulation.scenarios.scenario import StartClients, run_cluster_seed
from simulation.workloads.consumer_groups import GROUP_SETTINGS, start_group_members
from simulation.workloads.expiring_topics import EXPIRING_SETTINGS, start_expiring_clients
from simulation.workloads.mirrored_topics import start_mirror_clients
from simulation.workloads.share_groups import SHARE_SETTINGS, start_share_members, start_workers
from simulation.workloads.tiered_topics import TIERED_SETTINGS, start_tiered_clients
from simulation.workloads.transactions import start_transactional_clients
from simulation.workloads.users import SECURE_SETTINGS, start_users
from simulation.workloads.workload import start_clients

PROJECT = Path(__file__).resolve().parents[3]
# Further seeds belong to `scripts/soak cluster`.
SEEDS = 10
SEEDS_PER_TEST = 5
SEEDS_OF_OTHER_CLIENTS = range(5)
# Short runs with few faults: many of them find as many bugs as a few long ones.
FAULTS_MAX = 3


@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, SEEDS, SEEDS_PER_TEST)))
def test_cluster_keeps_all_invariants_under_faults(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        run_cluster_seed(seed, faults_max=FAULTS_MAX)


@pytest.mark.exhaustive
@pytest.mark.parametrize("first_seed", range(0, SEEDS, SEEDS_PER_TEST))
def test_transactions_keep_all_invariants_under_faults(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        run_cluster_seed(seed, start_clients=start_transactional_clients, faults_max=FAULTS_MAX)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", SEEDS_OF_OTHER_CLIENTS)
def test_revoked_users_write_nothing_and_quotas_hold_under_faults(seed: int) -> None:
    run_cluster_seed(seed, start_clients=start_users, settings=SECURE_SETTINGS, faults_max=FAULTS_MAX)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", SEEDS_OF_OTHER_CLIENTS)
def test_partitions_of_a_consumer_group_have_one_member_at_a_time_under_faults(seed: int) -> None:
    run_cluster_seed(seed, start_clients=start_group_members, settings=GROUP_SETTINGS, faults_max=FAULTS_MAX)


@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, 6, 2)))
def test_share_group_accepts_every_record_once_under_faults(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + 2):
        run_cluster_seed(seed, start_clients=start_share_members, settings=SHARE_SETTINGS, faults_max=FAULTS_MAX)


@pytest.mark.exhaustive
@pytest.mark.parametrize("first_seed", range(0, 6, 2))
def test_no_job_is_early_or_lost_under_faults(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + 2):
        run_cluster_seed(seed, start_clients=start_workers, settings=SHARE_SETTINGS, faults_max=FAULTS_MAX)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", SEEDS_OF_OTHER_CLIENTS)
def test_copy_of_another_cluster_can_be_taken_over_under_faults(seed: int) -> None:
    run_cluster_seed(seed, start_clients=start_mirror_clients, faults_max=FAULTS_MAX)


@pytest.mark.exhaustive
@pytest.mark.parametrize("first_seed", range(0, 6, 2))
def test_separate_controllers_and_simultaneous_starts_keep_all_invariants(first_seed: int) -> None:
    for seed in range(first_seed, first_seed + 2):
        run_layout_seed(seed, faults_max=FAULTS_MAX)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", range(4000, 4008))
def test_small_replication_windows_keep_all_invariants_under_faults(seed: int) -> None:
    """The clients of the simulation write too little to fill the default windows."""
    start, settings = (
        (start_clients, {}),
        (start_transactional_clients, {}),
        (start_expiring_clients, EXPIRING_SETTINGS),
        (start_tiered_clients, TIERED_SETTINGS),
    )[seed % 4]
    rng = random.Random(seed)
    windows = {
        "replica.fetch.max.bytes": rng.choice(("0", "200", "2000")),
        "replica.fetch.response.max.bytes": rng.choice(("0", "500", "5000")),
    }
    run_cluster_seed(seed, start_clients=start, settings={**settings, **windows}, faults_max=FAULTS_MAX)


@pytest.mark.exhaustive
def test_runs_are_identical_only_when_they_have_the_same_seed() -> None:
    run = run_cluster_seed(7, faults_max=FAULTS_MAX)
    assert run_cluster_seed(7, faults_max=FAULTS_MAX) == run
    assert run_cluster_seed(8, faults_max=FAULTS_MAX).trace != run.trace


@pytest.mark.exhaustive
def test_runs_with_the_same_seed_are_identical_in_different_processes() -> None:
    """String hashes and object addresses differ between processes. The order of events must not depend on them."""
    traces = {_traces_of_a_process(hash_seed) for hash_seed in ("1", "2")}
    assert len(traces) == 1


def _traces_of_a_process(hash_seed: str) -> str:
    program = (
        "from simulation.scenarios.scenario import run_cluster_seed\n"
        "from simulation.workloads.transactions import start_transactional_clients\n"
        "from simulation.workloads.workload import start_clients\n"
        "for start in start_clients, start_transactional_clients:\n"
        f"  for seed in range(2): print(run_cluster_seed(seed, start_clients=start, faults_max={FAULTS_MAX}).trace)"
    )
    path = os.pathsep.join([str(PROJECT), str(PROJECT / "tests")])
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": path}
    done = subprocess.run([sys.executable, "-c", program], env=environment, capture_output=True, text=True, check=True)
    return done.stdout


# They note the time, and do not affect a run. Hypothesis measures the garbage collector in all tests.
OBSERVERS = {"logging", "hypothesis"}


@pytest.mark.exhaustive
@pytest.mark.parametrize("start", [start_clients, start_transactional_clients, start_mirror_clients])
def test_run_uses_no_real_time_threads_or_random_numbers(start: StartClients) -> None:
    """Otherwise, its result could depend on the load of the computer."""
    real: set[Any] = {time.time, time.time_ns, time.monotonic, time.monotonic_ns}
    real |= {time.perf_counter, time.perf_counter_ns}
    real |= {time.process_time, time.thread_time, time.sleep, os.urandom, _thread.start_new_thread}
    used: set[str] = set()

    def observe(frame: FrameType, event: str, called: Any) -> None:
        if event == "c_call" and called in real and not OBSERVERS & set(Path(frame.f_code.co_filename).parts):
            used.add(f"{called.__name__} in {frame.f_code.co_filename}:{frame.f_lineno}")

    sys.setprofile(observe)
    try:
        run_cluster_seed(3, start_clients=start, faults_max=FAULTS_MAX)
    finally:
        sys.setprofile(None)
    assert not used
