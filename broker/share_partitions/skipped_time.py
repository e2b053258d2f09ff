"""Time that a test skips with `Cluster.pass_queue_time`, so that existing records count as older."""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple


class SkippedTime(NamedTuple):
    """Time that a test has skipped. Records that were written up to `at_ms` are treated as `ms` older."""

    at_ms: int
    ms: int


def skipped_ms(skipped: Iterable[SkippedTime], timestamp: int) -> int:
    return sum(each.ms for each in skipped if timestamp <= each.at_ms)
