"""A backup pauses while clients write."""

from __future__ import annotations

import os
from pathlib import Path

from millstream.broker.extensions.backup.pace import PAUSE_FACTOR, Timer, at_most, yielding_to_clients

MEGABYTE = 1_000_000


class ManualTimer(Timer):
    def __init__(self) -> None:
        self.time_s = 0.0
        self.slept_s = 0.0

    def now_s(self) -> float:
        return self.time_s

    def sleep(self, seconds: float) -> None:
        self.time_s += seconds
        self.slept_s += seconds


def test_copy_pauses_in_proportion_to_its_work_only_while_the_journal_is_written(tmp_path: Path) -> None:
    segment, timer, copied = tmp_path / "1.wal", ManualTimer(), list[int]()
    segment.touch()
    on_copied = yielding_to_clients(copied.append, str(tmp_path), timer)
    pauses = []
    for second, is_written in enumerate([True, False, True, False]):
        if is_written:
            os.utime(segment, (second + 1, second + 1))
        before_s = timer.slept_s
        timer.time_s += 0.5
        on_copied(MEGABYTE)
        pauses.append(timer.slept_s - before_s)
    assert pauses == [PAUSE_FACTOR * 0.5, 0, PAUSE_FACTOR * 0.5, 0]
    assert copied == [MEGABYTE] * 4


def test_copy_without_a_journal_does_not_pause(tmp_path: Path) -> None:
    timer = ManualTimer()
    on_copied = yielding_to_clients(lambda size: None, str(tmp_path / "missing"), timer)
    timer.time_s += 1
    on_copied(MEGABYTE)
    assert timer.slept_s == 0


def test_throttled_copy_keeps_its_rate_and_does_not_wait_when_it_is_late() -> None:
    timer, times = ManualTimer(), list[float]()
    on_copied = at_most(MEGABYTE, lambda size: None, timer)
    for work_s in (0.25, 0.25, 3.0, 0.25):
        timer.time_s += work_s
        on_copied(MEGABYTE)
        times.append(timer.time_s)
    assert times == [1.0, 2.0, 5.0, 5.25]
