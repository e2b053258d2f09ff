"""Syncs of the journal overlap on a slow disk: what that gains, where it stays off, and what survives a crash."""

from __future__ import annotations

import errno
from functools import partial
from statistics import mean, median

import pytest
from support.exhaustive import mostly_exhaustive

from millstream.wal import RUNNING_COMMITS_MAX, Journal
from simulation.faults.scarce_resources import RationedDisk
from simulation.machines.blocking import SYNCS, WRITES
from simulation.machines.process_loop import SimulatedWorker
from simulation.scenarios.commit import CommitScenario
from simulation.scenarios.scenario import Scenario
from simulation.workloads import workload

SYNC_S = 0.01


def loaded(seed=0, sync_s=SYNC_S, **options):
    scenario = CommitScenario(seed, **options)
    scenario.machine.disk_delays.slow_down(SYNCS, sync_s, spread=0.3)
    scenario.load(40 * sync_s, per_s=5 / sync_s)
    return scenario


@pytest.mark.parametrize("per_s", [500, 5000])
def test_entry_waits_for_little_more_than_one_sync_when_the_disk_is_slow(per_s):
    scenario = CommitScenario(0)
    scenario.machine.disk_delays.slow_down(SYNCS, SYNC_S)
    scenario.load(0.5, per_s=per_s)
    assert median(scenario.waits_s[-100:]) < 1.15 * SYNC_S
    assert len(scenario.commits_s) > 0.5 / SYNC_S
    assert scenario.committer.activity().ended_count - len(scenario.commits_s) in (0, 1), "the loop may not know yet"
    assert median(scenario.commits_s) == pytest.approx(SYNC_S)
    scenario.cut_power_and_check()


@pytest.mark.parametrize("options", [{"sync_s": 0.001}, {"sync_s": 0.15}, {"is_salted": False}], ids=str)
def test_nothing_overlaps_when_the_disk_is_fast_or_nearly_sick_or_the_format_is_old(options):
    scenario = loaded(**options)
    assert scenario.running_max == 1
    scenario.cut_power_and_check()


def test_overlap_ends_when_the_disk_becomes_fast():
    scenario = loaded()
    scenario.machine.disk_delays.slow_down(SYNCS, 0.0015)
    scenario.load(0.05)
    assert scenario.running_max > 1
    scenario.running_max = 0
    scenario.load(0.1, per_s=2000)
    assert scenario.running_max == 1
    scenario.cut_power_and_check()


@pytest.mark.parametrize(
    ("count", "within_s"), mostly_exhaustive([(1, SYNC_S), (1, 0.02), (1, 0.007), (1, 0.004), (12, 0.1), (30, 0.1)])
)
def test_entries_wait_no_longer_when_the_disk_serialises_or_limits_syncs(count, within_s):
    def mean_wait_s(is_salted):
        scenario = CommitScenario(0, is_salted=is_salted)
        scenario.machine.disk_delays = RationedDisk(scenario.machine, sync_s=SYNC_S, count=count, within_s=within_s)
        scenario.load(6, per_s=400)
        scenario.cut_power_and_check()
        return mean(scenario.waits_s[1200:])

    assert mean_wait_s(is_salted=True) < 1.03 * mean_wait_s(is_salted=False)


def test_wait_behind_other_syncs_is_not_reported_when_the_disk_suddenly_serialises_them():
    scenario = loaded()
    scenario.machine.disk_delays = RationedDisk(scenario.machine, sync_s=1, count=1, within_s=1)
    scenario.load(0.1)
    for _ in range(100):
        scenario.world.run_for(0.1)
        assert scenario.committer.activity().waiting_ms <= 1000
    assert max(scenario.commits_s) > 3
    scenario.cut_power_and_check()


def test_one_hanging_sync_is_reported_and_holds_back_all_later_entries():
    scenario = loaded()
    delays, journal = scenario.machine.disk_delays, scenario.journal
    delays.hang(SYNCS)
    before = journal.begun_sequence
    while journal.begun_sequence == before:
        scenario.load(0.0001, per_s=5000)
    delays.slow_down(SYNCS, SYNC_S)

    scenario.load(1)

    assert len(scenario.waits_s) == before
    assert 1 < len(journal._running) <= RUNNING_COMMITS_MAX
    assert scenario.committer.activity().waiting_ms > 900
    delays.release()
    scenario.world.run_for(0.1)
    assert (len(scenario.waits_s), scenario.committer.activity().waiting_ms) == (journal.next_sequence - 1, 0)
    scenario.cut_power_and_check()


