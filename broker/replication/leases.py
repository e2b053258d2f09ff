"""Leader leases: which partitions a broker leads while no controller answers it.

The controller may have replaced such a broker, or may itself be away. The followers know which is true: one that has
learned of another leader stops fetching. So their fetches renew a lease, and a partition is led while it has one.

No record depends on the timing of a lease. Without a controller, acks=1 waits for all in-sync replicas as acks=all
does, and a successor is always one of them. A lease only decides when clients are sent away.
So it may last longer for followers that are still copying records of acks=1: only a leader can send them.
docs/decisions/0006-replication.md has the whole argument.

A broker needs leases one tick after its session has ended without an answer from a controller. Where it is alone in the
ISR, it needs them one tick before that end (`cluster/node_status.py`). It needs none if its metadata shows no other
active broker, because no broker can replace it then. Leases also apply to internal topics such as `__consumer_offsets`,
and therefore to coordinators.

The broker has the lease of a partition while at least one of these conditions is true:

| condition | why no other broker can have become the leader |
|---|---|
| It has the only replica. | There is no other replica to elect. |
| All in-sync followers fetch in its leader epoch. | A successor is one of them, and stops fetching before it leads. |
| It is alone in the ISR, and all other replicas fetch. | The winner of an unclean election stops fetching, too. |
| It and its fetching followers are a majority of the controllers. | One of them would have stored the election. |

An example of the last condition: nodes 1 to 3 are controllers, and node 3 fails. Node 1 keeps leading while node 2
fetches from it, even if node 3 was the active controller.

A broker whose lease has ended leads again if its followers resume fetching in the same leader epoch.
"""

from __future__ import annotations

import logging
import math
from collections.abc import Callable, Collection, Set
from typing import Protocol

from millstream.broker.cluster import NodeStatus, Status
from millstream.broker.metadata import PartitionImage
from millstream.broker.partition import PartitionTable
from millstream.protocol import TopicIdPartition

logger = logging.getLogger(__name__)


class Fetches(Protocol):
    """What followers have fetched since a time of the event loop. `ReplicaSessions` implements it."""

    def followers_of(self, key: TopicIdPartition, leader_epoch: int, since_s: float) -> Set[int]: ...

    def versions(self, since_s: float) -> object:
        """A value that changes whenever a result of `followers_of` does."""


class LeaderLeases:
    """Requires the leases that the state of the node asks for. `voters` returns the ids of the controllers."""

    def __init__(
        self, partitions: PartitionTable, fetches: Fetches, status: NodeStatus, voters: Callable[[], Collection[int]]
    ) -> None:
        self._partitions = partitions
        self._fetches = fetches
        self._status = status
        self._voters = voters
        # What the last pass over the partitions depended on. None while no leases are required.
        self._inputs: object = None
        self._being_copied: Set[TopicIdPartition] = frozenset()
        self._lacks_leases = False
        self._is_followed = False

    def check(self, metadata_offset: int) -> None:
        status, inputs = self._status, None
        if status.is_isolated or status.state is Status.UNCONFIRMED:
            self._being_copied = self._find_being_copied()
            versions = self._fetches.versions(status.leases_since_s)
            inputs = (status.is_isolated, metadata_offset, versions, self._being_copied)
        if inputs == self._inputs:
            return
        self._inputs, self._is_followed = inputs, False
        count = self._partitions.require_leases(None if inputs is None else self._has_lease)
        status.leases_checked(self._is_followed and not count)
        if count and not self._lacks_leases:
            logger.warning("stopped leading %d partitions: no controller answers, and followers do not fetch", count)
        elif self._lacks_leases and not count and status.is_isolated:
            logger.info("the followers of all partitions that this broker leads fetch again")
        self._lacks_leases = count > 0

    def _find_being_copied(self) -> set[TopicIdPartition]:
        """The partitions that an in-sync follower still fetches while it lacks acknowledged records.

        Its fetches may be no lease, because the last response that it has received is old."""
        found = set()
        for partition in self._partitions.unsettled:
            key, role = (partition.topic_id, partition.index), partition.leading
            for node_id, follower in role.lacking_followers.items() if role else ():
                is_fetching = follower.session is not None and follower.session.is_in_use
                if is_fetching and node_id in self._fetches.followers_of(key, partition.leader_epoch, -math.inf):
                    found.add(key)
        return found

    def _has_lease(self, topic_id: bytes, assigned: PartitionImage) -> bool:
        if not self._status.is_isolated and len(assigned.isr) > 1:
            return True
        key = (topic_id, assigned.partition)
        if key in self._being_copied:
            self._is_followed = True
            return True
        fetching = self._fetches.followers_of(key, assigned.leader_epoch, self._status.leases_since_s)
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
