"""FindCoordinator (API key 10): the broker that coordinates a group, a transactional id or a share partition.

v1 adds the type of the key and an error message (KIP-98), v3 is flexible, v4 accepts several keys (KIP-699), v5 may
return TRANSACTION_ABORTABLE (KIP-890), v6 adds share coordinators (KIP-932). Their keys have the form
`group:topic id:partition`.

If the internal topic of the coordinator does not exist yet, the response waits for its creation. Kafka returns
COORDINATOR_NOT_AVAILABLE, and the client has to retry.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from millstream.broker.coordination import partition_for
from millstream.broker.event_loop.slices import Steps, result_of
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import split
from millstream.broker.handler_support.outdated_leaders import require_current_leaders
from millstream.broker.metadata import CONSUMER_OFFSETS, NO_LEADER, SHARE_GROUP_STATE, TRANSACTION_STATE
from millstream.broker.network.request import RequestContext
from millstream.broker.security import CLUSTER_ACTION, CLUSTER_NAME, DESCRIBE_GROUP, DESCRIBE_TRANSACTIONAL_ID
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.find_coordinator import (
    GROUP_KEY,
    SHARE_KEY,
    TRANSACTION_KEY,
    Coordinator,
    FindCoordinatorRequest,
    FindCoordinatorResponse,
)

BATCHED_KEYS_MIN_VERSION = 4
SHARE_KEY_MIN_VERSION = 6
TOPICS = {GROUP_KEY: CONSUMER_OFFSETS, TRANSACTION_KEY: TRANSACTION_STATE, SHARE_KEY: SHARE_GROUP_STATE}
PERMISSION_FOR = {
    GROUP_KEY: DESCRIBE_GROUP,
    TRANSACTION_KEY: DESCRIBE_TRANSACTIONAL_ID,
    SHARE_KEY: CLUSTER_ACTION,
}
# The key of a share coordinator: `<group id>:<topic id in base64>:<partition>`.
SHARE_PARTITION = re.compile(r".*\S.*:[A-Za-z0-9_-]{22}:[0-9]{1,10}", re.DOTALL)
NO_NODE = -1


def handle(
    services: Services, context: RequestContext, request: FindCoordinatorRequest
) -> Steps[FindCoordinatorResponse]:
    """Find the coordinator of each key. If a key is given several times, it is answered once."""
    require_current_leaders(services, context.session, is_search=True)
    is_batched = context.api_version >= BATCHED_KEYS_MIN_VERSION
    keys: Sequence[str] = request.coordinator_keys if is_batched else [request.key]
    denied: list[tuple[str, KafkaError]] = []
    if request.key_type in TOPICS:
        permission = PERMISSION_FOR[request.key_type]
        name_of = _cluster if permission is CLUSTER_ACTION else str
        keys, denied = yield from split(services, context, permission, keys, name_of)
    refusal = (yield from _refusal(services, context, request.key_type)) if keys else None
    if keys and refusal is None:
        node_ids = yield from _coordinator_ids(services, request.key_type, keys)
        if others := node_ids - {services.node_id}:
            yield from result_of(services.departures.confirm(others, context.session))
    found = yield from _find_all(services, context, request.key_type, keys, refusal)
    found += [_refused(key, error) for key, error in denied]
    if is_batched:
        return FindCoordinatorResponse(coordinators=found)
    (coordinator,) = found
    return FindCoordinatorResponse(
        error_code=coordinator.error_code,
        # Before v4, this field is never sent as null. For no error, Kafka sends "NONE".
        error_message=coordinator.error_message or ErrorCode(coordinator.error_code).name,
        node_id=coordinator.node_id,
        host=coordinator.host,
        port=coordinator.port,
    )


def _cluster(_: str) -> str:
    return CLUSTER_NAME


def _refusal(services: Services, context: RequestContext, key_type: int) -> Steps[KafkaError | None]:
    """An error that applies to all keys of this type, or None. Creates the internal topic if it is missing."""
    topic = TOPICS.get(key_type)
    if topic is None or (key_type == SHARE_KEY and context.api_version < SHARE_KEY_MIN_VERSION):
        return KafkaError(ErrorCode.INVALID_REQUEST, f"coordinators for key type {key_type} are not supported")
    return None if services.controller.is_usable(topic) else (yield from result_of(_create(services, topic)))


async def _create(services: Services, topic: str) -> KafkaError | None:
    try:
        await services.controller.ensure_internal_topic(topic)
    except KafkaError as error:
        return KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, error.message)
    return None


def _find_all(
    services: Services, context: RequestContext, key_type: int, keys: Sequence[str], refusal: KafkaError | None
) -> Steps[list[Coordinator]]:
    found = {}
    for key in keys:
        if key not in found:
            found[key] = _find(services, context, key_type, key, refusal)
        yield
    return list(found.values())


def _find(
    services: Services, context: RequestContext, key_type: int, key: str, refusal: KafkaError | None
) -> Coordinator:
    if refusal is not None:
        return _refused(key, refusal)
    if key_type == SHARE_KEY and SHARE_PARTITION.fullmatch(key) is None:
        return _refused(key, KafkaError(ErrorCode.INVALID_REQUEST, "the key must be group:topic id:partition"))
    try:
        node_id, host, port = _reachable(services, context, _coordinator_id(services, key_type, key))
    except KafkaError as error:
        return _refused(key, error)
    return Coordinator(key=key, node_id=node_id, host=host, port=port, error_message=None)


def _refused(key: str, error: KafkaError) -> Coordinator:
    return Coordinator(
        key=key, node_id=NO_NODE, port=NO_NODE, error_code=error.code, error_message=error.message or None
    )


def _coordinator_ids(services: Services, key_type: int, keys: Sequence[str]) -> Steps[set[int]]:
    coordinator_ids = set()
    for key in keys:
        coordinator_ids.add(_coordinator_id(services, key_type, key))
        yield
    return coordinator_ids


def _coordinator_id(services: Services, key_type: int, key: str) -> int:
    topic = services.metadata.image.topics_by_name.get(TOPICS[key_type])
    if topic is None:
        return NO_LEADER
    index = partition_for(key, len(topic.partitions))
    leader = topic.partitions[index].leader
    # As in Metadata, a node whose lease has ended does not name itself: it would refuse the client's requests.
    is_in_doubt = leader == services.node_id and services.state.status.is_provisional
    return NO_LEADER if is_in_doubt and services.partitions.has_given_up(topic.topic_id, index) else leader


def _reachable(services: Services, context: RequestContext, node_id: int) -> tuple[int, str, int]:
    image = services.metadata.image
    endpoint = image.endpoint(node_id, context.session.listener_name) if node_id != NO_LEADER else None
    if endpoint is None:
        message = "the coordinator is not running, or it cannot be reached from this listener"
        raise KafkaError(ErrorCode.COORDINATOR_NOT_AVAILABLE, message)
    return node_id, *endpoint
