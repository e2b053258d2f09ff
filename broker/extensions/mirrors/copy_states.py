"""The states of copies in the metadata, as the leaders of their partitions read and change them.

The controller decides about each change (`controller/mirrors.py`). `Link` runs the coroutines here as the one piece of
work that a partition has at a time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import msgspec

from millstream.broker.controller.mirrors import Change, PartitionReport, Refusals, SetTopicState
from millstream.broker.extensions.mirrors.copied_partition import CopiedPartition, with_event
from millstream.broker.metadata import (
    MetadataPublisher,
    MirrorEventKind,
    MirrorPartition,
    MirrorState,
    MirrorTopic,
)
from millstream.broker.platform.clock import Clock

CREATED_AGAIN = (
    "the topic was deleted at the source and created again. This copy has the records of the former one. To copy the "
    "new one, delete the topic here"
)

DELETED = (
    "the topic was deleted at the source, or the login may not see it any more. The copy keeps its records. It goes on "
    "when the source shows the same topic again. To write to the copy: `millstream mirrors failover`"
)

OTHER_RECORDS = (
    "the source has other records at the same offsets and leader epochs. To copy them, delete the topic here"
)

# How many reports a node sends at the same time. A promotion needs two for each partition.
REPORTS_MAX = 20

# Sends a change to the controller. Returns when this node's metadata have it. Raises KafkaError.
Report = Callable[[Change], Awaitable[Refusals]]


class CopyStates:
    """All coroutines raise KafkaError or StorageError."""

    def __init__(self, mirror: str, node_id: int, publisher: MetadataPublisher, clock: Clock, report: Report) -> None:
        self._mirror = mirror
        self._node_id = node_id
        self._publisher = publisher
        self._clock = clock
        self._report = report
        self._reports = asyncio.Semaphore(REPORTS_MAX)

    def topic_of(self, copy: CopiedPartition) -> MirrorTopic | None:
        topic = self._publisher.image.mirror_topics.get(copy.partition.topic_id)
        return topic if topic is not None and topic.mirror == self._mirror else None

    def state_of(self, copy: CopiedPartition) -> MirrorState:
        topic = self.topic_of(copy)
        return MirrorState.UNKNOWN if topic is None else topic.state_of(copy.partition.index)

    def _status(self, copy: CopiedPartition) -> MirrorPartition:
        topic = self.topic_of(copy)
        return MirrorPartition() if topic is None else topic.partition(copy.partition.index)

    # --- reports ----------------------------------------------------------------------------------------------------

    async def _send(
        self,
        copy: CopiedPartition,
        status: MirrorPartition | None = None,
        *,
        source_epoch: int = -1,
        accepts_loss: bool = False,
    ) -> None:
        report = PartitionReport(
            broker_id=self._node_id,
            topic_id=copy.partition.topic_id,
            partition=copy.partition.index,
            leader_epoch=copy.leader_epoch,
            status=status,
            source_epoch=source_epoch,
            accepts_loss=accepts_loss,
        )
        async with self._reports:
            await self._report(report)

    async def stay_above(self, copy: CopiedPartition, source_epoch: int) -> None:
        """Report the source's leader epoch to the controller. The leader epoch here must be higher."""
        await self._send(copy, source_epoch=source_epoch)

    async def send_news(self, copy: CopiedPartition) -> None:
        """Report what happened to the copy, and that it has the source's history again."""
        status, events = self._status(copy), list(copy.events)
        for event in events:
            status = with_event(status, *event, self._clock.now_ms())
        if self.state_of(copy) is MirrorState.LOG_TRUNCATION and copy.is_aligned:
            status = msgspec.structs.replace(status, state=MirrorState.MIRRORING)
        await self._send(copy, status)
        del copy.events[: len(events)]

    async def fail_topic(self, topic: MirrorTopic, reason: str) -> None:
        await self._report(SetTopicState(self._mirror, [topic.topic_id], MirrorState.FAILED, reason))

    # --- when the histories differ ----------------------------------------------------------------------------------

    async def differs(self, copy: CopiedPartition) -> None:
        """Fail the topic, because the source has other records at the same offsets.

        Cutting them off is not safe: other replicas could not find out which of theirs are the former ones."""
        topic = self.topic_of(copy)
        if topic is not None:
            is_same_topic = any(topic.source_topic_id) or self.state_of(copy) is MirrorState.LOG_TRUNCATION
            await self.fail_topic(topic, OTHER_RECORDS if is_same_topic else CREATED_AGAIN)

    async def lost_at_source(self, copy: CopiedPartition, offset: int, *, accepts_loss: bool) -> None:
        """Handle records from `offset` on that the source does not have: cut them off if that is allowed, or else
        fail."""
        if accepts_loss or self.state_of(copy) is MirrorState.LOG_TRUNCATION:
            await self._cut(copy, offset)
            return
        count = copy.end_offset - offset
        reason = (
            f"the source has lost the {count} records from offset {offset} on, and this copy has them. Readers may "
            f"have seen them. If the source gets them back, the copy goes on. If not, `millstream mirrors recover "
            f"{self._mirror}` deletes them here, and `failover` keeps them"
        )
        await self._send(copy, msgspec.structs.replace(self._status(copy), state=MirrorState.FAILED, reason=reason))

    async def _cut(self, copy: CopiedPartition, offset: int) -> None:
        """Cut off the records from `offset` on, or first ask the controller to allow that.

        The other replicas accept the loss of committed records only in a leader epoch that says so."""
        log = copy.partition.log
        if log.config.compact:
            # Compaction may have removed older values of keys whose newest ones are cut off. So copy all of it again.
            offset = log.log_start_offset
        assigned = self._publisher.image.topics_by_id[copy.partition.topic_id].partitions[copy.partition.index]
        if assigned.unclean_leader_epoch == copy.leader_epoch:
            copy.cut(offset)
            return
        status = with_event(self._status(copy), MirrorEventKind.CUT, offset, copy.end_offset, self._clock.now_ms())
        await self._send(copy, status, accepts_loss=True)

    async def skip_to(self, copy: CopiedPartition, offset: int) -> None:
        """The copy has no records that the source still has. Continue at its first batch."""
        if copy.events:
            await self.send_news(copy)
        copy.restart(offset)

    # --- the end of a copy ------------------------------------------------------------------------------------------

    async def finish(self, copy: CopiedPartition) -> None:
        """Make the copy an ordinary partition, in two leader epochs: the records of the second are not the source's."""
        status = self._status(copy)
        if status.end_offset < 0:
            await copy.committed()
            epoch = copy.copied_epoch
            stopping = {"state": MirrorState.STOPPING, "end_offset": copy.end_offset, "leader_epoch": epoch}
            await self._send(copy, msgspec.structs.replace(status, **stopping))
        else:
            await copy.end_transactions(self._clock.now_ms())
            await self._send(copy, msgspec.structs.replace(status, state=MirrorState.STOPPED))
