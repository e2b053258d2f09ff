"""In-sync replica rules of a leader: which replicas are in sync, and which may join.

The leader proposes changes, and the controller decides about them. It also removes brokers that stop or fail, without a
proposal (`controller/leadership.py`).

These are pure functions; `leader.py` applies them. A follower reports only offsets up to which its log is durable.
Here, an acknowledgement counts as a fetch from that offset.

On an idle partition, a follower that has all records stays in sync. When a new record arrives, the follower has the
full `replica.lag.time.max.ms` to fetch it, however long the partition was idle.

| term | meaning |
|---|---|
| isr | the in-sync replicas according to the metadata; always includes the leader |
| proposed isr | what the leader requested from the controller, while there is no response |
| maximal isr | the union of both: any of these may be elected, whether or not the controller agrees |
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Protocol

UNKNOWN_OFFSET = -1
UNKNOWN_BROKER_EPOCH = -1
# The high watermark waits for a follower outside the isr only if that had all records at most this long ago.
JOINING_LAG_MS_MAX = 1500
# A follower cannot store its records if it asks for the same ones this often. Its back-off makes that about 3 s.
REPEATS_MAX = 9
# The pause between proposals to add a follower that the controller keeps refusing, as it does while a disk is full.
REFUSED_PAUSE_MS = 2000


class FollowerSession(Protocol):
    """The fetch session in which a follower last fetched a partition."""

    @property
    def is_in_use(self) -> bool:
        """Whether a request of this session is waiting here, or was answered recently."""
        ...


@dataclass(slots=True)
class FollowerProgress:
    """Progress of one follower, as its leader knows it. Times are monotonic ms."""

    end_offset: int = UNKNOWN_OFFSET
    log_start_offset: int = UNKNOWN_OFFSET
    # When the follower last had every record of the leader.
    caught_up_ms: int = 0
    broker_epoch: int = UNKNOWN_BROKER_EPOCH
    # The leader's log end offset at an earlier fetch, and its time. They stay until the follower has reached it.
    goal_ms: int = 0
    goal_offset: int = UNKNOWN_OFFSET
    # The follower's fetch session. A follower may not name an idle partition in a fetch for hours, so only the activity
    # of its session shows that it is still fetching.
    session: FollowerSession | None = None
    # How often in a row it has asked again for records that the leader had at an earlier fetch.
    repeats: int = 0

    def fetched(self, fetch_offset: int, leader_end_offset: int, now_ms: int) -> None:
        """Record a fetch from `fetch_offset`, at a time when the leader's log ended at `leader_end_offset`."""
        self.repeats = self.repeats + 1 if fetch_offset == self.end_offset < self.goal_offset else 0
        self.end_offset = fetch_offset
        if fetch_offset >= leader_end_offset:
            self.caught_up_ms = now_ms
        elif fetch_offset < self.goal_offset:
            # Kafka moves the goal with each fetch. It thus removes a follower that stays just two responses behind.
            return
        elif self.goal_offset != UNKNOWN_OFFSET:
            self.caught_up_ms = max(self.caught_up_ms, self.goal_ms)
        self.goal_ms = now_ms
        self.goal_offset = leader_end_offset

    def leader_appended(self, former_end_offset: int, now_ms: int) -> None:
        """Record an append at `former_end_offset`. A follower that had everything before it was caught up until now."""
        if self.end_offset >= former_end_offset:
            self.caught_up_ms = now_ms

    def is_caught_up(self, leader_end_offset: int, now_ms: int, lag_time_max_ms: int) -> bool:
        return self.end_offset >= leader_end_offset or now_ms - self.caught_up_ms <= lag_time_max_ms

    def keeps_up(self, leader_end_offset: int, now_ms: int, lag_time_max_ms: int) -> bool:
        """Whether the follower is caught up and still fetching: the condition for a replica outside the isr to join."""
        is_fetching = self.session is not None and self.session.is_in_use
        return (
            is_fetching and self.repeats < REPEATS_MAX and self.is_caught_up(leader_end_offset, now_ms, lag_time_max_ms)
        )


def maximal_isr(isr: Iterable[int], proposed: Iterable[int] | None) -> frozenset[int]:
    return frozenset(isr) if proposed is None else frozenset(isr) | frozenset(proposed)


def may_join(follower: FollowerProgress, *, high_watermark: int, epoch_start_offset: int, is_eligible: bool) -> bool:
    """Whether a replica outside the isr has all committed records and all records from before this leader epoch
    (KIP-497).

    `is_eligible`: its broker is registered and active, and the replica keeps up.
    """
    return is_eligible and follower.end_offset >= high_watermark and follower.end_offset >= epoch_start_offset
