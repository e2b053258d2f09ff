"""The states of copies in the metadata, as the leaders of their partitions read and change them.

The controller decides about each change (`controller/mirrors/`). `Link` runs these coroutines, at most one at a time
for each partition.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import msgspec

from millstream.broker.controller.mirrors import Change, PartitionReport, Refusals, SetTopicState
from millstream.broker.extensions.mirrors.incoming.mirrored_partition import MirroredPartition, with_event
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

# How many state changes a node sends to the controller at the same time. A promotion needs two for each partition.
REPORTS_MAX = 20

# Sends a change to the controller. Returns when this node's metadata have it. Raises KafkaError.
Report = Callable[[Change], Awaitable[Refusals]]


class PartitionStates:
    """Reads the states of mirrored partitions, and asks the controller to change them.

    All coroutines raise KafkaError or StorageError."""

    def __init__(self, mirror: str, node_id: int, publisher: MetadataPublisher, clock: Clock, report: Report) -> None:
        self._mirror = mirror
        self._node_id = node_id
        self._publisher = publisher
        self._clock = clock
        self._report = report
        self._reports = asyncio.Semaphore(REPORTS_MAX)

    def topic_of(self, mirrored: MirroredPartition) -> MirrorTopic | None:
        topic = self._publisher.image.mirror_topics.get(mirrored.partition.topic_id)
        return topic if topic is not None and topic.mirror == self._mirror else None

    def state_of(self, mirrored: MirroredPartition) -> MirrorState:
        topic = self.topic_of(mirrored)
        return MirrorState.UNKNOWN if topic is None else topic.state_of(mirrored.partition.index)

    def _status(self, mirrored: MirroredPartition) -> MirrorPartition:
        topic = self.topic_of(mirrored)
        return MirrorPartition() if topic is None else topic.partition(mirrored.partition.index)

    # --- reports ----------------------------------------------------------------------------------------------------

    async def _send(
        self,
        mirrored: MirroredPartition,
        status: MirrorPartition | None = None,
        *,
        source_epoch: int = -1,
        accepts_loss: bool = False,
    ) -> None:
        report = PartitionReport(
            broker_id=self._node_id,
            topic_id=mirrored.partition.topic_id,
            partition=mirrored.partition.index,
            leader_epoch=mirrored.leader_epoch,
            status=status,
            source_epoch=source_epoch,
            accepts_loss=accepts_loss,
        )
        async with self._reports:
            await self._report(report)

    async def stay_above(self, mirrored: MirroredPartition, source_epoch: int) -> None:
        """Ask the controller to raise the partition's leader epoch above `source_epoch`, as KIP-1279 requires."""
        await self._send(mirrored, source_epoch=source_epoch)

    async def send_news(self, mirrored: MirroredPartition) -> None:
        """Send pending events to the controller, and end LOG_TRUNCATION if the copy matches the source again."""
        status, events = self._status(mirrored), list(mirrored.events)
        for event in events:
            status = with_event(status, *event, self._clock.now_ms())
        if self.state_of(mirrored) is MirrorState.LOG_TRUNCATION and mirrored.is_aligned:
            status = msgspec.structs.replace(status, state=MirrorState.MIRRORING)
        await self._send(mirrored, status)
        del mirrored.events[: len(events)]

    async def fail_topic(self, topic: MirrorTopic, reason: str) -> None:
        await self._report(SetTopicState(self._mirror, [topic.topic_id], MirrorState.FAILED, reason))

    # --- when the histories differ ----------------------------------------------------------------------------------

    async def differs(self, mirrored: MirroredPartition) -> None:
        """Fail the topic, because the source has other records at the same offsets.

        Truncating is not safe: the old and new records have the same leader epochs, so followers could not tell them
        apart."""
        topic = self.topic_of(mirrored)
        if topic is not None:
            is_same_topic = any(topic.source_topic_id) or self.state_of(mirrored) is MirrorState.LOG_TRUNCATION
            await self.fail_topic(topic, OTHER_RECORDS if is_same_topic else CREATED_AGAIN)

    async def lost_at_source(self, mirrored: MirroredPartition, offset: int, *, accepts_loss: bool) -> None:
        """Handle records from `offset` on that the source does not have: cut them off if that is allowed, or else
        fail."""
        if accepts_loss or self.state_of(mirrored) is MirrorState.LOG_TRUNCATION:
            await self._cut(mirrored, offset)
            return
        count = mirrored.end_offset - offset
        reason = (
            f"the source has lost the {count} records from offset {offset} on, and this copy has them. Readers may "
            f"have seen them. If the source gets them back, the copy goes on. If not, `millstream mirrors recover "
            f"{self._mirror}` deletes them here, and `failover` keeps them"
        )
        await self._send(
            mirrored, msgspec.structs.replace(self._status(mirrored), state=MirrorState.FAILED, reason=reason)
        )

    async def _cut(self, mirrored: MirroredPartition, offset: int) -> None:
        """Cut off the records from `offset` on, or first ask the controller to allow that.

        Followers truncate committed records only in a leader epoch that the controller has marked as unclean. The
        remote records go first, so that every follower in that epoch knows their new end."""
        log = mirrored.partition.log
        if log.config.compact:
            # Copy a compacted partition again from its start. Truncation can remove a key's newest value after
            # compaction has removed the older ones, and the key would then be missing.
            offset = min(offset, log.log_start_offset)
        first_deleted = max(offset, mirrored.partition.log_start_offset)
        cut = (MirrorEventKind.CUT, first_deleted, mirrored.end_offset, self._clock.now_ms())
        is_unreported = self._is_in_unclean_epoch(mirrored) and not self._status(mirrored).has_cut_from(offset)
        if is_unreported or mirrored.leaves_hole(offset):
            # Only this event shows a later leader that it must complete the cut, and rewind the groups.
            await self._send(mirrored, with_event(self._status(mirrored), *cut))
        await mirrored.cut_remote(offset)
        if not mirrored.is_current:
            return
        if self._is_in_unclean_epoch(mirrored):
            await mirrored.cut(offset)
        else:
            await self._send(mirrored, with_event(self._status(mirrored), *cut), accepts_loss=True)

    def is_half_cut(self, mirrored: MirroredPartition) -> bool:
        """Whether a cut has dropped the remote records and left a hole, but the local records are still there.

        The events must confirm the cut, because `skip_to` leaves a hole too, but with valid records after it."""
        offset = mirrored.partition.whole.remote.end_offset
        return mirrored.leaves_hole(offset) and self._status(mirrored).has_reported_cut(offset, mirrored.end_offset)

    async def complete_cut(self, mirrored: MirroredPartition) -> None:
        """Drop the local records of a copy that `is_half_cut`, or first ask the controller to allow that.

        This must precede any fetch or promotion. Otherwise the hole would stay, and hide the records before it."""
        if self._is_in_unclean_epoch(mirrored):
            await mirrored.cut(mirrored.partition.whole.remote.end_offset)
        else:
            await self._send(mirrored, accepts_loss=True)

    def must_rewind(self, mirrored: MirroredPartition) -> bool:
        """Whether groups may have positions beyond the end of the copy, because it has not grown since a cut."""
        return not mirrored.is_rewound and self._status(mirrored).has_cut_from(mirrored.end_offset)

    def _is_in_unclean_epoch(self, mirrored: MirroredPartition) -> bool:
        assigned = self._publisher.image.topics_by_id[mirrored.partition.topic_id].partitions[mirrored.partition.index]
        return assigned.unclean_leader_epoch == mirrored.leader_epoch

    async def skip_to(self, mirrored: MirroredPartition, offset: int) -> None:
        """Empty the copy and restart it at `offset`, because the source has deleted everything that the copy has."""
        if mirrored.events:
            await self.send_news(mirrored)
        mirrored.restart(offset)

    # --- the end of a copy ------------------------------------------------------------------------------------------

    async def finish(self, mirrored: MirroredPartition) -> None:
        """Take the next of the two steps that turn the copy into an ordinary partition.

        The first reports where the copied records end. The second runs in a new leader epoch, and ends the source's
        open transactions, so that those markers cannot be mistaken for the source's."""
        status = self._status(mirrored)
        if status.end_offset < 0:
            await mirrored.committed()
            mirrored.delete_like_source()  # no further fetch response will do that
            epoch = mirrored.mirrored_epoch
            stopping = {"state": MirrorState.STOPPING, "end_offset": mirrored.end_offset, "leader_epoch": epoch}
            await self._send(mirrored, msgspec.structs.replace(status, **stopping))
        else:
            await mirrored.end_transactions(self._clock.now_ms())
            await self._send(mirrored, msgspec.structs.replace(status, state=MirrorState.STOPPED))
