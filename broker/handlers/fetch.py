"""Fetch (API key 1): reads record batches.

- Record formats: v0 and v1 return messages of format 0, v2 and v3 of format 1, later versions record batches.
  These may have any codec, as in Kafka 4: some clients that read zstd use versions before v10 (KIP-110).
- Limits: v3 adds one for the whole response (KIP-74).
- Transactions: v4 adds isolation levels and aborted transactions (KIP-98).
- Sessions: since v7, a client only sends and receives what has changed since its last request (KIP-227).
- Leaders and replicas: v5 adds log start offsets, v9 leader epochs (KIP-320), v11 the consumer's rack (KIP-392), v12
  diverging epochs (KIP-595), v15 the replica state (KIP-903), v16 the endpoints of new leaders (KIP-951). v17 and v18
  only concern followers.
- Encoding: v12 is flexible, v13 names topics by id (KIP-516).

If fewer than `min_bytes` are available, the response waits for new records for up to `max_wait_ms`. If records are only
in object storage (KIP-405), it waits for them for up to `remote.fetch.max.wait.ms`. If the client exceeds its quota,
the response is empty.

The last part of this module serves followers. Since v11, a consumer may read from a follower, up to the high
watermark that this follower knows. With `replica.selector.class`, the leader refers consumers to an in-sync replica in
their rack.

Unlike Kafka:
- from v3 on, a response has only whole batches. Kafka fills it up to its limit with a part of the next batch, which
  clients throw away.
- only a registered broker may fetch as a follower, on the listener for brokers, because its requests acknowledge
  records.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from typing import Any

from millstream.broker.event_loop.slices import Slices, Steps, finish
from millstream.broker.fetching import (
    RECORD_BATCH_MIN_VERSION,
    Collector,
    FetchLimits,
    FetchSession,
    FetchTarget,
    FetchWait,
    Follower,
    RemoteFetch,
    replica_selector,
)
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check, require
from millstream.broker.handler_support.locating import find_by_id, find_by_name
from millstream.broker.metadata.listener_view import MOVED, LeaderHints
from millstream.broker.partition import IsolationLevel, Partition
from millstream.broker.request import Deferred, RequestContext
from millstream.broker.security import CLUSTER_ACTION, READ_TOPIC
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import (
    NO_SESSION,
    FetchableTopicResponse,
    FetchRequest,
    FetchResponse,
    LeaderIdAndEpoch,
    NodeEndpoint,
    PartitionData,
)

CURRENT_LEADER_MIN_VERSION = 12
NODE_ENDPOINTS_MIN_VERSION = 16
# A fetch for more partitions than this, or for an old record format, is handled a few milliseconds at a time, so that
# other requests are served in between.
PARTITIONS_AT_ONCE = 100


def handle(
    services: Services, context: RequestContext, request: FetchRequest
) -> FetchResponse | Deferred | Coroutine[Any, Any, FetchResponse | Deferred]:
    version = context.api_version
    follower = _follower_of(version, request)
    if follower is not None:
        return _serve_follower(services, context, request, follower)
    partition_count = services.fetch_sessions.partition_count(request)
    if partition_count <= PARTITIONS_AT_ONCE and version >= RECORD_BATCH_MIN_VERSION:
        return finish(_fetch(services, context, request, None))
    return services.slices.run(_fetch(services, context, request, services.slices))


def _fetch(
    services: Services, context: RequestContext, request: FetchRequest, slices: Slices | None
) -> Steps[FetchResponse | Deferred]:
    version = context.api_version
    try:
        session, targets = yield from services.fetch_sessions.open(
            request, version, services.clock.monotonic_ms(), context.session.principal
        )
    except KafkaError as error:
        return FetchResponse(error_code=error.code)
    bytes_max = min(request.max_bytes, services.config.fetch_max_bytes)
    if services.quotas.are_set:
        bytes_max = services.quotas.fetch_bytes_max(context.session, bytes_max)
    limits = FetchLimits(
        version=version,
        isolation=IsolationLevel.READ_COMMITTED if request.isolation_level == 1 else IsolationLevel.READ_UNCOMMITTED,
        min_bytes=min(request.min_bytes, bytes_max),
        max_bytes=bytes_max,
        max_wait_ms=request.max_wait_ms,
    )
    finder = _Finder(services, context)
    selector = replica_selector(services.config, request.rack_id, services.metadata.image.brokers)
    collector = Collector(targets, limits, finder, selector)
    if services.tiering is not None:
        collector.remote_records = services.tiering.reader

    def answer(found: list[PartitionData]) -> Steps[FetchResponse]:
        if services.quotas.are_set:
            throttle_ms = services.quotas.fetch_throttle_ms(context.session, _size_of(found))
            if throttle_ms:
                session_id = services.fetch_sessions.throttled(session)
                return FetchResponse(throttle_time_ms=throttle_ms, session_id=session_id)
        response = yield from _response(session, targets, found)
        if version >= CURRENT_LEADER_MIN_VERSION:
            yield from _add_leader_hints(services, context, response)
        return response

    def read_again() -> Steps[FetchResponse]:
        found, _ = yield from collector.read()
        return (yield from answer(found))

    found, enough = yield from collector.read()
    if collector.remote_reads:
        return _remote_fetch(services, collector, found, answer)
    if enough:
        return (yield from answer(found))
    return FetchWait(
        finder.found,
        available_bytes=_size_of(found),
        min_bytes=limits.min_bytes,
        max_wait_ms=limits.max_wait_ms,
        answer=read_again,
        loop=asyncio.get_running_loop(),
        slices=slices,
    )


def _remote_fetch(
    services: Services,
    collector: Collector,
    found: list[PartitionData],
    answer: Callable[[list[PartitionData]], Steps[FetchResponse]],
) -> RemoteFetch:
    """The deferred response to a fetch for which some records are only in object storage."""

    def answer_with_remote() -> Steps[FetchResponse]:
        yield from collector.convert_remote()
        return (yield from answer(found))

    assert collector.remote_records is not None, "it found them"
    size, limits = _size_of(found), collector.limits
    return RemoteFetch(
        collector.remote_reads,
        collector.remote_records,
        isolation=limits.isolation,
        max_bytes=max(0, limits.max_bytes - size),
        is_first=size == 0,
        max_wait_ms=services.config.remote_fetch_max_wait_ms,
        answer=answer_with_remote,
        slices=services.slices,
    )


def _size_of(found: list[PartitionData]) -> int:
    return sum(len(data.records) for data in found if data.records)


class _Finder:
    """Looks up the partitions of a fetch by topic name or id, checks the READ permission, and adds them to `found`."""

    def __init__(self, services: Services, context: RequestContext) -> None:
        self._services = services
        self._context = context
        # Each partition's `committed_bytes` at its lookup. A waiting fetch counts new bytes from there.
        self.found: dict[Partition, int] = {}

    def __call__(self, target: FetchTarget) -> Partition:
        partition = self._find(target)
        self.found[partition] = partition.committed_bytes
        return partition

    def _find(self, target: FetchTarget) -> Partition:
        services, topic = self._services, target.topic
        if isinstance(topic, str):
            if services.authorizer is not None:
                require(services, self._context, READ_TOPIC, topic)
            return find_by_name(services, topic, target.request.partition)
        if services.authorizer is not None:
            known = services.metadata.image.topics_by_id.get(topic)
            if known is not None:
                require(services, self._context, READ_TOPIC, known.name)
        return find_by_id(services, topic, target.request.partition)


def _response(
    session: FetchSession | None, targets: list[FetchTarget], found: list[PartitionData]
) -> Steps[FetchResponse]:
    """The partitions in the order in which they were read. Neighbours of the same topic share an entry.

    Within a session, only partitions with new records or changed state are returned."""
    response = FetchResponse(session_id=session.session_id if session is not None else NO_SESSION)
    last_topic: str | bytes | None = None
    for target, data in zip(targets, found, strict=True):
        yield
        if session is not None:
            if session.epoch > 1 and not target.has_changed(data):
                continue
            target.sent(data)
            if data.records and (target.topic, data.partition_index) in session.targets:
                session.sent_records(target)
        if target.topic != last_topic:
            last_topic = target.topic
            response.responses.append(_topic(last_topic))
        response.responses[-1].partitions.append(data)
    return response


def _topic(topic: str | bytes) -> FetchableTopicResponse:
    if isinstance(topic, str):
        return FetchableTopicResponse(topic=topic)
    return FetchableTopicResponse(topic_id=topic)


def _add_leader_hints(services: Services, context: RequestContext, response: FetchResponse) -> Steps[None]:
    hints: LeaderHints[NodeEndpoint] | None = None
    for topic in response.responses:
        for data in topic.partitions:
            yield
            if data.error_code in MOVED:
                hints = hints or LeaderHints(
                    services.metadata.image, context.session.listener_name, LeaderIdAndEpoch, NodeEndpoint
                )
                hints.add(data, topic.topic or topic.topic_id, data.partition_index)
    if hints is not None and context.api_version >= NODE_ENDPOINTS_MIN_VERSION:
        response.node_endpoints = hints.endpoints


# Fetch requests from followers. The offset that a follower fetches acknowledges all records before it.
#
# v15 moves the replica id and the broker epoch into a tagged field (KIP-903), v17 adds the directory id, v18 the high
# watermark that the follower knows (KIP-1166). Followers are brokers of this cluster, so that none uses a version below
# v15.
#
# Acknowledgements move the high watermark, so the sender must prove that it is a follower. It must use the listener for
# brokers (`inter.broker.listener.name`) and send the broker epoch of its current registration. The errors are
# CLUSTER_AUTHORIZATION_FAILED, BROKER_ID_NOT_REGISTERED and STALE_BROKER_EPOCH. The last one also occurs if this broker
# has not received the newer registration yet; the follower then retries. Kafka without an authorizer accepts such
# requests on any listener, and checks only that the epoch is not older than the registered one.

REPLICA_STATE_MIN_VERSION = 15


def _follower_of(version: int, request: FetchRequest) -> Follower | None:
    """The broker that sent the request. None for a consumer."""
    if version >= REPLICA_STATE_MIN_VERSION:
        state = request.replica_state
        return Follower(state.replica_id, state.replica_epoch) if state.replica_id >= 0 else None
    return Follower(request.replica_id, -1) if request.replica_id >= 0 else None


def _serve_follower(
    services: Services, context: RequestContext, request: FetchRequest, follower: Follower
) -> FetchResponse | Deferred:
    if context.api_version < REPLICA_STATE_MIN_VERSION:
        return FetchResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
    refusal = _refusal(services, context, follower)
    if refusal is not ErrorCode.NONE:
        return FetchResponse(error_code=refusal)
    try:
        session = services.replica_sessions.open(request, follower, context.session.client_id)
    except KafkaError as error:
        return FetchResponse(error_code=error.code)
    return session.fetch(request, lambda topic_id, index: find_by_id(services, topic_id, index))


def _refusal(services: Services, context: RequestContext, follower: Follower) -> ErrorCode:
    denied = check(services, context, CLUSTER_ACTION)
    if denied:
        return denied
    broker = services.metadata.image.brokers.get(follower.node_id)
    if broker is None:
        return ErrorCode.BROKER_ID_NOT_REGISTERED
    if context.session.listener_name != services.config.inter_broker_listener_name:
        return ErrorCode.CLUSTER_AUTHORIZATION_FAILED
    return ErrorCode.NONE if broker.broker_epoch == follower.broker_epoch else ErrorCode.STALE_BROKER_EPOCH
