"""What a stopping follower copies before it ends, where it stays in the in-sync set and so may be elected later.

It asks each leader once where its logs end. Later records need no wait, because a leader that stops, or that no
controller answers, acknowledges only what its in-sync replicas have. So a steady load does not prolong the stop.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from contextlib import closing

from millstream.broker.metadata import MetadataPublisher
from millstream.broker.network import PeerConnection, PeerUnreachable
from millstream.broker.partition import Partition, PartitionTable
from millstream.protocol.messages.offset_for_leader_epoch import (
    OffsetForLeaderEpochRequest,
    OffsetForLeaderEpochResponse,
    OffsetForLeaderPartition,
    OffsetForLeaderTopic,
)

CLIENT_ID = "stopping-follower"
VERSION = 4
# How long a leader may be silent when it is asked.
ANSWER_TIMEOUT_MS = 4000
CHECK_S = 0.05


class Backlogs:
    """`gone` returns the leaders that send nothing any more."""

    def __init__(
        self,
        partitions: PartitionTable,
        publisher: MetadataPublisher,
        connect: Callable[[int, str], PeerConnection],
        gone: Callable[[], Collection[int]],
    ) -> None:
        self._partitions = partitions
        self._publisher = publisher
        self._connect = connect
        self._gone = gone

    async def copied(self) -> None:
        """Return when the fetchers have stored what the leaders have now. The caller limits the time."""
        by_leader: dict[int, list[Partition]] = {}
        for partition in self._partitions:
            if partition.following is not None and self._is_in_sync(partition):
                by_leader.setdefault(partition.following.leader_id, []).append(partition)
        await asyncio.gather(*(self._copied_from(leader_id, led) for leader_id, led in by_leader.items()))

    async def _copied_from(self, leader_id: int, led: list[Partition]) -> None:
        if leader_id in self._gone():
            return
        roles = {partition: partition.following for partition in led}
        for partition, end_offset in (await self._end_offsets(leader_id, led)).items():
            while (  # noqa: ASYNC110 - an event for this would cost every fetch
                partition.durable_end_offset < end_offset
                and partition.following is roles[partition]
                and self._is_in_sync(partition)
                and leader_id not in self._gone()
            ):
                await asyncio.sleep(CHECK_S)

    async def _end_offsets(self, leader_id: int, led: list[Partition]) -> dict[Partition, int]:
        """Leaves out the partitions for which the leader does not answer: it sends no more of their records."""
        by_name = {(each.log.topic, each.index): each for each in led}
        topics: dict[str, OffsetForLeaderTopic] = {}
        for (name, index), partition in by_name.items():
            epoch = partition.leader_epoch
            asked = OffsetForLeaderPartition(partition=index, current_leader_epoch=epoch, leader_epoch=epoch)
            topics.setdefault(name, OffsetForLeaderTopic(topic=name, partitions=[])).partitions.append(asked)
        request = OffsetForLeaderEpochRequest(replica_id=self._partitions.node_id, topics=list(topics.values()))
        try:
            with closing(self._connect(leader_id, CLIENT_ID)) as peer:
                response = await peer.send(
                    request, OffsetForLeaderEpochResponse, version=VERSION, timeout_ms=ANSWER_TIMEOUT_MS
                )
        except PeerUnreachable:
            return {}
        return {
            by_name[topic.topic, each.partition]: each.end_offset
            for topic in response.topics
            for each in topic.partitions
            if not each.error_code
        }

    def _is_in_sync(self, partition: Partition) -> bool:
        topic = self._publisher.image.topics_by_id.get(partition.topic_id)
        return topic is not None and self._partitions.node_id in topic.partitions[partition.index].isr
