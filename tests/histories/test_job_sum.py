"""Handmade states of a queue: the sum of its jobs finds each anomaly, and accepts what a killed worker leaves open."""

from __future__ import annotations

import dataclasses

import pytest

from histories.job_sum import Ledger, Shown, sum_anomalies

# 0 was lost, 1 is finished, 2 has run in a worker that was killed, 3 has failed, and 4 is delayed.
LEDGER = Ledger(
    produced={0, 1, 2, 3, 4}, far_ahead={4}, ran={1, 2}, finished={1}, dead_letters={3}, log_start=1, reported_lost=1
)


@pytest.mark.parametrize(
    ("changes", "shown", "is_drained", "found"),
    [
        ({}, Shown(0, 1, 0), True, []),
        ({}, Shown(1, 1, 0), False, []),
        ({"reported_lost": 0}, Shown(0, 1, 2), False, []),
        ({"reported_lost": 0}, Shown(2, 1, 0), False, ["job in two states", "job vanished"]),
        ({"reported_lost": 0}, Shown(0, 1, 0), True, ["job vanished"]),
        ({"dead_letters": set()}, Shown(0, 1, 0), False, ["job vanished"]),
        ({}, Shown(2, 1, 1), False, ["job in two states"]),
        ({}, Shown(1, 0, 0), False, ["job in a wrong state"]),
        ({}, Shown(0, 1, 1), True, ["job stalls"]),
        ({"ran": {1, 2, 4}}, Shown(0, 0, 0), True, ["early job"]),
    ],
)
def test_sum_of_jobs_finds_what_is_wrong(changes, shown, is_drained, found):
    ledger = dataclasses.replace(LEDGER, **changes)

    assert [anomaly.kind for anomaly in sum_anomalies(ledger, shown, is_drained=is_drained)] == found
