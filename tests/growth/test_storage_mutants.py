"""The rows about storage notice deliberate mistakes, which proves that their sizes are large enough."""

from __future__ import annotations

import pytest

from growth import rows_of_background_work, rows_of_logs, rows_of_partitions
from millstream.broker.log import SegmentSource
from millstream.broker.log.checkpoint.checkpoint_files import CheckpointFiles
from millstream.broker.log.producers.idle_producers import ProducerLimit
from millstream.broker.log.producers.producer_snapshots import ProducerSnapshots
from millstream.broker.log.recovery.opening import LogOpening

pytestmark = pytest.mark.exhaustive

ROWS = {str(row): row for row in (*rows_of_logs.ROWS, *rows_of_partitions.ROWS, *rows_of_background_work.ROWS)}


def each_log_rewrites_the_checkpoint_files(patch):
    def one_by_one(write):
        return lambda files, disk, logs: [write(files, disk, [each]) for each in logs]

    patch.setattr(CheckpointFiles, "lower", one_by_one(CheckpointFiles.lower))
    patch.setattr(CheckpointFiles, "restarted", one_by_one(CheckpointFiles.restarted))


def replay_truncates_one_log_after_the_other(patch):
    patch.setattr(LogOpening, "prepare_truncations", lambda opening, entries: None)


def limit_sums_the_producers_of_all_partitions(patch):
    set_count = ProducerLimit.set_count

    def count_all(limit, producers, count):
        set_count(limit, producers, count)
        members = vars(limit).setdefault("members", set())
        members.add(producers)
        sum(map(len, members))

    patch.setattr(ProducerLimit, "set_count", count_all)


def roll_checks_all_snapshots(patch):
    drop_superseded = ProducerSnapshots._drop_superseded

    def check_all(snapshots, segments):
        snapshots._replacements = -1
        drop_superseded(snapshots, segments)

    patch.setattr(ProducerSnapshots, "_drop_superseded", check_all)


def upload_reads_the_producers_from_older_segments(patch):
    patch.setattr(SegmentSource, "needs_earlier_producers", False)


@pytest.mark.parametrize(
    ("mutant", "row", "cost"),
    [
        (each_log_rewrites_the_checkpoint_files, "replace_a_disk_by_partitions", "written_bytes"),
        (replay_truncates_one_log_after_the_other, "replace_a_disk_by_partitions", "written_bytes"),
        (limit_sums_the_producers_of_all_partitions, "first_write_after_a_restart_by_partitions", "calls"),
        (roll_checks_all_snapshots, "roll_by_segments", "calls"),
        (upload_reads_the_producers_from_older_segments, "upload_all_with_plain_producers_by_segments", "read_bytes"),
    ],
)
def test_row_fails_with_the_mistake(mutant, row, cost, monkeypatch):
    mutant(monkeypatch)
    assert any(excess.startswith(cost) for excess in ROWS[row].excesses())
