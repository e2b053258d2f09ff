"""Notices that a leader may be cut off, long before its session with the controller ends.

Until then, it would acknowledge acks=1 for records that no successor gets. So acks=1 waits where an in-sync follower
has owed a request for a second, unless the other nodes show that the follower is the one that is gone:

| other followers fetch | a controller answers, or these followers and the leader are most controllers | acks=1 |
|---|---|---|
| yes | yes | does not wait |
| yes | no | waits |
| no | | waits |

The wait ends with success when the follower fetches again, or leaves the ISR. So a false alarm only delays producers.
If the session ends first, the leader becomes provisional (`cluster/node_status.py`), and the wait goes on as for that.

Time is counted in ticks, so a pause of the leader is no silence of its followers. A follower whose fetch waits at the
leader owes nothing. One that receives a long response sends requests meanwhile, see `Fetcher.show_progress`.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping
from dataclasses import dataclass

# Twice the default time for which an idle fetch waits at the leader.
SILENCE_MS = 1000


@dataclass(slots=True)
class _Follower:
    request_count: int
    # The time since its last request, and for how long it has owed the next one.
    unheard_ms: int = 0
    owing_ms: int = 0


class SilentFollowers:
    def __init__(self, node_id: int, *, tick_ms: int, heartbeat_interval_ms: int) -> None:
        self._node_id = node_id
        self._tick_ms = tick_ms
        self._unanswered_ms_max = max(SILENCE_MS, 2 * heartbeat_interval_ms)
        self._answered_s, self._unanswered_ms = -math.inf, 0
        self._followers: dict[int, _Follower] = {}

    def controller_answered(self, answered_s: float) -> None:
        """The time stands still on an active controller that is cut off, although it answers itself."""
        if answered_s > self._answered_s:
            self._answered_s, self._unanswered_ms = answered_s, 0

    def tick(
        self, request_counts: Mapping[int, int], owing: Collection[int], voters: Collection[int]
    ) -> frozenset[int]:
        """Returns the followers for which acks=1 must wait.

        `request_counts` is by follower. A follower that is not `owing` has no reason to send a request."""
        self._unanswered_ms += self._tick_ms
        former, self._followers = self._followers, {}
        for node_id, count in request_counts.items():
            follower = former.get(node_id)
            if follower is None or follower.request_count != count:
                follower = _Follower(count)
            else:
                follower.unheard_ms += self._tick_ms
                follower.owing_ms = follower.owing_ms + self._tick_ms if node_id in owing else 0
            self._followers[node_id] = follower
        # Only a request shows that this node is not cut off. A follower that owes none shows nothing.
        heard = {node_id for node_id, follower in self._followers.items() if follower.unheard_ms < SILENCE_MS}
        is_majority = 2 * len({self._node_id, *heard}.intersection(voters)) > len(voters)
        if heard and (is_majority or self._unanswered_ms <= self._unanswered_ms_max):
            return frozenset()
        return frozenset(node_id for node_id, follower in self._followers.items() if follower.owing_ms >= SILENCE_MS)
