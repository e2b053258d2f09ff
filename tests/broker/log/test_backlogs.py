"""A log is behind if its compaction takes long and its backlog grows. One of the two is not enough."""

from __future__ import annotations

import pytest
from support.log.logs import LogOnDisk

from millstream.broker.log import Backlogs, Cleanable

WAIT_MS = 100
# Each step: (time, whether a compaction has just ended, first uncompacted offset, end). An offset has one byte.
STORIES = {
    "one long compaction of a large log": (
        [(0, False, 0, 1000), (900, False, 0, 1500), (999, True, 1000, 1600)],
        "...",
    ),
    "a burst": ([(0, False, 0, 10), (50, False, 0, 900), (60, True, 10, 900), (150, True, 900, 900)], "...."),
    "many passes that gain ground": ([(0, False, 0, 1000), (200, True, 300, 1100), (400, True, 600, 1200)], "..."),
    "many passes that lose ground": ([(0, False, 0, 1000), (50, True, 10, 1100), (200, True, 20, 1200)], "..B"),
    "it gets no turn": (
        [(0, False, 0, 100), (200, False, 0, 200), (300, False, 0, 201), (400, True, 201, 201)],
        "..B.",
    ),
    "ever longer compactions, then a shorter one": (
        [
            (0, False, 0, 100),
            (150, True, 100, 250),
            (160, False, 100, 260),
            (400, True, 250, 500),
            (450, True, 500, 550),
        ],
        ".BBB.",
    ),
}


@pytest.mark.parametrize(("steps", "expected"), STORIES.values(), ids=STORIES)
def test_log_is_behind_only_if_it_waits_and_grows(steps, expected):
    log, backlogs, found = LogOnDisk().log, Backlogs(), ""
    for now_ms, has_ended, first, end in steps:
        work = Cleanable(log, first, end, 0, end - first, False)
        if has_ended:
            backlogs.observe_compacted(work, now_ms, WAIT_MS)
        else:
            backlogs.observe_all([work], now_ms, WAIT_MS)
        found += "B" if backlogs.behind else "."
    assert found == expected


def test_wait_for_a_backup_does_not_count():
    log, backlogs = LogOnDisk().log, Backlogs()
    backlogs.observe_all([Cleanable(log, 0, 10, 0, 10, False)], 0, WAIT_MS)
    backlogs.forget_waits()
    backlogs.observe_all([Cleanable(log, 0, 900, 0, 900, False)], 2 * WAIT_MS, WAIT_MS)
    assert not backlogs.behind
