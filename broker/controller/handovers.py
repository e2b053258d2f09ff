"""Moves leadership from live brokers without losing records that they acknowledged with acks=1.

1. The responses to its heartbeats ask the leader to hand over. From then on, acks=1 waits for the ISR there.
2. The leader waits until its in-sync followers have all that it acknowledged before.
3. It drains the partitions that the responses name (`partition/drain.py`), and confirms with a heartbeat at once.
4. The controller commits the change, and stops asking.
5. The leader applies all committed metadata, and acknowledges by itself again where it still leads.

A stopping leader begins by itself, and confirms by requesting its shutdown (`node/failover.py`).
Without a confirmation, only a failure replaces a leader. A change that cannot wait names no partitions to drain.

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
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence, Set
from contextlib import asynccontextmanager, suppress
from typing import TypeVar

from millstream.broker.controller.broker_health import BrokerHealth
from millstream.broker.controller.leadership import MayReplace, may_lead
from millstream.broker.controller.proposals import Proposals
from millstream.broker.controller.reassignment import Reassignment
from millstream.broker.event_loop.slices import Slices, Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.metadata import NO_LEADER, MetadataImage, MetadataRecord, PartitionChangeRecord
from millstream.protocol import TopicIdPartition, TopicPartition

T = TypeVar("T")
R = TypeVar("R")

# A leader, and the partition that it loses.
Move = tuple[int, TopicIdPartition]
NO_MOVE: Move = (NO_LEADER, (b"", -1))


class Handovers:
    """`wait_ms_max` is `replica.lag.time.max.ms`: a follower that takes longer leaves the ISR anyway."""

    def __init__(self, health: BrokerHealth, proposals: Proposals, slices: Slices, wait_ms_max: int) -> None:
        self._health = health
        self._proposals = proposals
        self._slices = slices
        self._wait_ms_max = wait_ms_max
        self._changed = asyncio.Event()
        # The arguments of the running calls of `of`.
        self._running: list[Mapping[int, Set[TopicIdPartition]]] = []

    def health_changed(self) -> None:
        self._changed.set()

    def to_drain(self, node_id: int) -> set[TopicIdPartition]:
        return {key for leaders in self._running for key in leaders.get(node_id, ())}

    @asynccontextmanager
    async def of(
        self, leaders: Mapping[int, Set[TopicIdPartition]], wait_ms_max: float = math.inf
    ) -> AsyncIterator[MayReplace]:
        """Enter when these leaders have handed over, or when the time is up. Yields which leaders may be replaced.

        `leaders` has the partitions that each must drain. They take no records until the block is left.
        Decide inside the block, and leave it after the commit. The metadata may have changed during the wait."""
        self._running.append(leaders)
        for node_id in leaders:
            self._health.begin_handover(node_id)
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(min(wait_ms_max, self._wait_ms_max) / 1000):
                    while not all(self._health.may_move_leadership(*each) for each in leaders.items()):
                        self._changed.clear()
                        await self._changed.wait()
            yield lambda node_id: node_id in leaders and self._health.may_move_leadership(node_id)
        finally:
            # The caller may have given up on a change that will still be committed.
            self._proposals.when_settled(lambda: self._end(leaders))

    def _end(self, leaders: Mapping[int, Set[TopicIdPartition]]) -> None:
        self._running.remove(leaders)
        for node_id in leaders:
            self._health.end_handover(node_id)

    async def for_each_leader(
        self,
        items: Iterable[T],
        move_of: Callable[[T], Move],
        commit: Callable[[Sequence[T], MayReplace], Awaitable[list[R]]],
    ) -> list[R]:
        """Run `commit` for the items of each leader when that has handed over. Returns one result for each item.

        Leaders learn of the handover at different times, and their producers must not wait for the last one."""
        groups: dict[int, list[T]] = defaultdict(list)
        moving: dict[int, set[TopicIdPartition]] = defaultdict(set)
        order: list[int] = []

        def group() -> Steps[None]:
            for item in items:
                leader, key = move_of(item)
                groups[leader].append(item)
                moving[leader].add(key)
                order.append(leader)
                yield

        async def hand_over(leader: int) -> list[R]:
            async with self.of({} if leader == NO_LEADER else {leader: moving[leader]}) as may_replace:
                return await commit(groups[leader], may_replace)

        await self._slices.run(group())
        leaders = list(groups) or [NO_LEADER]
        lists = await asyncio.gather(*(start_task(hand_over(each), TaskKind.AWAITED) for each in leaders))
        results = dict(zip(leaders, map(iter, lists), strict=True))
        return [next(results[leader]) for leader in order]


def replaced_leaders(image: MetadataImage, records: Iterable[MetadataRecord]) -> dict[int, set[TopicIdPartition]]:
    """The brokers that lose a leadership through `records`, with these partitions."""
    leaders: dict[int, set[TopicIdPartition]] = {}
    for each in records:
        if isinstance(each, PartitionChangeRecord) and each.leader is not None:
            former = image.topics_by_id[each.topic_id].partitions[each.partition].leader
            if former not in (NO_LEADER, each.leader):
                leaders.setdefault(former, set()).add((each.topic_id, each.partition))
    return leaders


def removed_leader(image: MetadataImage, change: Reassignment) -> Move:
    """The leader that this reassignment may remove at once, because no replica has to catch up."""
    partition = image.partition(change.topic, change.partition)
    if partition is None:
        return NO_MOVE
    target = set(change.replicas or set(partition.replicas) - set(partition.adding_replicas))
    if partition.leader in target or not target.issubset(partition.replicas):
        return NO_MOVE
    return partition.leader, (image.topics_by_name[change.topic].topic_id, change.partition)


def unpreferred_leader(image: MetadataImage, place: TopicPartition) -> Move:
    """The leader that the election of the preferred one replaces."""
    partition = image.partition(*place)
    if partition is None or partition.leader == partition.replicas[0]:
        return NO_MOVE
    key = image.topics_by_name[place[0]].topic_id, partition.partition
    return (partition.leader, key) if may_lead(image, partition, partition.replicas[0]) else NO_MOVE
