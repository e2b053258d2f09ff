"""Runs the handlers of the group APIs, with encoded requests and responses, on an in-memory coordinator."""

from __future__ import annotations

from collections.abc import Iterable
from types import SimpleNamespace
from typing import Any

from millstream.broker.handlers import (
    delete_groups,
    describe_groups,
    find_coordinator,
    heartbeat,
    join_group,
    leave_group,
    list_groups,
    offset_commit,
    offset_delete,
    offset_fetch,
    sync_group,
)
from millstream.broker.health.node import NodeState
from millstream.broker.metadata import (
    CONSUMER_OFFSETS,
    SHARE_GROUP_STATE,
    TRANSACTION_STATE,
    BrokerRegistration,
    MetadataImage,
    PartitionImage,
    TopicImage,
)
from millstream.protocol import decode, encode
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages import REQUESTS
from support.groups import GroupWorld
from support.processes.handler_call import as_received

ORDERS_ID, NO_SUCH_ID = b"\x01" * 16, b"\x09" * 16
HANDLERS: dict[ApiKey, Any] = {
    ApiKey.FIND_COORDINATOR: find_coordinator,
    ApiKey.JOIN_GROUP: join_group,
    ApiKey.SYNC_GROUP: sync_group,
    ApiKey.HEARTBEAT: heartbeat,
    ApiKey.LEAVE_GROUP: leave_group,
    ApiKey.OFFSET_COMMIT: offset_commit,
    ApiKey.OFFSET_FETCH: offset_fetch,
    ApiKey.OFFSET_DELETE: offset_delete,
    ApiKey.DESCRIBE_GROUPS: describe_groups,
    ApiKey.LIST_GROUPS: list_groups,
    ApiKey.DELETE_GROUPS: delete_groups,
}


def topic(name: str, topic_id: bytes, count: int, leader: int = 1) -> TopicImage:
    partitions = tuple(PartitionImage(index, replicas=(1,), isr=(1,), leader=leader) for index in range(count))
    return TopicImage(name, topic_id, partitions)


class InternalTopics:
    """Stands for the controller: returns existing topics, or raises `error` if it is set."""

    def __init__(self, image: MetadataImage) -> None:
        self.image = image
        self.error: KafkaError | None = None
        self.requested: list[str] = []

    async def ensure_internal_topic(self, name: str) -> TopicImage:
        self.requested.append(name)
        if self.error is not None:
            raise self.error
        return self.image.topics_by_name[name]


class SingleBroker:
    """A cluster of one broker, which never departs."""

    async def confirm(self, leaders: Iterable[int], client: object) -> None:
        pass


class HandlerNode:
    """The services that the group handlers use."""

    def __init__(self) -> None:
        self.world = GroupWorld()
        self.use_image(leader=1)

    def use_image(self, leader: int) -> None:
        topics = [
            topic("orders", ORDERS_ID, 2),
            topic(CONSUMER_OFFSETS, b"\x02" * 16, 1, leader),
            topic(TRANSACTION_STATE, b"\x03" * 16, 1, leader),
            topic(SHARE_GROUP_STATE, b"\x04" * 16, 1, leader),
        ]
        endpoints = {"PLAINTEXT": ("inside", 9092), "OUTSIDE": ("outside", 9192)}
        image = MetadataImage(
            brokers={1: BrokerRegistration(1, endpoints)},
            topics_by_name={topic.name: topic for topic in topics},
            topics_by_id={topic.topic_id: topic for topic in topics},
        )
        self.controller = InternalTopics(image)
        self.services: Any = SimpleNamespace(
            groups=self.world.coordinator,
            authorizer=None,
            transactions=SimpleNamespace(partition_of=lambda transactional_id: 0),
            slices=self.world.slices,
            metadata=SimpleNamespace(image=image),
            controller=self.controller,
            departures=SingleBroker(),
            node_id=1,
            state=NodeState(),
        )

    def send(self, key: ApiKey, version: int, request: Any, *, listener: str = "PLAINTEXT", software=None) -> Any:
        """Encode and decode both messages, so that they contain only the fields of this version."""
        received = decode(REQUESTS[key], version, encode(request, version))
        context = self.world.context(version)
        context.api_key, context.session.listener_name = key, listener
        if software is not None:
            context.session.client_software_name, context.session.client_software_version = software
        response = self.world.ask(HANDLERS[key].handle(self.services, context, received)).response
        return as_received(response, version)