def test_commits_continue_when_the_system_starts_no_more_threads(monkeypatch):
    def refuse(worker, work):
        raise RuntimeError("can't start new thread")

    scenario = CommitScenario(0)
    monkeypatch.setattr(SimulatedWorker, "start", refuse)
    scenario.machine.disk_delays.slow_down(SYNCS, SYNC_S)
    scenario.load(0.4)
    scenario.world.run_for(3 * SYNC_S)
    assert len(scenario.waits_s) == scenario.journal.next_sequence - 1
    scenario.cut_power_and_check()


def is_overtaken(journal):
    return any(commit.has_ended for commit in journal._running)


def run_seed(seed):
    scenario = loaded(seed, segment_bytes=200_000)
    rng, machine = scenario.world.rng, scenario.machine
    machine.disk_delays.slow_down(*rng.choice(((SYNCS, SYNC_S), (WRITES, SYNC_S / 2))), spread=0.45)
    scenario.reference_share = rng.choice((0, 0, 0.03, 0.9))
    scenario.load(rng.uniform(0, 0.15))
    ending = rng.choice(("power loss", "power loss", "failure", "stop", "idle"))
    if ending == "failure":
        machine.disk.fail(rng.choice(("write", "datasync")), errno.EIO, path_part="journal")
        while not scenario.failures:
            scenario.load(0.001)
        acknowledged = len(scenario.waits_s)
        scenario.load(0.05)
        assert (len(scenario.failures), len(scenario.waits_s)) == (1, acknowledged)
    elif ending == "power loss":
        for _ in range(100):
            if not is_overtaken(scenario.journal):
                scenario.load(0.0001, per_s=2000)
        scenario.world.run_for(0.0003)  # acknowledgements reach the event loop
    else:
        if ending == "stop":
            scenario.process.loop.call_soon(scenario.committer.stop)
            scenario.process.loop.call_soon(scenario.journal.close)
        scenario.world.run_for(5)
        assert len(scenario.waits_s) == scenario.journal.durable_sequence == scenario.journal.next_sequence - 1
    scenario.cut_power_and_check()
    return scenario.running_max


@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, 80, 10)))
def test_acknowledged_entries_survive_when_syncs_end_in_any_order(first_seed):
    assert median(map(run_seed, range(first_seed, first_seed + 10))) > 2


@pytest.mark.exhaustive
def test_simulation_detects_a_commit_that_does_not_wait_for_earlier_ones(monkeypatch):
    end = Journal.end_commit
    monkeypatch.setattr(Journal, "end_commit", lambda journal, commit: max(end(journal, commit), commit.last_sequence))
    with pytest.raises(AssertionError, match="an acknowledged entry is lost"):
        for seed in range(150):
            run_seed(seed)


@pytest.mark.exhaustive
def test_cluster_keeps_all_invariants_when_syncs_overlap_and_the_power_fails(monkeypatch):
    monkeypatch.setattr(workload, "PRODUCER_PAUSE_S", 0.01)
    monkeypatch.setattr(workload, "OFFSETS_PAUSE_S", 0.02)
    cuts = []

    def cut_when_overtaken(scenario, process):
        journals = [each.node._storage.journal for each in scenario.cluster.running_nodes if each.has_joined]
        if scenario.seed not in cuts and not scenario.faults.is_healed and any(map(is_overtaken, journals)):
            cuts.append(scenario.seed)
            scenario.world.after(0.001, scenario.faults.start_fault, "blackout")

    for seed in range(40):
        scenario = Scenario(seed, kinds=("network_volumes", "reset", "disk_error"))
        scenario.faults.start_fault("network_volumes")
        scenario.world.after_iteration.append(partial(cut_when_overtaken, scenario))
        scenario.run()
        if len(cuts) == 3:
            return
    pytest.fail(f"syncs overtook each other only with the seeds {cuts}")
