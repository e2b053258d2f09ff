"""Moves leadership from live brokers without losing records that they acknowledged with acks=1.

1. The responses to its heartbeats ask the leader to hand over. From then on, acks=1 waits for the ISR there.
2. The leader confirms when its in-sync followers have all that it acknowledged before.
3. The controller commits the change, and stops asking.
4. The leader applies all committed metadata, and acknowledges by itself again where it still leads.

A stopping leader begins by itself, and confirms by requesting its shutdown (`node/failover.py`).
Without a confirmation, only a failure replaces a leader.

| reason for the change | if the leader does not confirm within `replica.lag.time.max.ms` |
|---|---|
| an operator's election, reassignment or unregistration | the request fails with a retriable error |
| the last step of an accepted reassignment | the reassignment keeps waiting |
| a demotion | the leadership moves anyway |

A leader whose disk hangs can also stop sending records, which makes waiting useless. So if a follower reports such a
leader as unreachable, the leadership moves at once.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Collection, Iterable
from contextlib import asynccontextmanager, suppress

from millstream.broker.controller.broker_health import BrokerHealth
from millstream.broker.controller.leadership import MayReplace
from millstream.broker.controller.reassignment import Reassignment
from millstream.broker.event_loop.slices import Steps
from millstream.broker.metadata import NO_LEADER, MetadataImage, MetadataRecord, PartitionChangeRecord


class Handovers:
    """`wait_ms_max` is `replica.lag.time.max.ms`: a follower that takes longer leaves the ISR anyway."""

    def __init__(self, health: BrokerHealth, wait_ms_max: int) -> None:
        self._health = health
        self._wait_ms_max = wait_ms_max
        self._changed = asyncio.Event()

    def health_changed(self) -> None:
        self._changed.set()

    @asynccontextmanager
    async def of(self, leaders: Collection[int], wait_ms_max: float = math.inf) -> AsyncIterator[MayReplace]:
        """Enter when these leaders have handed over, or when the time is up. Yields which leaders may be replaced.

        Decide inside the block, and leave it after the commit. The metadata may have changed during the wait."""
        for node_id in leaders:
            self._health.begin_handover(node_id)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(min(wait_ms_max, self._wait_ms_max) / 1000):
                    while not all(map(self._health.may_move_leadership, leaders)):
                        self._changed.clear()
                        await self._changed.wait()
            yield lambda node_id: node_id in leaders and self._health.may_move_leadership(node_id)
        finally:
            for node_id in leaders:
                self._health.end_handover(node_id)


def replaced_leaders(image: MetadataImage, records: Iterable[MetadataRecord]) -> set[int]:
    """The brokers that lose a leadership through `records`."""
    return {
        former
        for each in records
        if isinstance(each, PartitionChangeRecord) and each.leader is not None
        if (former := image.topics_by_id[each.topic_id].partitions[each.partition].leader) != each.leader
    } - {NO_LEADER}


def removed_leaders(image: MetadataImage, reassignments: Iterable[Reassignment]) -> Steps[set[int]]:
    """The brokers that these reassignments may remove as leaders at once, because no replica has to catch up."""
    leaders = set()
    for change in reassignments:
        topic = image.topics_by_name.get(change.topic)
        if topic is not None and 0 <= change.partition < len(topic.partitions):
            partition = topic.partitions[change.partition]
            target = set(change.replicas or set(partition.replicas) - set(partition.adding_replicas))
            if partition.leader not in target and target.issubset(partition.replicas):
                leaders.add(partition.leader)
        yield
    return leaders - {NO_LEADER}
