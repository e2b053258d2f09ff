"""A client of the consumer group protocol (KIP-848), one heartbeat at a time."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Any

from millstream.broker.groups.consumer.group import ConsumerGroup
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.consumer_groups import ConsumerGroupHeartbeatRequest, TopicPartitions
from support.groups.world import Asked, GroupWorld

JOIN, LEAVE, LEAVE_FOR_NOW = 0, -1, -2
REBALANCE_TIMEOUT_MS = 60_000


def consumer_group(world: GroupWorld, group_id: str = "g") -> ConsumerGroup:
    group = world.shard.groups[group_id]
    assert isinstance(group, ConsumerGroup)
    return group


def send_heartbeat(world: GroupWorld, member_id: str, epoch: int, **fields: Any) -> Asked:
    asked = begin_heartbeat(world, member_id, epoch, **fields)
    world.loop.settle()
    return asked


def begin_heartbeat(
    world: GroupWorld,
    member_id: str,
    epoch: int,
    *,
    group: str = "g",
    version: int = 1,
    hidden_topics: Collection[str] = (),
    acls: object = None,
    owned: Sequence[tuple[bytes, int]] | None = None,
    **fields: Any,
) -> Asked:
    """Sends only what is given, as clients do after they have joined."""
    topics: dict[bytes, list[int]] = {}
    for topic_id, index in owned or ():
        topics.setdefault(topic_id, []).append(index)
    partitions = [TopicPartitions(topic_id=topic_id, partitions=indexes) for topic_id, indexes in topics.items()]
    request = ConsumerGroupHeartbeatRequest(
        group_id=group,
        member_id=member_id,
        member_epoch=epoch,
        topic_partitions=None if owned is None else partitions,
        **fields,
    )
    may_describe = lambda topic: topic not in hidden_topics  # noqa: E731
    return world.begin(world.coordinator.consumer.heartbeat(world.context(version), request, may_describe, acls))


class HeartbeatClient:
    """Follows the protocol as Java's consumer does: it gives up partitions first, and confirms what it has."""

    def __init__(
        self,
        world: GroupWorld,
        member_id: str,
        *topics: str,
        group: str = "g",
        expression: str | None = None,
        instance: str | None = None,
        assignor: str | None = None,
    ) -> None:
        self.world = world
        self.member_id = member_id
        self.topics = list(topics)
        self.group = group
        self.expression = expression
        self.instance = instance
        self.assignor = assignor
        self.epoch = JOIN
        self.owned: frozenset[tuple[bytes, int]] = frozenset()
        # The client still reads these. With its next heartbeat, it says that it has stopped.
        self.giving_up: frozenset[tuple[bytes, int]] = frozenset()
        self._must_report = False

    def heartbeat(self, **fields: Any) -> ErrorCode:
        """Send what has changed, and take the new assignment. Joins the group if necessary."""
        asked = self.begin(**fields)
        self.world.loop.settle()
        return self.take(asked)

    def begin(self, **fields: Any) -> Asked:
        """Send a heartbeat, whose response `take` gets later."""
        self.giving_up = frozenset()
        if self.epoch == JOIN:
            self.owned = frozenset()
            fields = {
                "owned": (),
                "rebalance_timeout_ms": REBALANCE_TIMEOUT_MS,
                "subscribed_topic_names": self.topics,
                "subscribed_topic_regex": self.expression,
                "server_assignor": self.assignor,
                **fields,
            }
        elif self._must_report:
            fields = {"owned": sorted(self.owned), **fields}
        return begin_heartbeat(
            self.world, self.member_id, self.epoch, group=self.group, instance_id=self.instance, **fields
        )

    def take(self, asked: Asked) -> ErrorCode:
        response = asked.response
        if response.error_code in (ErrorCode.FENCED_MEMBER_EPOCH, ErrorCode.UNKNOWN_MEMBER_ID):
            self.epoch, self.owned = JOIN, frozenset()
        elif not response.error_code:
            self.epoch = response.member_epoch
            self._must_report = response.assignment is not None
            if response.assignment is not None:
                assigned = frozenset(
                    (topic.topic_id, index)
                    for topic in response.assignment.topic_partitions
                    for index in topic.partitions
                )
                self.owned, self.giving_up = assigned, self.owned - assigned
        return ErrorCode(response.error_code)

    def subscribe(self, *topics: str) -> ErrorCode:
        self.topics = list(topics)
        return self.heartbeat(subscribed_topic_names=self.topics)

    def leave(self, epoch: int = LEAVE) -> ErrorCode:
        asked = send_heartbeat(self.world, self.member_id, epoch, group=self.group, instance_id=self.instance)
        self.epoch, self.owned = JOIN, frozenset()
        return ErrorCode(asked.response.error_code)

    def partitions(self, topic: str = "orders") -> list[int]:
        return sorted(index for topic_id, index in self.owned if topic_id == self.world.topics[topic].topic_id)


def settle(*clients: HeartbeatClient, rounds: int = 4) -> None:
    for _ in range(rounds):
        for client in clients:
            assert client.heartbeat() is ErrorCode.NONE
