"""Adds replicas to internal topics that were created before the cluster had all its brokers.

The leader of a topic's first partition asks the controller for them, because only brokers have the settings that choose
the number. It does so after a broker has become active. It does not undo a reassignment at once, because an operator
who shrinks a cluster must take the replicas off a broker that still runs.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterator, Sequence
from typing import TypeVar

from millstream.broker.cluster import Forwarder
from millstream.broker.config import MIN_ISR, BrokerConfig
from millstream.broker.controller import (
    REPLICAS_MAX_BY_DEFAULT,
    full_replication_factor,
    is_active,
    min_isr_at_creation,
    with_added_replicas,
)
from millstream.broker.event_loop.background import Drainer
from millstream.broker.health.findings import Finding, Kind, Severity
from millstream.broker.metadata import (
    CONSUMER_OFFSETS,
    RESOURCE_TOPIC,
    SCHEMAS,
    SHARE_GROUP_STATE,
    TRANSACTION_STATE,
    MetadataDelta,
    MetadataImage,
    MetadataPublisher,
    TopicImage,
)
from millstream.broker.network.request import RequestContext, internal_session
from millstream.protocol import Request, Response
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)
from millstream.protocol.messages.replicas import (
    AlterPartitionReassignmentsRequest,
    AlterPartitionReassignmentsResponse,
    ReassignablePartition,
    ReassignableTopic,
)

logger = logging.getLogger(__name__)

R = TypeVar("R", bound=Response)

TIMEOUT_MS = 10_000
RETRY_S = 5.0


class InternalReplicas:
    """Runs on every broker, between `start` and `stop`."""

    def __init__(
        self,
        config: Callable[[], BrokerConfig],
        publisher: MetadataPublisher,
        forwarder: Forwarder,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._config = config
        self._node_id = config().node_id
        self._publisher = publisher
        self._forwarder = forwarder
        self._names = [CONSUMER_OFFSETS, TRANSACTION_STATE, SHARE_GROUP_STATE]
        if config().schema_registry_enable:  # otherwise a topic of that name belongs to another program
            self._names.append(SCHEMAS)
        # The topics that may get replicas since a broker became active. All brokers track them, as leaders change.
        self._due: set[str] = set()
        self._is_running = False
        self._adding = Drainer("internal-replicas", self._add_all, loop=loop)
        publisher.subscribe(self._on_metadata_update)

    def start(self) -> None:
        self._is_running = True
        self._due.update(self._names)
        self._check()

    async def stop(self) -> None:
        self._is_running = False
        await self._adding.cancel()

    def findings(self) -> Iterator[Finding]:
        image = self._publisher.image
        for topic in filter(self._is_responsible, filter(None, map(image.topics_by_name.get, self._names))):
            full = self._full(topic)
            short = [each for each in topic.partitions if len(each.replicas) - len(each.adding_replicas) < full]
            if short:
                yield Finding(
                    Kind.INTERNAL_TOPICS_LACK_REPLICAS,
                    Severity.WARNING,
                    f"The internal topic {topic.name} has fewer than {full} replicas",
                    "They are added when a node starts. If all nodes run and nothing is being copied, add them:",
                    partitions=tuple(f"{topic.name}-{each.partition}" for each in short),
                    count=len(short),
                    command=f"millstream partitions move {topic.name} --replicas {full} --execute",
                )

    def _on_metadata_update(self, delta: MetadataDelta, image: MetadataImage) -> None:
        if not self._is_running:
            return
        if any(is_active(image, each) and not is_active(delta.base, each) for each in delta.changed_broker_ids):
            self._due.update(self._names)
        # Another broker may have created it with older metadata.
        self._due.update(n for n in self._names if n in image.topics_by_name and n not in delta.base.topics_by_name)
        self._check()

    def _check(self) -> None:
        topics = self._publisher.image.topics_by_name
        self._due = {name for name in self._due if name in topics and self._may_grow(topics[name])}
        if self._next_topic() is not None:
            self._adding.begin()

    def _next_topic(self) -> TopicImage | None:
        """A topic that this broker should give replicas now. One that is being reassigned must wait."""
        for topic in filter(None, map(self._publisher.image.topics_by_name.get, sorted(self._due))):
            if self._is_responsible(topic) and not _is_moving(topic) and self._targets(topic):
                return topic
        return None

    def _is_responsible(self, topic: TopicImage) -> bool:
        return topic.partitions[0].leader == self._node_id

    def _full(self, topic: TopicImage) -> int:
        image = self._publisher.image
        return min(full_replication_factor(topic.name, self._config(), image), len(image.machines_of(image.brokers)))

    def _may_grow(self, topic: TopicImage) -> bool:
        full = self._full(topic)
        return any(len(each.replicas) < full for each in topic.partitions) and bool(self._targets(topic))

    def _targets(self, topic: TopicImage) -> dict[int, list[int]]:
        """The new replicas of the partitions that can get more."""
        brokers, present = self._publisher.image.brokers, [each.replicas for each in topic.partitions]
        return {
            index: replicas
            for index, replicas in enumerate(with_added_replicas(brokers, present, self._full(topic)))
            if len(replicas) > len(present[index]) and all(node_id in brokers for node_id in replicas)
        }

    async def _add_all(self) -> None:
        while (topic := self._next_topic()) is not None:
            try:
                await self._add(topic)
            except KafkaError as error:
                logger.info("could not add replicas to %s; trying again in %.0f s: %s", topic.name, RETRY_S, error)
                await asyncio.sleep(RETRY_S)

    async def _add(self, topic: TopicImage) -> None:
        """Returns when this broker's metadata has the change. Raises KafkaError."""
        targets = self._targets(topic)
        count = min(map(len, targets.values()))
        if count >= REPLICAS_MAX_BY_DEFAULT:
            await self._raise_min_isr(topic, count)
        partitions = [ReassignablePartition(partition_index=index, replicas=each) for index, each in targets.items()]
        request = AlterPartitionReassignmentsRequest(
            timeout_ms=TIMEOUT_MS, topics=[ReassignableTopic(name=topic.name, partitions=partitions)]
        )
        answer = await self._ask(ApiKey.ALTER_PARTITION_REASSIGNMENTS, request, AlterPartitionReassignmentsResponse)
        _raise_first(
            [answer.error_code, *(each.error_code for result in answer.responses for each in result.partitions)]
        )
        logger.info("%d partitions of %s get %d replicas, now that there are brokers", len(targets), topic.name, count)

    async def _raise_min_isr(self, topic: TopicImage, count: int) -> None:
        """Set the minimum of a topic that was created with `count` replicas, unless an operator has chosen another.

        This comes first, so that a crash cannot skip it. A partition never needs more replicas than it has."""
        config, present = self._config(), self._publisher.image.topic_configs(topic.name).get(MIN_ISR)
        wanted = min_isr_at_creation(topic.name, config, count)
        former_count = min(len(each.replicas) for each in topic.partitions)
        own_values = [min_isr_at_creation(topic.name, config, each) for each in range(1, former_count + 1)]
        if wanted in (None, present) or present not in own_values:
            return
        resource = AlterConfigsResource(
            resource_type=RESOURCE_TOPIC,
            resource_name=topic.name,
            configs=[AlterableConfig(name=MIN_ISR, value=wanted)],
        )
        request = IncrementalAlterConfigsRequest(resources=[resource])
        answer = await self._ask(ApiKey.INCREMENTAL_ALTER_CONFIGS, request, IncrementalAlterConfigsResponse)
        _raise_first([each.error_code for each in answer.responses])

    async def _ask(self, key: ApiKey, request: Request, response_type: type[R]) -> R:
        context = RequestContext(key, 0, 0, internal_session(self._node_id))
        return await self._forwarder.forward(context, request, response_type, timeout_ms=TIMEOUT_MS)


def _is_moving(topic: TopicImage) -> bool:
    return any(each.adding_replicas or each.removing_replicas for each in topic.partitions)


def _raise_first(error_codes: Sequence[int]) -> None:
    if any(error_codes):
        raise KafkaError(ErrorCode(next(filter(None, error_codes))))
