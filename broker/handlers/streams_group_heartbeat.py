"""StreamsGroupHeartbeat (API key 88): an instance of a Kafka Streams application joins its group and gets tasks
(KIP-1071).

v1 adds settings for warm-up tasks, and a request for the description of the topology. Missing internal topics are
created with the permissions of the sender. The next heartbeat then returns tasks.

Not implemented:
- warm-up tasks: a task moves at once, and its new owner restores the state. End offsets of tasks are
  ignored, and so is `streams.num.warmup.replicas`.
- other assignors than `sticky`: they are Java classes.
- patterns for source topics, and changes of a topology while the group has members: they are refused, as in Kafka.

Unlike Kafka:
- if a member must give up tasks, it gives up those whose state another instance has reported.
- the topology can change while the group has no members. Kafka refuses it until the group is deleted.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from millstream.broker.controller import NewTopic
from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.streams.heartbeat import StreamsGroups
from millstream.broker.groups.streams.topology import StatusCode
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, require
from millstream.broker.handler_support.calls import within
from millstream.broker.metadata import STREAMS_VERSION, finalized, name_some
from millstream.broker.network.request import RequestContext
from millstream.broker.security import CREATE_TOPIC, DESCRIBE_TOPIC, READ_GROUP
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.groups import STREAMS_PROTOCOL
from millstream.protocol.messages.streams_groups import (
    StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
    TopicInfo,
)

# How long a heartbeat waits for missing internal topics. Short, because heartbeats must continue without a controller.
CREATION_TIMEOUT_MS = 2_000


async def handle(
    services: Services, context: RequestContext, request: StreamsGroupHeartbeatRequest
) -> StreamsGroupHeartbeatResponse:
    try:
        check_enabled(services)
        require(services, context, READ_GROUP, request.group_id)
        await services.slices.run(_check_topics(services, context, request))
    except KafkaError as error:
        return StreamsGroupHeartbeatResponse(error_code=error.code, error_message=error.message)
    # This annotation makes the module import `StreamsGroups`, so its package is loaded by the thread that loads this
    # handler. Otherwise the import would happen here, and block the event loop.
    groups: StreamsGroups = services.groups.streams
    answer = await groups.heartbeat(context, request)
    if answer.missing:
        problem = await _create_topics(services, context, answer.missing)
        for status in answer.response.status or ():
            if problem and status.status_code == StatusCode.MISSING_INTERNAL_TOPICS:
                status.status_detail += f"; {problem}"
    return answer.response


def check_enabled(services: Services) -> None:
    """Raises UNSUPPORTED_VERSION if a setting or the feature streams.version switches the streams protocol off."""
    if STREAMS_PROTOCOL not in services.config.group_coordinator_rebalance_protocols:
        raise KafkaError(
            ErrorCode.UNSUPPORTED_VERSION,
            "the streams protocol is switched off by group.coordinator.rebalance.protocols",
        )
    if not finalized(services.metadata.image)[STREAMS_VERSION]:
        raise KafkaError(
            ErrorCode.UNSUPPORTED_VERSION,
            "the streams protocol needs the feature streams.version=1: run `millstream features upgrade "
            "streams.version=1`",
        )


def _check_topics(services: Services, context: RequestContext, request: StreamsGroupHeartbeatRequest) -> Steps[None]:
    if request.topology is None:
        return
    for subtopology in request.topology.subtopologies:
        internal: Iterable[TopicInfo] = (*subtopology.repartition_source_topics, *subtopology.state_changelog_topics)
        for name in (
            *subtopology.source_topics,
            *subtopology.repartition_sink_topics,
            *(topic.name for topic in internal),
        ):
            require(services, context, DESCRIBE_TOPIC, name)
            yield


async def _create_topics(
    services: Services, context: RequestContext, missing: Sequence[tuple[TopicInfo, int]]
) -> str | None:
    """Create the missing internal topics. Returns why some could not be created, or None."""
    denied = [topic.name for topic, _ in missing if not is_allowed(services, context, CREATE_TOPIC, topic.name)]
    if denied:
        return f"{context.session.principal} has no CREATE permission for {name_some(denied)}"
    topics = [
        NewTopic(
            name=topic.name,
            num_partitions=partitions,
            replication_factor=topic.replication_factor or -1,
            configs={config.key: config.value for config in topic.topic_configs},
        )
        for topic, partitions in missing
    ]
    try:
        creation = services.controller.create_missing_topics(topics, context.session)
        refused = await within(CREATION_TIMEOUT_MS, creation)
    except KafkaError as error:
        return error.message or error.code.name
    return name_some([f"{name}: {error.message or error.code.name}" for name, error in refused.items()]) or None
