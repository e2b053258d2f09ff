"""Requests of this broker to the active controller on another node: missing topics and producer ids."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from typing import Protocol

from millstream.broker.cluster import ControllerChannel, Forwarder
from millstream.broker.controller.create_topics import NewTopic
from millstream.broker.controller.topic_results import TopicResult
from millstream.broker.metadata import MetadataPublisher
from millstream.broker.network.request import RequestContext, Session, internal_session
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.controller import AllocateProducerIdsRequest, AllocateProducerIdsResponse
from millstream.protocol.messages.topics import (
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
    CreateTopicsResponse,
)

CREATE_TOPICS_VERSION = 7
ALLOCATE_PRODUCER_IDS_VERSION = 0
TIMEOUT_MS = 10_000
_ISOLATED = "this node cannot reach a controller"


class RemoteController(Protocol):
    async def create_topics(self, topics: Sequence[NewTopic], client: Session | None) -> list[TopicResult]:
        """Returns the controller's result for each topic, once they are in this broker's image. Raises KafkaError.

        The controller counts the creation against the controller_mutation_rate quota of `client`. `client` is None if
        this broker itself needs the topics.
        """
        ...

    async def allocate_producer_ids(self) -> tuple[int, int]:
        """A block of producer ids for this broker: the first, and the end (exclusive). Raises KafkaError."""
        ...


class ForwardingController:
    """Implements `RemoteController` over the controller channel.

    While this node is isolated, its requests fail at once. Otherwise they would keep clients from asking other nodes.
    """

    def __init__(
        self, *, node_id: int, forwarder: Forwarder, channel: ControllerChannel, publisher: MetadataPublisher
    ) -> None:
        self._node_id = node_id
        self._forwarder = forwarder
        self._channel = channel
        self._publisher = publisher
        self._is_isolated = False
        self._waits: dict[asyncio.Timeout, None] = {}

    def set_isolated(self, is_isolated: bool) -> None:
        """Isolation also ends the requests that are already waiting."""
        self._is_isolated = is_isolated
        while is_isolated and self._waits:
            wait, _ = self._waits.popitem()
            wait.reschedule(0)

    async def create_topics(self, topics: Sequence[NewTopic], client: Session | None) -> list[TopicResult]:
        session = client or internal_session(self._node_id)
        context = RequestContext(ApiKey.CREATE_TOPICS, CREATE_TOPICS_VERSION, 0, session)
        wanted = [
            CreatableTopic(
                name=topic.name,
                num_partitions=topic.num_partitions,
                replication_factor=topic.replication_factor,
                configs=[CreatableTopicConfig(name=name, value=value) for name, value in topic.configs.items()],
            )
            for topic in topics
        ]
        request = CreateTopicsRequest(topics=wanted, timeout_ms=TIMEOUT_MS)
        async with self._until_isolated():
            response = await self._forwarder.forward(context, request, CreateTopicsResponse, timeout_ms=TIMEOUT_MS)
        return [
            TopicResult(
                result.name,
                result.topic_id,
                KafkaError(ErrorCode(result.error_code), result.error_message or "") if result.error_code else None,
            )
            for result in response.topics
        ]

    async def allocate_producer_ids(self) -> tuple[int, int]:
        broker = self._publisher.image.brokers.get(self._node_id)
        epoch = -1 if broker is None else broker.broker_epoch
        request = AllocateProducerIdsRequest(broker_id=self._node_id, broker_epoch=epoch)
        async with self._until_isolated():
            answer = await self._channel.send(
                request, AllocateProducerIdsResponse, version=ALLOCATE_PRODUCER_IDS_VERSION, timeout_ms=TIMEOUT_MS
            )
        if answer.error_code:
            raise KafkaError(ErrorCode(answer.error_code), "the controller did not allocate producer ids")
        return answer.producer_id_start, answer.producer_id_start + answer.producer_id_len

    @asynccontextmanager
    async def _until_isolated(self) -> AsyncIterator[None]:
        if self._is_isolated:
            raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, _ISOLATED)
        wait = asyncio.timeout(None)
        try:
            async with wait:
                self._waits[wait] = None
                yield
        except TimeoutError:
            raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, _ISOLATED) from None
        finally:
            self._waits.pop(wait, None)
