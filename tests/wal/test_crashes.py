"""Simulated crashes: the guarantees of `simulation.scenarios.journal` hold after a crash at any disk operation.

`scripts/soak wal` runs the same scenario with many more seeds.
"""

from __future__ import annotations

import pytest
from simulation import SimulatedCrash, SimulatedFilesystem
from simulation.machines.file_content import SimulatedContent
from simulation.scenarios.journal import TINY_LIMITS, JournalScenario, run_journal_seed
from support.exhaustive import mostly_exhaustive

from millstream.wal import Journal

SEEDS = 400
SEEDS_PER_TEST = 200


@pytest.mark.slow
@pytest.mark.parametrize("prepares", [False, True])
@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, SEEDS, SEEDS_PER_TEST)))
def test_committed_entries_survive_random_crashes(first_seed: int, prepares: bool) -> None:
    crashes = 0
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        try:
            crashes += run_journal_seed(seed, prepares=prepares, salts=seed % 4 > 0)
        except Exception as error:
            raise AssertionError(f"seed {seed} of run_journal_seed: {error}") from error
    assert crashes >= SEEDS_PER_TEST * 3


def run_all_operations(disk: SimulatedFilesystem, trimmed_and_committed: list[int]) -> None:
    """Run a fixed sequence of operations that includes every kind of disk operation a journal performs."""
    for prepares in (False, True, False):
        journal = Journal.open(disk, "a/b/journal", TINY_LIMITS)
        for _ in range(12):
            journal.enqueue(1, [b"%d:" % journal.next_sequence, bytes(1400)])
            trimmed_and_committed[1] = journal.commit()
            while prepares and journal.wants_spare:
                journal.prepare()
        trimmed_and_committed[0] = max(trimmed_and_committed[0], journal.durable_sequence - 3)
        journal.trim(trimmed_and_committed[0])
        for _ in range(5):
            journal.enqueue(2, [b"%d:" % journal.next_sequence])
            trimmed_and_committed[1] = journal.commit()
        journal.close()


def count_operations() -> int:
    disk = SimulatedFilesystem()
    run_all_operations(disk, [1, 0])
    kinds = {operation for operation, _ in disk.trace}
    assert kinds == {"make_directory", "create", "write", "datasync", "rename", "sync_directory", "truncate", "remove"}
    return disk.operations


@pytest.mark.exhaustive
@pytest.mark.parametrize("crash", ["power_loss", "kill", "kill then power_loss"])
def test_committed_entries_survive_a_crash_at_every_operation(crash: str) -> None:
    for operation in range(1, count_operations() + 1):
        for seed in range(6):
            disk = SimulatedFilesystem(seed)
            disk.crash_at = operation
            trimmed_and_committed = [1, 0]
            with pytest.raises(SimulatedCrash):
                run_all_operations(disk, trimmed_and_committed)
            first, last = trimmed_and_committed

            if crash != "power_loss":
                disk = disk.kill()
            if crash == "kill then power_loss":
                Journal.open(disk, "a/b/journal", TINY_LIMITS)
            if crash != "kill":
                disk = disk.power_loss()
            journal = Journal.open(disk, "a/b/journal", TINY_LIMITS)

            found = {entry.sequence: bytes(entry.payload) for entry in journal.replay()}
            details = f"operation {operation}, seed {seed}: {min(found, default=0)}..{max(found, default=0)}"
            assert journal.durable_sequence >= last, details
            assert set(range(first, last + 1)) <= set(found), details
            assert all(payload.startswith(b"%d:" % sequence) for sequence, payload in found.items()), details


def test_committed_entries_survive_when_recovery_crashes() -> None:
    for seed in range(60):
        scenario = JournalScenario(seed)
        scenario.run_until_crash(operations_max=60)
        for operation in range(1, 12):
            scenario.disk.crash_at = operation
            try:
                scenario.check()
                break
            except SimulatedCrash:
                scenario.crash()
        scenario.disk.crash_at = None
        scenario.check()


class _ContentWithoutSync(SimulatedContent):
    """A disk on which a sync has no effect."""

    def sync(self) -> None:
        pass

    def sync_range(self, position: int, length: int) -> None:
        pass


def test_scenario_detects_lost_entries_when_syncs_have_no_effect(monkeypatch: pytest.MonkeyPatch) -> None:
    """Checks the scenario itself: it must detect lost entries when syncs have no effect."""
    monkeypatch.setattr("simulation.machines.filesystem.SimulatedContent", _ContentWithoutSync)
    with pytest.raises(Exception, match=r"are missing|damaged|header"):
        for seed in range(50):
            run_journal_seed(seed)


def test_scenario_is_deterministic_when_the_seed_is_the_same() -> None:
    first, second = JournalScenario(11), JournalScenario(11)
    for scenario in (first, second):
        for _ in range(3):
            scenario.run_until_crash(operations_max=50)
    assert first.disk.rng.random() == second.disk.rng.random()
    assert first.sent == second.sent
    assert first.committed == second.committed
