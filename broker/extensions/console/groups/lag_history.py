"""The lag of consumer groups over time, for charts.

Each request for a page with groups adds a sample. Browsers repeat these requests, so a group has a history while a
browser shows it. Every visitor has a history of their own, because the lag only counts topics that they may see.
"""

from __future__ import annotations

import time
from collections import OrderedDict, deque
from collections.abc import Sequence
from dataclasses import dataclass

GROUPS_MAX = 500
SAMPLES_MAX = 360
# The shortest time between two samples of a group. Without it, several open browsers would quickly fill the history.
INTERVAL_S = 4.0


@dataclass(frozen=True, slots=True)
class LagSample:
    """The lag of a group at one time. `lag` counts offsets. None stands for unknown."""

    time_s: float
    lag: int | None
    lag_seconds: float | None


class LagHistory:
    def __init__(self) -> None:
        # By visitor and group. The one that was sampled last is at the end.
        self._groups: OrderedDict[tuple[str, str], deque[LagSample]] = OrderedDict()

    def add(self, principal: str, group: str, lag: int | None, lag_seconds: float | None) -> None:
        samples = self._groups.setdefault((principal, group), deque(maxlen=SAMPLES_MAX))
        self._groups.move_to_end((principal, group))
        if len(self._groups) > GROUPS_MAX:
            self._groups.popitem(last=False)
        now_s = time.monotonic()
        if len(samples) > 1 and now_s - samples[-2].time_s < INTERVAL_S:
            samples.pop()
        samples.append(LagSample(now_s, lag, lag_seconds))

    def of(self, principal: str, group: str) -> Sequence[LagSample]:
        """The samples of a group, the oldest first."""
        return tuple(self._groups.get((principal, group), ()))
