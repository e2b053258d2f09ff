"""Neither crashes nor a damaged file beside the records change what a log answers or deletes.

`scripts/soak log --derived` and `--side-files` run many more seeds.
"""

from __future__ import annotations

import pytest
from support.exhaustive import mostly_exhaustive
from support.log.derived_scenario import run_derived_seed
from support.log.side_files import run_side_files_seed

from millstream.broker.log import LeaderEpochs, Segment
from millstream.broker.log.checkpoint.checkpoint_files import CheckpointFiles
from millstream.broker.log.producers import producer_snapshots
from millstream.broker.log.producers.producer_snapshots import ProducerSnapshots
from millstream.broker.log.recovery import recovery
from millstream.broker.log.segments.leader_epochs import StoredEpochs
from millstream.broker.log.segments.log_segments import LogSegments

pytestmark = pytest.mark.slow

SEEDS_PER_TEST = 40


@pytest.mark.parametrize("first_seed", mostly_exhaustive(range(0, 160, SEEDS_PER_TEST)))
def test_derived_state_agrees_with_the_batches_after_crashes(first_seed):
    for seed in range(first_seed, first_seed + SEEDS_PER_TEST):
        try:
            run_derived_seed(seed)
        except Exception as error:
            raise AssertionError(f"seed {seed} of run_derived_seed: {error}") from error


@pytest.mark.parametrize("seed", mostly_exhaustive(range(6)))
def test_log_stays_whole_when_any_file_beside_the_records_is_damaged(seed):
    assert run_side_files_seed(seed) > 20


def _delete_snapshots_at_once(segments, paths, delete_later=LogSegments.delete_later):
    for path in paths:
        if path.endswith(".snapshot"):
            segments.disk.remove(path)
        delete_later(segments, [path])


def _snapshot_only_if_loaded(snapshots, segments, end_offset, take_snapshot=ProducerSnapshots.take_snapshot):
    if snapshots.states is not None:
        take_snapshot(snapshots, segments, end_offset)


def _remove_deleted_segments(segments, start_offset, recovery_point):
    count = recovery._segments_below(segments, start_offset)
    if count and segments[count].base_offset > recovery_point:
        segments[count].disk.remove(f"{segments[count].stem}.snapshot")
    return count


def _believe_epochs(stored, epochs, *_):
    epochs.truncate_from_end(stored.end_offset)
    return epochs


def _believe_transaction_index(segment, *_):
    segment.transaction_index.is_checked = True


# The scenario, what it must report, and the patch.
MUTANTS = {
    "the time index gives the age": (
        run_derived_seed,
        "largest timestamp|young records",
        (Segment, "_find_newest", lambda segment: (segment.time_index.last(), True)),
    ),
    "recovery skips deleted segments and the snapshot after them": (
        run_derived_seed,
        "forgotten",
        (recovery, "_deleted_count", _remove_deleted_segments),
    ),
    "retention removes snapshots at once": (
        run_derived_seed,
        "forgotten",
        (LogSegments, "delete_later", _delete_snapshots_at_once),
    ),
    "a roll after a truncation has no snapshot": (
        run_derived_seed,
        "forgotten",
        (ProducerSnapshots, "take_snapshot", _snapshot_only_if_loaded),
    ),
    "records return without their epochs": (
        run_derived_seed,
        "leader epoch",
        (StoredEpochs, "_checked", _believe_epochs),
    ),
    "checkpoints have no checksum": (
        run_side_files_seed,
        "-checkpoint",
        (CheckpointFiles, "_read_all", lambda *_: None),
    ),
    "leader epochs have no checksum": (run_side_files_seed, "leader-epoch", (LeaderEpochs, "checksum", lambda *_: 0)),
    "searches believe the time index": (
        run_side_files_seed,
        "timeindex",
        (Segment, "time_floor", lambda segment, timestamp: segment.time_index.last_two(0, timestamp)[1][1]),
    ),
    "reads believe the transaction index": (
        run_side_files_seed,
        "txnindex",
        (producer_snapshots, "check_transaction_index", _believe_transaction_index),
    ),
}
# Where the search begins, if the first seeds do not detect the mutant.
FIRST_SEEDS = {
    "recovery skips deleted segments and the snapshot after them": 231,
    "retention removes snapshots at once": 77,
    "a roll after a truncation has no snapshot": 49,
    "records return without their epochs": 36,
    "searches believe the time index": 3,
}


@pytest.mark.exhaustive
@pytest.mark.parametrize("mutant", MUTANTS)
def test_scenario_detects_the_mutant(mutant, monkeypatch):
    run, report, patch = MUTANTS[mutant]
    first_seed = FIRST_SEEDS.get(mutant, 0)
    monkeypatch.setattr(*patch)
    with pytest.raises(AssertionError, match=report):
        for seed in range(first_seed, first_seed + (600 if run is run_derived_seed else 30)):
            run(seed)
