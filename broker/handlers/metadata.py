"""Metadata (API key 3): the brokers, and topics with their partitions and leaders.

To request all topics, v0 sends an empty list, and later versions null. v1 adds the controller, racks and internal
topics, v2 the cluster id, v4 can disable auto-creation (KIP-204), v5 adds offline replicas (KIP-112), v7 leader epochs
(KIP-320), v8 authorized operations (KIP-430), v9 is flexible, v10 adds topic ids, v12 accepts them in requests
(KIP-516), v11 drops the operations on the cluster (KIP-700), v13 adds an error for the whole request (KIP-1102).

Before a response names a leader, this broker probes whether that leader is still alive. A crashed broker stays in the
list of brokers for one session timeout. cluster/departures.py explains both.

If this node's lease on a partition has ended (replication/leases.py), the response shows no leader for that partition.
The node still lists itself as a broker. A node that is cut off closes the connection of a client that has kept asking
for 0.7 s (handler_support/outdated_leaders.py). The connection stays open if the node knows that too few other
controllers are running to form a quorum.

Unlike Kafka:
- a request that creates a topic waits for it, and returns its leaders, or the reason why it was not created. This saves
  the client a retry. Kafka returns UNKNOWN_TOPIC_OR_PARTITION at once.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Coroutine, Hashable, Mapping, Sequence
from typing import Any

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import (
    authorized_cluster_operations,
    authorized_operations,
    check,
    is_allowed,
    split,
)
from millstream.broker.handler_support.all_topics import EncodedTopics, is_large
from millstream.broker.handler_support.mutation_quota import Mutations
from millstream.broker.handler_support.outdated_leaders import require_current_leaders
from millstream.broker.metadata import MetadataImage, PartitionImage, TopicImage, is_internal, topic_name_problem
from millstream.broker.metadata.listener_view import ListenerView, PartitionView
from millstream.broker.network.request import EncodedResponse, RequestContext
from millstream.broker.security import CREATE_TOPIC, DESCRIBE_TOPIC, Resource
from millstream.protocol import sliced_response_encoder
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.metadata import (
    MetadataRequest,
    MetadataRequestTopic,
    MetadataResponse,
    MetadataResponseBroker,
    MetadataResponsePartition,
    MetadataResponseTopic,
)
from millstream.protocol.primitives import ZERO_UUID

ALL_TOPICS_BY_NULL_MIN_VERSION = 1
THROTTLE_TIME_MIN_VERSION = 3
AUTO_CREATION_CHOICE_MIN_VERSION = 4
TOPIC_ID_REQUEST_MIN_VERSION = 12
TOP_LEVEL_ERROR_MIN_VERSION = 13

PARTITIONS_PER_STEP = 50
# The value of authorized operations if the client did not request them.
OPERATIONS_NOT_REQUESTED = -0x8000_0000

# Errors of automatic creation after which the client should try again.
RETRIED = (ErrorCode.NOT_CONTROLLER, ErrorCode.REQUEST_TIMED_OUT, ErrorCode.THROTTLING_QUOTA_EXCEEDED)

# By name: why a topic could not be created.
Refusals = Mapping[str, ErrorCode]


def handle(
    services: Services, context: RequestContext, request: MetadataRequest
) -> MetadataResponse | Coroutine[Any, Any, MetadataResponse | EncodedResponse]:
    if _is_malformed(context.api_version, request.topics or []):
        return _refusal(services, context, request)
    require_current_leaders(services, context.session, is_search=request.topics != [])
    if _wants_all(context.api_version, request) and is_large(services.metadata.image):
        return _answer_all(services, context, request)
    missing = services.slices.start(_to_create(services, context, request))
    if not missing.done() or missing.result():
        return _create_then_answer(services, context, request, missing)
    image = services.metadata.image
    answering = services.slices.start(_answer(services, context, request, {}))
    if len(image.brokers) == 1 and answering.done():
        return answering.result()
    return _confirm(services, context, request, image, answering)


async def _confirm(
    services: Services,
    context: RequestContext,
    request: MetadataRequest,
    image: MetadataImage,
    answering: Awaitable[MetadataResponse],
) -> MetadataResponse:
    """Delay the response briefly, until each leader that it names has answered a probe or is fenced.

    `answering` builds the response from `image`. If the metadata has changed by then, the response is built again."""
    answer = await answering
    if len(image.brokers) == 1 or not answer.topics:
        return answer
    leaders = {partition.leader_id for topic in answer.topics for partition in topic.partitions}
    await services.departures.confirm(leaders, context.session)
    if services.metadata.image is image:
        return answer
    return await services.slices.run(_answer(services, context, request, {}))


def _wants_all(version: int, request: MetadataRequest) -> bool:
    return request.topics is None or (not request.topics and version < ALL_TOPICS_BY_NULL_MIN_VERSION)


async def _answer_all(services: Services, context: RequestContext, request: MetadataRequest) -> EncodedResponse:
    """Answer a request for all topics of a large cluster. Clients that may see the same topics share the response."""
    version, session = context.api_version, context.session

    def key() -> Hashable:
        return (
            services.metadata.image.metadata_offset,
            services.partitions.leadership_changes,
            services.controller.leader_id,
            tuple(services.departures.endpoints(session.listener_name)),
            session.listener_name,
            None if services.authorizer is None else services.authorizer.client(session.principal, session.client_host),
            version,
            request.include_cluster_authorized_operations,
            request.include_topic_authorized_operations,
        )

    def make() -> Steps[EncodedTopics]:
        response = yield from _answer(services, context, request, {})
        leaders = frozenset([partition.leader_id for topic in response.topics for partition in topic.partitions])
        body = bytearray()
        yield from sliced_response_encoder(MetadataResponse, version)(response, body)
        errors = [topic.error_code for topic in response.topics if topic.error_code]
        errors += [each.error_code for topic in response.topics for each in topic.partitions if each.error_code]
        return EncodedTopics(body, leaders, tuple(errors))

    image = services.metadata.image
    answer = await services.all_topics.answer(services.slices, key, make)
    if len(image.brokers) > 1:
        await services.departures.confirm(answer.leaders, session)
        # Ask the cache again: if a leader was fenced during the wait above, it builds a new answer.
        answer = await services.all_topics.answer(services.slices, key, make)
    return EncodedResponse(answer.body, has_throttle_time=version >= THROTTLE_TIME_MIN_VERSION, errors=answer.errors)


def _is_malformed(version: int, topics: Sequence[MetadataRequestTopic]) -> bool:
    """Whether a topic has neither name nor id, or is given by id in a version that does not allow it.

    KIP-516: the id field exists since v10, but may only be used since v12."""
    if version < TOPIC_ID_REQUEST_MIN_VERSION:
        return any(topic.name is None or topic.topic_id != ZERO_UUID for topic in topics)
    return any(topic.name is None and topic.topic_id == ZERO_UUID for topic in topics)


def _refusal(services: Services, context: RequestContext, request: MetadataRequest) -> MetadataResponse:
    code = ErrorCode.INVALID_REQUEST
    response = MetadataResponse(cluster_id=services.cluster_id)
    if context.api_version >= TOP_LEVEL_ERROR_MIN_VERSION:
        response.error_code = code
    for topic in request.topics or []:
        response.topics.append(MetadataResponseTopic(error_code=code, name=topic.name or "", topic_id=topic.topic_id))
    return response


# --- auto-creation ---------------------------------------------------------------------------------------------


def _to_create(services: Services, context: RequestContext, request: MetadataRequest) -> Steps[list[str]]:
    if not services.config.auto_create_topics_enable or not request.topics:
        return []
    if context.api_version >= AUTO_CREATION_CHOICE_MIN_VERSION and not request.allow_auto_topic_creation:
        return []
    known = services.metadata.image.topics_by_name
    names: dict[str, None] = {}
    for topic in request.topics:
        if (
            topic.name is not None
            and topic.topic_id == ZERO_UUID
            and topic.name not in known
            and is_allowed(services, context, DESCRIBE_TOPIC, topic.name)
        ):
            names[topic.name] = None
        yield
    return list(names)


async def _create_then_answer(
    services: Services, context: RequestContext, request: MetadataRequest, to_create: asyncio.Future[list[str]]
) -> MetadataResponse:
    missing = await to_create
    if not missing:
        answering = services.slices.run(_answer(services, context, request, {}))
        return await _confirm(services, context, request, services.metadata.image, answering)
    permitted, denied = await services.slices.run(split(services, context, CREATE_TOPIC, missing, str))
    refusals = {name: error.code for name, error in denied}
    mutations = Mutations(services, context)
    permitted, late = await services.slices.run(mutations.split_missing(permitted))
    refusals.update((name, _refusal_code(services, error)) for name, error in late)
    try:
        refused = await services.controller.auto_create_topics(permitted, context.session)
    except KafkaError as error:
        refusals.update(dict.fromkeys(permitted, _refusal_code(services, error)))
    else:
        refusals.update({name: _refusal_code(services, error) for name, error in refused.items()})
    response = await services.slices.run(_answer(services, context, request, refusals))
    response.throttle_time_ms = mutations.throttle_time_ms
    return response


def _refusal_code(services: Services, error: KafkaError) -> ErrorCode:
    # If automatic creation failed for a temporary reason, such as no controller or too few brokers, report
    # LEADER_NOT_AVAILABLE. Clients retry that error, and a later request creates the topic.
    brokers_missing = (
        error.code is ErrorCode.INVALID_REPLICATION_FACTOR and services.config.default_replication_factor is None
    )
    if brokers_missing or error.code in RETRIED:
        return ErrorCode.LEADER_NOT_AVAILABLE
    return error.code


# --- the response ----------------------------------------------------------------------------------------------


def _answer(
    services: Services, context: RequestContext, request: MetadataRequest, refusals: Refusals
) -> Steps[MetadataResponse]:
    image = services.metadata.image
    view = services.view_of(context.session.listener_name)
    response = MetadataResponse(
        cluster_id=services.cluster_id, controller_id=view.controller_id(services.controller.leader_id)
    )
    departed = _still_listed(services, context, request)
    listed = {**view.endpoints, **departed}
    # A node always lists itself, also while it is fenced. librdkafka can hang if a broker comes and goes in its list.
    own = image.brokers.get(services.node_id)
    if own is not None and context.session.listener_name in own.endpoints:
        listed[own.node_id] = own.endpoints[context.session.listener_name]
    for node_id, (host, port) in listed.items():
        rack = image.brokers[node_id].rack
        response.brokers.append(MetadataResponseBroker(node_id=node_id, host=host, port=port, rack=rack))
    if request.include_cluster_authorized_operations:
        response.cluster_authorized_operations = authorized_cluster_operations(services, context)

    def operations_on(topic: TopicImage) -> int:
        if not request.include_topic_authorized_operations:
            return OPERATIONS_NOT_REQUESTED
        return authorized_operations(services, context, Resource.TOPIC, topic.name)

    version = context.api_version
    topics = request.topics or []
    if _wants_all(version, request):
        for topic in image.topics_by_name.values():
            if is_allowed(services, context, DESCRIBE_TOPIC, topic.name):
                response.topics.append((yield from _topic(view, version, topic, operations_on(topic))))
            else:
                yield
        return response
    seen: set[str | bytes] = set()
    for requested in topics:
        key = requested.topic_id if requested.topic_id != ZERO_UUID else requested.name
        assert key is not None, "`_is_malformed` refuses topics without name and id"
        if key in seen:
            continue
        seen.add(key)
        found = image.topics_by_id.get(key) if isinstance(key, bytes) else image.topics_by_name.get(key)
        # Permissions are checked by name, also for a topic that does not exist. An unknown id has no name, so it skips
        # the check.
        name = key if isinstance(key, str) else None if found is None else found.name
        denied = ErrorCode.NONE if name is None else check(services, context, DESCRIBE_TOPIC, name)
        if denied:
            response.topics.append(
                MetadataResponseTopic(error_code=denied, name=requested.name, topic_id=requested.topic_id)
            )
            yield
        elif found is None:
            response.topics.append(_unknown_topic(key, refusals))
            yield
        else:
            response.topics.append((yield from _topic(view, version, found, operations_on(found))))
    return response


def _unknown_topic(key: str | bytes, refusals: Refusals) -> MetadataResponseTopic:
    if isinstance(key, bytes):
        return MetadataResponseTopic(error_code=ErrorCode.UNKNOWN_TOPIC_ID, name=None, topic_id=key)
    code = refusals.get(key, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
    if topic_name_problem(key) is not None:
        code = ErrorCode.INVALID_TOPIC_EXCEPTION
    return MetadataResponseTopic(error_code=code, name=key, is_internal=is_internal(key))


def _topic(view: ListenerView, version: int, topic: TopicImage, operations: int) -> Steps[MetadataResponseTopic]:
    partitions: list[MetadataResponsePartition] = []
    for first in range(0, len(topic.partitions), PARTITIONS_PER_STEP):
        some = topic.partitions[first : first + PARTITIONS_PER_STEP]
        partitions += [_partition(view.partition(topic.topic_id, partition), version, partition) for partition in some]
        yield
    return MetadataResponseTopic(
        name=topic.name,
        topic_id=topic.topic_id,
        is_internal=topic.internal,
        partitions=partitions,
        topic_authorized_operations=operations,
    )


def _partition(seen: PartitionView, version: int, partition: PartitionImage) -> MetadataResponsePartition:
    error = seen.error
    replicas, isr = list(partition.replicas), list(partition.isr)
    if version == 0 and seen.offline_replicas:
        # v0 has no field for offline replicas. They are omitted, and an error reports it.
        replicas = [node_id for node_id in replicas if node_id not in seen.offline_replicas]
        isr = [node_id for node_id in isr if node_id not in seen.offline_replicas]
        if error is ErrorCode.NONE:
            error = ErrorCode.REPLICA_NOT_AVAILABLE
    return MetadataResponsePartition(
        error_code=error,
        partition_index=partition.partition,
        leader_id=seen.leader,
        leader_epoch=partition.leader_epoch,
        replica_nodes=replicas,
        isr_nodes=isr,
        offline_replicas=seen.offline_replicas,
    )


def _still_listed(services: Services, context: RequestContext, request: MetadataRequest) -> dict[int, tuple[str, int]]:
    """The endpoints of the recently fenced brokers that this response lists. cluster/departures.py has the reasons."""
    if request.topics == []:
        return {}  # the request comes from a tool that will connect to each broker
    image, departed = services.metadata.image, services.departures.endpoints(context.session.listener_name)
    return {node_id: each for node_id, each in departed.items() if not image.brokers[node_id].in_controlled_shutdown}
