"""Thousands of crashes at random changes of the disk. `support.log.scenario` checks the guarantees after each.

`scripts/soak log` runs many more seeds.
"""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive
from support.log import run_log_seed, run_synced_seed

from millstream.broker.log.segments.synced_entries import SegmentSync, SyncedLogs
from millstream.wal import Journal

pytestmark = pytest.mark.slow

SEEDS = 200
SEEDS_PER_TEST = 100

# Each of these seeds fails if one safeguard of the log is removed.
SAFEGUARD_SEEDS = {
    "names of a new log's files are durable before its first record is acknowledged": (2, 5, 34, 35),
    "checkpoints of a deleted partition do not apply to a new one with its name": (81,),
    "a directory is durably renamed before it is removed": (90,),
    "a truncation lowers the recovery point to the start of a batch": (66, 86, 88),
    "a truncation is durable before the next append": (389, 1031, 1286, 1939, 20622),
    "expired segments are kept until the new log start offset is durable": (1250, 11311),
    "a crash does not restore removed producer snapshots": (422, 1824),
    "recovery drops batches whose leader epoch decreases": (1102, 2204),
}


@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, SEEDS, SEEDS_PER_TEST)))
def test_acknowledged_records_survive_crashes_at_any_point(first_seed: int) -> None:
    crashes = 0
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        try:
            crashes += run_log_seed(seed)
        except Exception as error:
            raise AssertionError(f"seed {seed} of run_log_seed: {error}") from error
    assert crashes >= SEEDS_PER_TEST * 3


@pytest.mark.parametrize("safeguard", SAFEGUARD_SEEDS)
def test_acknowledged_records_survive_known_failing_seeds(safeguard: str) -> None:
    for seed in SAFEGUARD_SEEDS[safeguard]:
        run_log_seed(seed)


# Found by the soak test, with eight restarts for each seed.
SEEDS_WITH_MORE_RESTARTS = {
    "recovery writes pages again that a failed sync left in the page cache": (200111, 200186),
    "the log start offset is written before the recovery point": (200159, 200723),
    "the log start offset is kept while the journal restores records below it": (400487, 200647),
    "a truncation below the first segment is older than the synced records": (503217, 601008, 601268, 600297),
    "a truncation is in the journal before it is made": (201269, 400013, 200044),
    "replay moves the log start offset after its last entry": (803866, 903351),
    "files stay removed when a start crashes before its sync": (9607574,),
    "checkpoint files are durable before a start removes segments": (9500982,),
    "the newer batch is used when a producer repeated its sequences": (9300074, 9400563),
}


@pytest.mark.exhaustive
@pytest.mark.parametrize("safeguard", SEEDS_WITH_MORE_RESTARTS)
def test_acknowledged_records_survive_known_failing_seeds_with_more_restarts(safeguard: str) -> None:
    for seed in SEEDS_WITH_MORE_RESTARTS[safeguard]:
        run_log_seed(seed, lives=8, operations_max=200)


@pytest.mark.exhaustive
@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, 100, 50)))
def test_appends_that_only_the_segments_have_survive_crashes_at_any_point(first_seed: int) -> None:
    written_once = 0
    for seed in range(first_seed, first_seed + 50):
        try:
            written_once += run_synced_seed(seed)
        except Exception as error:
            raise AssertionError(f"seed {seed} of run_synced_seed: {error}") from error
    assert written_once >= 400


def test_segments_that_retention_deleted_need_no_sync() -> None:
    run_synced_seed(400)


def _forget_paths(sync: SegmentSync) -> None:
    sync._paths.clear()


def _sync_files_only(sync: SegmentSync) -> None:
    for path, is_directory in sync._paths:
        if not is_directory:
            sync._disk.sync(path)
    sync._paths.clear()


MISSING_SAFEGUARDS = {
    "segments are synced": (SegmentSync, "run", _forget_paths),
    "names of segments are synced": (SegmentSync, "run", _sync_files_only),
    "the journal waits for the sync": (
        Journal,
        "enqueue_reference",
        lambda journal, kind, parts, sync, size, **_: journal.enqueue(kind, parts),
    ),
    "entries before a SYNCED entry are not repeated": (SyncedLogs, "find", lambda synced, identity: None),
}


@pytest.mark.parametrize("safeguard", MISSING_SAFEGUARDS)
def test_scenario_notices_a_missing_safeguard_of_large_appends(safeguard: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(*MISSING_SAFEGUARDS[safeguard])
    with pytest.raises(AssertionError):
        for seed in range(20):
            run_synced_seed(seed)
