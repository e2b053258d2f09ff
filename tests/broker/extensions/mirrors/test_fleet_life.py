"""Each record of a fleet arrives once, and the status counts the others. `support/mirrors/fleet.py` has the model."""

import pytest
from support.mirrors.fleet import Fleet

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]
EVENTS = 6


@pytest.mark.parametrize("seed", range(60))
def test_centre_that_writes_rounds_gets_each_record_once(tmp_path, seed):
    with Fleet(tmp_path, seed) as fleet:
        fleet.live(fleet.draw(EVENTS + seed // 4))


@pytest.mark.parametrize("seed", range(100, 130))
def test_centre_that_gets_transactions_gets_each_record_once(tmp_path, seed):
    with Fleet(tmp_path, seed, has_rounds=False) as fleet:
        fleet.live(fleet.draw(EVENTS + (seed - 100) // 2))


def test_site_keeps_its_progress_through_a_new_name_and_a_new_centre(tmp_path):
    with Fleet(tmp_path, 0) as fleet:
        fleet.live(["settle", "rename", "expire", "replace_centre"])


def test_restores_at_both_ends_leave_true_counts(tmp_path):
    with Fleet(tmp_path, 0) as fleet:
        fleet.live(["expire", "restore_centre", "restore_image"])
