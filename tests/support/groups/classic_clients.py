"""A consumer with the classic protocol, one request at a time."""

from __future__ import annotations

from collections.abc import Iterable

from millstream.broker.groups.common.records import by_topic
from millstream.protocol import TopicIdPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.consumer_protocol import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
    TopicPartition,
    decode_embedded,
    encode_embedded,
)
from millstream.protocol.messages.groups import JoinGroupResponse
from support.groups.world import Asked, GroupWorld

VERSION = 3


class ClassicClient:
    """Follows the protocol as Java's consumer does. With `is_cooperative`, it reads its partitions during a rebalance.

    As the leader of a classic group, it leaves partitions where they are, and gives free ones to those with the fewest.
    """

    def __init__(
        self, world: GroupWorld, name: str, *topics: str, is_cooperative: bool = False, instance: str | None = None
    ) -> None:
        self.world = world
        self.name = name
        self.topics = list(topics)
        self.is_cooperative = is_cooperative
        self.instance = instance
        self.member_id = ""
        self.generation = -1
        self.owned: frozenset[TopicIdPartition] = frozenset()
        # As in `HeartbeatClient`. A consumer with this protocol stops reading before it sends a request.
        self.giving_up: frozenset[TopicIdPartition] = frozenset()
        self.must_join = True
        self._joining: Asked | None = None
        self._syncing: Asked | None = None

    @property
    def protocol(self) -> str:
        return "cooperative-sticky" if self.is_cooperative else "range"

    @property
    def is_waiting(self) -> bool:
        return any(asked is not None and asked.is_waiting for asked in (self._joining, self._syncing))

    def step(self) -> ErrorCode:
        """Take the response that the client waits for, or send the next request. Returns the error of a response."""
        if self._joining is not None:
            return self._take_join(self._joining)
        if self._syncing is not None:
            return self._take_sync(self._syncing)
        if self.must_join:
            self._joining = self._join()
            return self._take_join(self._joining)
        code = self.world.heartbeat(self.member_id, self.generation, instance=self.instance)
        self._handle(code)
        return code

    def _join(self) -> Asked:
        if not self.is_cooperative:
            self.owned = frozenset()
        subscription = ConsumerProtocolSubscription(
            topics=self.topics, owned_partitions=self._named(self.owned), generation_id=self.generation
        )
        return self.world.join(
            self.member_id,
            instance=self.instance,
            protocols={self.protocol: encode_embedded(subscription, VERSION)},
            client=self.name,
        )

    def _take_join(self, asked: Asked) -> ErrorCode:
        if asked.is_waiting:
            return ErrorCode.NONE
        self._joining = None
        response: JoinGroupResponse = asked.response
        if response.error_code == ErrorCode.MEMBER_ID_REQUIRED:
            self.member_id = response.member_id
            return self.step()
        if response.error_code:
            self._handle(ErrorCode(response.error_code))
            return ErrorCode(response.error_code)
        self.member_id, self.generation, self.must_join = response.member_id, response.generation_id, False
        assignments = self._assign(response) if response.leader == self.member_id else {}
        self._syncing = self.world.sync(self.member_id, self.generation, assignments, instance=self.instance)
        return self._take_sync(self._syncing)

    def _take_sync(self, asked: Asked) -> ErrorCode:
        if asked.is_waiting:
            return ErrorCode.NONE
        self._syncing = None
        code = ErrorCode(asked.response.error_code)
        if code:
            self._handle(code)
            return code
        assigned: set[TopicIdPartition] = set()
        for topic in decode_embedded(ConsumerProtocolAssignment, asked.response.assignment).assigned_partitions:
            known = self.world.topics.get(topic.topic)
            if known is not None:
                assigned.update((known.topic_id, index) for index in topic.partitions)
        # A cooperative consumer that gave up partitions joins again at once, so that others can have them.
        self.must_join = not self.owned <= assigned
        self.owned = frozenset(assigned)
        return code

    def _handle(self, code: ErrorCode) -> None:
        if code in (ErrorCode.UNKNOWN_MEMBER_ID, ErrorCode.ILLEGAL_GENERATION):
            self.generation, self.owned = -1, frozenset()
        if code is ErrorCode.UNKNOWN_MEMBER_ID:
            self.member_id = ""
        self.must_join = self.must_join or code is not ErrorCode.NONE

    def commit(self, offset: int, *partitions: int, generation: int | None = None, version: int = 9) -> ErrorCode:
        """Of the topic `orders`."""
        generation = self.generation if generation is None else generation
        return self.world.commit(
            offset, member_id=self.member_id, generation=generation, partitions=partitions, version=version
        ).error

    def leave(self) -> None:
        self.world.leave(self.member_id)

    def _assign(self, response: JoinGroupResponse) -> dict[str, bytes]:
        subscriptions = {
            member.member_id: decode_embedded(ConsumerProtocolSubscription, member.metadata)
            for member in response.members
        }
        assigned: dict[str, set[tuple[str, int]]] = {member_id: set() for member_id in subscriptions}
        free = {
            (name, index)
            for name in {topic for subscription in subscriptions.values() for topic in subscription.topics}
            if name in self.world.topics
            for index in range(len(self.world.topics[name].partitions))
        }
        # What a member of the newest generation owns is its own (KIP-792).
        for member_id, subscription in sorted(subscriptions.items(), key=lambda item: -item[1].generation_id):
            for topic in subscription.owned_partitions:
                kept = {(topic.topic, index) for index in topic.partitions} & free
                if topic.topic in subscription.topics:
                    assigned[member_id] |= kept
                    free -= kept
        for name, index in sorted(free):
            subscribers = [member_id for member_id, one in subscriptions.items() if name in one.topics]
            assigned[min(subscribers, key=lambda member_id: len(assigned[member_id]))].add((name, index))
        return {member_id: _encoded(partitions) for member_id, partitions in assigned.items()}

    def _named(self, partitions: Iterable[TopicIdPartition]) -> list[TopicPartition]:
        names = {self.world.topics[name].topic_id: name for name in self.topics if name in self.world.topics}
        return [
            TopicPartition(topic=names[topic_id], partitions=indexes)
            for topic_id, indexes in by_topic(partitions).items()
            if topic_id in names
        ]

    def partitions(self, topic: str = "orders") -> list[int]:
        return sorted(index for topic_id, index in self.owned if topic_id == self.world.topics[topic].topic_id)


def _encoded(partitions: Iterable[tuple[str, int]]) -> bytes:
    topics: dict[str, list[int]] = {}
    for name, index in sorted(partitions):
        topics.setdefault(name, []).append(index)
    assigned = [TopicPartition(topic=name, partitions=indexes) for name, indexes in topics.items()]
    return encode_embedded(ConsumerProtocolAssignment(assigned_partitions=assigned), VERSION)
