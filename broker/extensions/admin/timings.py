"""Durations of recent events, and their quantiles."""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Iterator

QUANTILES = (0.5, 0.75, 0.95, 0.98, 0.99, 0.999)
# Quantiles are computed from this many of the latest events.
RECENT_MAX = 1000


class Timings:
    """The latest durations of one kind of event.

    Call `add` on one thread. The other methods may be called on another one."""

    __slots__ = ("_recent", "add")

    def __init__(self) -> None:
        self._recent: deque[float] = deque(maxlen=RECENT_MAX)
        # Adds a duration in seconds. Binding `deque.append` directly saves a Python call in each fetch request.
        self.add = self._recent.append

    def quantiles_ms(self) -> Iterator[tuple[float, float]]:
        """Each quantile with its value in milliseconds. Nothing if there was no event."""
        ordered = sorted(self._recent.copy())
        if ordered:
            for quantile in QUANTILES:
                yield quantile, ordered[math.ceil(quantile * len(ordered)) - 1] * 1000
