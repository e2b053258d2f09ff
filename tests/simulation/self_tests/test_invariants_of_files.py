"""Tests for the invariants of files: what may be destroyed, and which refused starts are violations."""

from __future__ import annotations

import pytest
from support.processes.images import TOPIC_ID, cluster_of

from simulation.invariants.files import Losses, a_refused_start_changes_no_file
from simulation.invariants.history import History
from simulation.invariants.run_result import RefusedStart, RunResult


@pytest.mark.parametrize(
    ("lost", "away", "is_spared"),
    [
        ((), (), True),
        ((1,), (), True),
        ((1, 2), (), False),  # node 3 has a replica, but was not in sync
        ((), (1, 2), True),
        ((1,), (2,), False),
    ],
)
def test_records_are_spared_while_an_in_sync_replica_keeps_its_files(
    lost: tuple[int, ...], away: tuple[int, ...], is_spared: bool
) -> None:
    image = cluster_of(3, partitions=[((1, 2, 3), (1, 2), 1)])
    of_lost, of_away = (frozenset((node_id, TOPIC_ID, 0) for node_id in nodes) for nodes in (lost, away))
    losses = Losses(of_lost, {}, of_away)
    assert losses.spare_records_of(image) is is_spared


@pytest.mark.parametrize(
    ("metadata_ends", "is_spared"),
    [
        ({1: 9, 2: 9, 3: 7}, True),
        ({1: 9, 3: 7}, True),  # node 2 lost its log, and has no vote
        ({1: 9, 2: 5, 3: 7}, False),  # node 2 has an old copy, and could elect node 3
        ({1: 9}, False),  # no majority
    ],
)
def test_metadata_is_spared_while_every_majority_knows_it(metadata_ends: dict[int, int], is_spared: bool) -> None:
    assert Losses(frozenset(), metadata_ends).spare_metadata({1, 2, 3}, committed_end=9) is is_spared


def test_refused_start_is_a_violation_when_it_has_changed_a_file() -> None:
    history = History(lambda: 0.0)
    unchanged, changed = RefusedStart(1, "no metadata", ()), RefusedStart(1, "no metadata", ("data/metadata/",))
    assert a_refused_start_changes_no_file(RunResult(history, refused_starts=[unchanged])) is None
    assert a_refused_start_changes_no_file(RunResult(history, refused_starts=[unchanged, changed])) is not None
