"""Decides how many syncs of the journal may overlap. It has no clock, and only sees how long each sync took.

Without overlap, an entry waits for half of the running sync on average, and then for its own. With N evenly spaced
syncs, the first wait is N times shorter. But a disk that serialises syncs or limits IOPS makes each of them longer. So
every overlapping sync adds the time that it saved to a balance, or subtracts what it lost. N follows the balance.

| state | event | next state |
|---|---|---|
| measuring, one sync at a time | enough syncs in a row were slow | overlapping, with N = 2 |
| overlapping | the balance is negative | measuring, for twice as long as before |
| overlapping | a sync took less than half of the usual time | measuring |
| overlapping | ROUND_SYNCS syncs have ended | measuring, for the shortest time |
"""

from __future__ import annotations

from collections import deque

from millstream.broker.platform.disk_estimate import SHORT_DELAY_S
from millstream.wal import RUNNING_COMMITS_MAX

# A slower disk gets no more syncs, because it is close to being reported as slow (`cluster/disk_watch.py`).
USUAL_S_MAX = 0.1
# The least time between the starts of two syncs. Timers of the event loop are not finer.
SPACING_S_MIN = 0.001

MEASURED_SYNCS_MIN = 16
MEASURED_SYNCS_MAX = 4096
ROUND_SYNCS = 8192

# These three are multiples of the usual time of a sync. The wait is 1.5 without overlap, and a tie is not worth it.
_WAIT_TO_BEAT = 1.45
_FIRST_BALANCE = 0.9
_BALANCE_MAX = 64.0


class SyncOverlap:
    """Up to `running_max` syncs may run, if their starts are `spacing_s` apart."""

    def __init__(self) -> None:
        self.running_max = 1
        self.spacing_s = 0.0
        self._recent_s: deque[float] = deque(maxlen=MEASURED_SYNCS_MIN)
        # The median time of a sync that runs alone.
        self._usual_s = 0.0
        self._balance = 0.0
        # The syncs in this state, and how many end the measuring.
        self._count = 0
        self._count_to_measure = MEASURED_SYNCS_MIN

    def sync_ended(self, took_s: float, began_alone: bool) -> None:
        if self.running_max > 1:
            self._judge(took_s, began_alone)
        elif took_s < SHORT_DELAY_S:  # more syncs would cost more processor time than they save waiting
            self._count = 0
        elif began_alone:
            self._measure(took_s)

    def _measure(self, took_s: float) -> None:
        self._recent_s.append(took_s)
        self._count += 1
        if self._count >= self._count_to_measure:
            self._usual_s = sorted(self._recent_s)[MEASURED_SYNCS_MIN // 2]
            if self._usual_s <= USUAL_S_MAX:
                self._count = 0
                self._set_balance(_FIRST_BALANCE)

    def _judge(self, took_s: float, began_alone: bool) -> None:
        self._count += 1
        wait = took_s / self._usual_s * (1 + 0.5 / self.running_max)
        balance = self._balance if began_alone else self._balance + _WAIT_TO_BEAT - wait
        if balance < 0:
            self._measure_again(min(2 * self._count_to_measure, MEASURED_SYNCS_MAX))
        elif took_s < self._usual_s / 2:
            self._measure_again(self._count_to_measure)
        elif self._count >= ROUND_SYNCS:
            self._measure_again(MEASURED_SYNCS_MIN)
        else:
            self._set_balance(min(balance, _BALANCE_MAX))

    def _set_balance(self, balance: float) -> None:
        self._balance = balance
        self.running_max = min(2 + int(balance), RUNNING_COMMITS_MAX)
        self.spacing_s = max(self._usual_s / self.running_max, SPACING_S_MIN)

    def _measure_again(self, count: int) -> None:
        self.running_max, self._count, self._count_to_measure = 1, 0, count
