"""A replica leaves a node and comes back, with kills and power failures at every step."""

from __future__ import annotations

import pytest
from support.log.returning_replica import run_returning_seed

pytestmark = pytest.mark.exhaustive


@pytest.mark.parametrize(
    "seeds", [range(120), pytest.param(range(120, 400), marks=pytest.mark.exhaustive)], ids=["few", "many"]
)
@pytest.mark.slow
def test_replica_that_came_back_is_opened_with_its_records_after_every_crash(seeds: range) -> None:
    assert sum(map(run_returning_seed, seeds)) > len(seeds)
