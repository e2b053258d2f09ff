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


@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, SEEDS, SEEDS_PER_TEST)))
def test_acknowledged_records_survive_crashes_at_any_point(first_seed: int) -> None:
    crashes = 0
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        try:
            crashes += run_log_seed(seed)
        except Exception as error:
            raise AssertionError(f"seed {seed} of run_log_seed: {error}") from error
    assert crashes >= SEEDS_PER_TEST * 3


@pytest.mark.exhaustive
def test_acknowledged_records_survive_many_restarts() -> None:
    assert sum(run_log_seed(seed, lives=8, operations_max=200) for seed in range(20)) >= 20 * 6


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
