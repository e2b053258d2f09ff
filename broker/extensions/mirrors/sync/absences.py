"""Decides whether an ACL or setting was really removed at the source, or is only missing from one response."""

from __future__ import annotations

import time
from collections.abc import Iterable
from typing import Generic, TypeVar

T = TypeVar("T")

# An item counts as removed after it was missing for this long, or for half a refresh interval if that is shorter.
# The wait is needed because a broker that has just started can answer with outdated data for a few seconds.
ABSENT_S_MIN = 5.0


class Absences(Generic[T]):
    """Tracks since when items, such as ACLs or settings, have been missing in the answers of the source cluster."""

    def __init__(self) -> None:
        self._since_s: dict[T, float] = {}

    def gone(self, absent: Iterable[T], refresh_interval_ms: int) -> frozenset[T]:
        """The items that count as removed, because at least two answers have lacked them for some time.

        `absent` has the items that the latest answer lacks."""
        now_s = time.monotonic()
        long_s = min(ABSENT_S_MIN, refresh_interval_ms / 2000)
        self._since_s = {each: self._since_s.get(each, now_s) for each in absent}
        return frozenset(each for each, since_s in self._since_s.items() if now_s - since_s >= long_s)
