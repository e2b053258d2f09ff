"""The table with which an outgoing mirror translates offsets."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from millstream.broker.extensions.mirrors.outgoing.offsets import (
    RUNS_MAX,
    Entry,
    PartitionOffsets,
    joined,
    read_entries,
)
from millstream.broker.extensions.mirrors.outgoing.records import Run
from millstream.protocol.records import Record

KEY = ("orders", "Hl5n0UcfT3iC6kYbNMTd3Q", 0)


def runs_of(shapes: list[tuple[int, int, int]]) -> list[Run]:
    """Each shape: offsets that only the source has, offsets that only the target has, and records that follow."""
    source = target = 0
    runs = []
    for source_gap, target_gap, records in shapes:
        source, target = source + source_gap, target + target_gap
        runs.append(Run(source, target, records))
        source, target = source + records, target + records
    return runs


def read_again(entries: list[Entry]) -> PartitionOffsets:
    [(key, found)] = read_entries(Record(0, 0, key, value) for key, value in entries).items()
    assert key == KEY
    return found


SHAPES = st.lists(st.tuples(st.integers(0, 3), st.integers(0, 3), st.integers(1, 5)), min_size=1, max_size=30)


@given(SHAPES, st.integers(1, 7))
def test_every_offset_leads_to_the_next_record(shapes: list[tuple[int, int, int]], at_once: int) -> None:
    runs = runs_of(shapes)
    table = PartitionOffsets(KEY, {})
    entries: list[Entry] = []
    for start in range(0, len(runs), at_once):
        entries += table.add(joined(runs[start : start + at_once]), lost=0)

    records = [(run.source + index, run.target + index) for run in runs for index in range(run.records)]
    for found in (table, read_again(entries)):
        assert found.next_offset == records[-1][0] + 1
        for offset in range(records[-1][0] + 2):
            translated = found.translate(offset)
            assert translated is not None
            assert [there for here, there in records if here >= offset] == [
                there for _, there in records if there >= translated
            ]


def test_group_far_behind_never_misses_a_record_when_entries_were_removed() -> None:
    runs = runs_of([(1, 2, 3)] * (3 * RUNS_MAX))
    table = PartitionOffsets(KEY, {})
    entries = [entry for run in runs for entry in table.add([run], lost=0)]

    for found in (table, read_again(entries)):
        for run in runs:
            translated = found.translate(run.source + 1)
            assert translated is not None
            assert translated <= run.target + 1
        assert found.translate(runs[-10].source + 1) == runs[-10].target + 1
        assert found.translate(0) == runs[0].target


def test_old_entries_stay_spread_over_the_whole_partition() -> None:
    runs, table = runs_of([(1, 2, 3)] * (20 * RUNS_MAX)), PartitionOffsets(KEY, {})
    for run in runs:
        table.add([run], lost=0)

    assert len(table.runs) <= RUNS_MAX
    assert max(after.source - before.source for before, after in pairwise(table.runs)) < table.next_offset / 100


def test_lost_offsets_are_counted_after_a_restart() -> None:
    table = PartitionOffsets(KEY, {})
    entries = [*table.add([Run(0, 0, 10)], lost=0), *table.add([Run(60, 10, 5)], lost=50)]
    assert (table.lost_records, read_again(entries).lost_records) == (50, 50)


def test_partition_without_entries_has_no_offsets() -> None:
    table = PartitionOffsets(KEY, {})
    assert (table.translate(5), table.next_offset) == (None, 0)
