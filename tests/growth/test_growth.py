"""The table of growth. One operation on one thing must not cost more because there are more others, and work on all
things may grow only in proportion. `rows.py` says how to add a row."""

from __future__ import annotations

import pytest
from support.selection import SoakTests

from growth import (
    rows_of_background_work,
    rows_of_backups,
    rows_of_coordinators,
    rows_of_lifetimes,
    rows_of_logs,
    rows_of_partitions,
)

TABLE = [
    *rows_of_logs.ROWS,
    *rows_of_partitions.ROWS,
    *rows_of_backups.ROWS,
    *rows_of_coordinators.ROWS,
    *rows_of_lifetimes.ROWS,
]


@pytest.mark.parametrize(
    "row", [pytest.param(row, id=str(row), marks=() if row.essential else pytest.mark.exhaustive) for row in TABLE]
)
def test_cost_grows_no_faster_than_allowed(row):
    excesses = row.excesses()
    assert not excesses, "\n".join(excesses)


@pytest.mark.exhaustive
@pytest.mark.parametrize("row", rows_of_background_work.ROWS, ids=str)
def test_bytes_of_background_work_grow_no_faster_than_allowed(row):
    excesses = row.excesses()
    assert not excesses, "\n".join(excesses)


def test_rows_of_background_work_that_are_listed_for_ci_exist():
    """A renamed row would leave CI unnoticed."""
    prefix = "growth/test_growth.py::test_bytes_of_background_work_grow_no_faster_than_allowed["
    listed = {name for name in SoakTests.read().in_ci if name.startswith(prefix)}

    assert listed and listed <= {f"{prefix}{row}]" for row in rows_of_background_work.ROWS}
