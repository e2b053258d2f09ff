"""Leader leases: which partitions a broker leads while no controller answers it.

The controller may have replaced such a broker, or may itself be away. The followers know which is true: one that has
learned of another leader stops fetching. So their fetches renew a lease, and a partition is led while it has one.

No record depends on the timing of a lease. Without a controller, acks=1 waits for all in-sync replicas as acks=all
does, and a successor is always one of them. A lease only decides when clients are sent away.
docs/decisions/0006-replication.md has the whole argument.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection, Set

from millstream.broker.config import BrokerConfig
from millstream.broker.metadata import PartitionImage
from millstream.broker.partition import PartitionTable
from millstream.protocol import TopicIdPartition

logger = logging.getLogger(__name__)

CHECKS_PER_SESSION = 10

# A function (partition, leader epoch, seconds) that returns the brokers that have fetched the partition in this epoch
# within that time. `ReplicaSessions.followers_of` implements it.
FindFollowers = Callable[[TopicIdPartition, int, float], Set[int]]


class LeaderLeases:
    """Checks the leases of this broker's partitions from `begin` to `end`.

    `voters` returns the ids of the controllers. `on_checked` gets True if all partitions have a lease and followers
    fetch, which shows that this broker is not cut off."""

    def __init__(
        self,
        partitions: PartitionTable,
        *,
        followers_of: FindFollowers,
        voters: Callable[[], Collection[int]],
        on_checked: Callable[[bool], None],
        config: BrokerConfig,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._partitions = partitions
        self._followers_of = followers_of
        self._voters = voters
        self._on_checked = on_checked
        self._loop = loop
        session_s = config.broker_session_timeout_ms / 1000
        self._interval_s = session_s / CHECKS_PER_SESSION
        # A leader that is cut off stops within one session. But a lease must outlast the wait of an idle fetch.
        self._lease_s = max(session_s - self._interval_s, 2 * config.replica_fetch_wait_max_ms / 1000)
        self._next_check: asyncio.TimerHandle | None = None
        self._lacks_leases = False
        self._is_followed = False

    def begin(self) -> None:
        """No controller has answered for one session: lead only the partitions that have a lease."""
        self._partitions.require_leases(self._has_lease)
        self._check()

    def end(self) -> None:
        """A controller answers again, and the metadata is current: lead what it says."""
        self.close()
        self._lacks_leases = False
        self._partitions.require_leases(None)

    def close(self) -> None:
        if self._next_check is not None:
            self._next_check.cancel()

    def _check(self) -> None:
        self._next_check = self._loop.call_later(self._interval_s, self._check)
        self._is_followed = False
        count = self._partitions.check_leases()
        self._on_checked(self._is_followed and not count)
        if count and not self._lacks_leases:
            logger.warning("stopped leading %d partitions: no controller answers, and followers do not fetch", count)
        elif self._lacks_leases and not count:
            logger.info("the followers of all partitions that this broker leads fetch again")
        self._lacks_leases = count > 0

    def _has_lease(self, topic_id: bytes, assigned: PartitionImage) -> bool:
        fetching = self._followers_of((topic_id, assigned.partition), assigned.leader_epoch, self._lease_s)
        self._is_followed |= bool(fetching)
        return has_lease(assigned, fetching, self._voters())


def has_lease(assigned: PartitionImage, fetching: Set[int], voters: Collection[int]) -> bool:
    """Whether the followers in `fetching` show that the leader has not been replaced."""
    agreeing = {assigned.leader, *fetching}
    # Without another in-sync replica, an unclean election may choose any replica.
    successors = assigned.isr if len(assigned.isr) > 1 else assigned.replicas
    if agreeing.issuperset(successors):
        return True
    # No other leader can be elected without the knowledge of a majority of the controllers.
    return bool(fetching) and 2 * len(agreeing.intersection(voters)) > len(voters)
