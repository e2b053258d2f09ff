"""The leader's watch for in-sync followers that hold up acks=all: they cannot reach it, or cannot store.

Such a follower leaves the in-sync set after a few seconds without any progress. One that is slow, but makes progress,
has `replica.lag.time.max.ms`, as in Kafka.

The leader distrusts itself. It counts checks instead of time, so its own pauses do not count. It counts none while its
own disk is slow, because the followers' disks may be no faster, or while no controller answers it.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from dataclasses import dataclass

from millstream.broker.partition import FollowerProgress, LeaderRole, Partition

logger = logging.getLogger(__name__)

# A healthy follower sends its next request within this time after a response.
NEXT_REQUEST_S = 0.5
# If no follower makes progress, the fault may be the leader's. It then waits this many times longer, so that the
# controller can replace it first (`decide_unreachable_leaders`).
ALL_STALLED_FACTOR = 3


@dataclass(slots=True)
class _Stall:
    """A follower has stayed at `end_offset` for this many checks in a row."""

    end_offset: int
    checks: int = 0


class StalledFollowers:
    """Call `check` for every partition periodically, and `end_round` after the last one.

    `when_durable` runs a callback when this node's disk has everything that was appended so far."""

    def __init__(self, checks_max: Callable[[], float], when_durable: Callable[[Callable[[], None]], None]) -> None:
        self._checks_max = checks_max
        self._when_durable = when_durable
        self._waits_for_disk = False
        # The stalls of the last round and of the present one, by leader role and follower.
        self._former: dict[tuple[LeaderRole, int], _Stall] = {}
        self._stalls: dict[tuple[LeaderRole, int], _Stall] = {}
        # The followers whose removal is logged. They are logged again after a round without a stall.
        self._logged: set[int] = set()

    def check(self, partition: Partition) -> frozenset[int]:
        """Returns the followers that must leave the in-sync set of this partition."""
        role = partition.leading
        if role is None or role.is_provisional or len(role.isr) == 1:
            return frozenset()
        checks = {
            node_id: self._count(role, node_id)
            for node_id, follower in role.followers.items()
            if node_id in role.isr and _is_awaited(partition, follower)
        }
        if not checks or role.committed.progress >= role.durable_end_offset:
            return frozenset()
        are_all_stalled = sum(count > 1 for count in checks.values()) == len(role.isr) - 1
        checks_max = self._checks_max() * (ALL_STALLED_FACTOR if are_all_stalled else 1)
        stalled = frozenset(node_id for node_id, count in checks.items() if count > checks_max)
        # Below min.insync.replicas, producers would gain nothing, and the partition would lose a possible leader.
        if not stalled or role.is_below_minimum(set(role.isr) - stalled):
            return frozenset()
        for node_id in sorted(stalled - self._logged):
            logger.warning("broker %d acknowledges no records of %s: it leaves the in-sync set", node_id, partition)
        self._logged |= stalled
        return stalled

    def end_round(self) -> None:
        self._former, self._stalls = self._stalls, {}
        self._logged &= {node_id for _, node_id in self._former}
        if self._former and not self._waits_for_disk:
            self._waits_for_disk = True
            self._when_durable(self._disk_answered)

    def _count(self, role: LeaderRole, node_id: int) -> int:
        end_offset = role.followers[node_id].end_offset
        stall = self._former.get((role, node_id))
        if stall is None or stall.end_offset != end_offset:
            stall = _Stall(end_offset)
        if not self._waits_for_disk:
            stall.checks += 1
        self._stalls[role, node_id] = stall
        return stall.checks

    def _disk_answered(self) -> None:
        self._waits_for_disk = False


def _is_awaited(partition: Partition, follower: FollowerProgress) -> bool:
    """Whether the follower owes the leader a request, or the acknowledgement of records that it was sent."""
    session = follower.session
    if session is None or session.silent_s > NEXT_REQUEST_S:
        return True
    # KIP-501: a follower is not at fault while the leader has not served its request.
    lacks_records = follower.end_offset < partition.durable_end_offset
    return lacks_records and not session.has_unsent_records((partition.topic_id, partition.index))
