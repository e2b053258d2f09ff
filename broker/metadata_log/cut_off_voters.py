"""Notices a voter that reaches this follower, but not the leader of the metadata log.

Raft keeps such a leader, because it still has a majority. But the broker on that voter is fenced for as long as the
link is cut, and partitions that need it stay offline. This follower reaches both, so it should lead.

The voter shows its state by asking for pre-votes again and again. The fault may be its own, and then a new leader does
not help. So this node waits twice as long after each time that it has taken over.
"""

from __future__ import annotations

import math

# In election timeouts. A voter without a leader asks for pre-votes after two of them at the latest.
PAUSE_MAX = 2.5
FIRST_WAIT = 3
WAIT_MAX = 600


class CutOffVoters:
    def __init__(self, election_timeout_s: float) -> None:
        self._timeout_s = election_timeout_s
        self._term = 0
        # For each voter, the times of the first and the last of its successive requests.
        self._asked_s: dict[int, tuple[float, float]] = {}
        self._wait = FIRST_WAIT
        self._took_over_s = -math.inf

    def asked(self, voter: int, term: int, now_s: float) -> bool:
        """Note a request for a pre-vote while this node follows the leader of `term`. Returns whether to take over."""
        if term != self._term:
            self._term = term
            self._asked_s.clear()
        if now_s - self._took_over_s > 2 * WAIT_MAX * self._timeout_s:
            self._wait = FIRST_WAIT
        first_s, last_s = self._asked_s.get(voter, (now_s, now_s))
        if now_s - last_s > PAUSE_MAX * self._timeout_s:
            first_s = now_s
        self._asked_s[voter] = (first_s, now_s)
        if now_s - first_s < self._wait * self._timeout_s:
            return False
        self._asked_s.clear()
        self._wait, self._took_over_s = min(2 * self._wait, WAIT_MAX), now_s
        return True
