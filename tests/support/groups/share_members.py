"""Members of share groups (KIP-932)."""

from __future__ import annotations

from collections.abc import Sequence

from millstream.broker.groups.share.group import ShareGroup
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.share_groups import ShareGroupHeartbeatRequest
from support.groups.world import Asked, GroupWorld

JOIN, LEAVE = 0, -1
# If the group was deleted, Java's consumer fails, and the application starts another one.
_JOIN_AGAIN = (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.GROUP_ID_NOT_FOUND)


def share_group(world: GroupWorld, group_id: str = "g") -> ShareGroup:
    group = world.shard.groups[group_id]
    assert isinstance(group, ShareGroup)
    return group


class ShareMember:
    """Sends heartbeats as Java's share consumer does."""

    def __init__(self, world: GroupWorld, member_id: str, *topics: str, group: str = "g") -> None:
        self.world = world
        self.member_id = member_id
        self.topics = list(topics)
        self.group = group
        self.epoch = JOIN
        self.assigned: frozenset[TopicIdPartition] = frozenset()

    def send(self, epoch: int | None = None, topics: Sequence[str] | None = None) -> Asked:
        asked = self.begin(epoch, topics)
        self.world.loop.settle()
        return asked

    def begin(self, epoch: int | None = None, topics: Sequence[str] | None = None) -> Asked:
        """Send a heartbeat, which is served when the loop settles."""
        request = ShareGroupHeartbeatRequest(
            group_id=self.group,
            member_id=self.member_id,
            member_epoch=self.epoch if epoch is None else epoch,
            subscribed_topic_names=None if topics is None else list(topics),
        )
        return self.world.begin(self.world.coordinator.share.heartbeat(self.world.context(1), request))

    def heartbeat(self) -> ErrorCode:
        """Joins the group if necessary."""
        return self.take(self.send(topics=self.topics if self.epoch == JOIN else None))

    def subscribe(self, *topics: str) -> ErrorCode:
        self.topics = list(topics)
        return self.take(self.send(topics=self.topics))

    def take(self, asked: Asked) -> ErrorCode:
        response = asked.response
        if response.error_code in _JOIN_AGAIN:
            self.epoch, self.assigned = JOIN, frozenset()
        elif not response.error_code:
            self.epoch = response.member_epoch
            if response.assignment is not None:
                self.assigned = frozenset(
                    (topic.topic_id, index)
                    for topic in response.assignment.topic_partitions
                    for index in topic.partitions
                )
        return ErrorCode(response.error_code)

    def leave(self) -> ErrorCode:
        response = self.send(LEAVE).response
        self.epoch, self.assigned = JOIN, frozenset()
        return ErrorCode(response.error_code)

    def partitions(self, topic: str = "orders") -> list[int]:
        return sorted(index for topic_id, index in self.assigned if topic_id == self.world.topics[topic].topic_id)
