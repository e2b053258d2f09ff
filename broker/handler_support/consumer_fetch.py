"""A consumer's fetch: its permissions, limits and quotas, and the choice between the two ways to read.

Unless the consumer is far behind, each read tries fetching/tail.py first. If that declines, fetching/collector.py
reads.
"""

from __future__ import annotations

from types import GeneratorType
from typing import Any

from millstream.broker.event_loop.slices import Steps
from millstream.broker.fetching import (
    NEWEST_BYTES_MAX,
    NEWEST_PARTITIONS_MAX,
    RECORD_BATCH_MIN_VERSION,
    Collector,
    EncodedFetch,
    FetchLimits,
    FetchSession,
    FetchTarget,
    FetchWait,
    Newest,
    Referrals,
    hold_errors,
    note_referrals,
    read_tail,
    replica_selector,
)
from millstream.broker.fetching.session import Found
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import permissions_of, require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.locating import find_by_id, find_by_name
from millstream.broker.metadata.listener_view import MOVED, LeaderHints
from millstream.broker.network.request import Deferred, RequestContext
from millstream.broker.partition import Partition
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.fetch_bytes import TAIL_BYTES_MAX, fetch_layout
from millstream.protocol.messages.fetch import (
    FetchRequest,
    FetchResponse,
    LeaderIdAndEpoch,
    NodeEndpoint,
)

TOPIC_PERMISSION = permission_of(ApiKey.FETCH, Resource.TOPIC)

# KIP-951. v12 has a field for the leader, but none for its address, and a client may fail on a broker that it lacks.
LEADER_HINTS_MIN_VERSION = 16

# The response, or the wait for it.
FetchResult = FetchResponse | EncodedFetch | FetchWait | Deferred[FetchResponse]


class ConsumerFetch:
    """A consumer's request, whose partitions are in `session`. It implements `Fetch`.

    A plain fetch that reads few partitions stays as the `last_fetch` of its client, which may `repeat` it."""

    def __init__(
        self, services: Services, context: RequestContext, request: FetchRequest, session: FetchSession
    ) -> None:
        self._services = services
        self._context = context
        self._client = context.session
        self.session = self._client.activity.fetching = session
        self.version = context.api_version
        self.errors_held_ms = 0
        self._layout = fetch_layout(self.version)
        self._consumer = _Consumer(services, context)
        self._collector: Collector | None = None
        self._config = config = services.config
        self._max_wait_ms, self._min_bytes, self._max_bytes = request.max_wait_ms, request.min_bytes, request.max_bytes
        self._bytes_max = min(request.max_bytes, config.fetch_max_bytes)
        self._is_committed = request.isolation_level == 1
        self._rack = rack = request.rack_id
        self._selector = (
            replica_selector(config, rack, services.metadata.image.brokers, self._client, services.clock.monotonic_ms())
            if rack
            else None
        )
        self._is_plain = (
            request.min_bytes == 1 <= self._bytes_max
            and self.version >= RECORD_BATCH_MIN_VERSION
            and self._selector is None
            and len(rack) <= TAIL_BYTES_MAX  # `around_topics` keeps it
        )
        # What a repeated request has before and after its topics. Empty until the first one.
        self._before = self._after = b""
        # Whether the last response was too long for `read_tail`. The next one probably is, too.
        self._is_behind = False

    def serve(self) -> Steps[FetchResult]:
        fetches = self._services.waiting_fetches
        began_s = fetches.loop.time()
        answer: Any = self.answer(self._max_wait_ms > 0 and bool(self.session.targets))
        response: FetchResult | None = (yield from answer) if isinstance(answer, GeneratorType) else answer
        if response is None:
            # A read of many partitions pauses for other requests. That time counts as waiting.
            return FetchWait(self, self._max_wait_ms - (fetches.loop.time() - began_s) * 1000, fetches)
        self.session.request_ended()
        return response

    def repeat(self, data: bytes, position: int, end: int) -> EncodedFetch | FetchWait | None:
        """Like `serve`, for the next request. None if the handler must serve it, which adopts its offsets again."""
        services = self._services
        session = self._client.activity.fetching = self.session
        if not self._before:
            self._before, self._after = self._layout.around_topics(
                self._max_wait_ms, self._min_bytes, self._max_bytes, self._is_committed, session.session_id, self._rack
            )
        if not (
            data.startswith(self._before, position, end)
            and data.endswith(self._after, position, end)
            and services.config is self._config
            and not (services.quotas.are_set or self._client.passed_over)
            and session.targets
            and session.move_offsets(self._layout, data[position + len(self._before) : end - len(self._after)])
        ):
            return None
        newest, may_wait = self._read_tail(), self._max_wait_ms > 0
        if newest is None and not (len(session.targets) <= NEWEST_PARTITIONS_MAX and services.slices.has_time()):
            return None
        if session.session_id:
            services.fetch_sessions.advance(session, services.clock.monotonic_ms())
        if newest is None:
            return FetchWait(self, self._max_wait_ms, services.waiting_fetches, self._collect(may_wait))
        if newest or not may_wait:
            return self._respond(newest)
        return FetchWait(self, self._max_wait_ms, services.waiting_fetches)

    def answer(self, may_wait: bool) -> EncodedFetch | Steps[FetchResponse | None] | None:
        """Read, and build the response. None if the fetch must wait."""
        if (newest := self._read_tail()) is not None:
            return self._respond(newest) if newest or not may_wait else None
        return self._collect(may_wait)

    def may_have_enough(self, target: FetchTarget, partition: Partition) -> bool:
        return self._collector is None or self._collector.may_have_enough(target, partition)

    def _read_tail(self) -> Newest | None:
        if self._is_behind or not self._is_plain or self._services.quotas.are_set or self._client.passed_over:
            return None
        return read_tail(self.session, self._consumer, self.version, self._is_committed, self._bytes_max)

    def _respond(self, newest: Newest) -> EncodedFetch:
        self._client.last_fetch, self._collector = self, None
        return self.session.respond_encoded(self._layout, newest, self._is_committed)

    def _new_collector(self) -> Collector:
        services, bytes_max = self._services, self._bytes_max
        if services.quotas.are_set:
            bytes_max = services.quotas.fetch_bytes_max(self._client, bytes_max)
        limits = FetchLimits(
            self.version,
            self._is_committed,
            min(self._min_bytes, bytes_max),
            bytes_max,
            self._config.remote_fetch_max_wait_ms,
            services.fetch_sessions.copied_bytes_max(),
        )
        remote_records = None if services.tiering is None else services.tiering.reader
        return Collector(self.session, limits, self._consumer, self._selector, remote_records)

    def _collect(self, may_wait: bool) -> Steps[FetchResponse | None]:
        services, context = self._services, self._context
        collector = self._collector = self._collector or self._new_collector()
        if self._is_plain and len(self.session.targets) <= NEWEST_PARTITIONS_MAX:
            self._client.last_fetch = self  # not after the read, which may outlast the connection
        found = yield from collector.read(context.session.passed_over, may_wait=may_wait)
        self._is_behind = collector.size_bytes > NEWEST_BYTES_MAX
        self.errors_held_ms = 0
        if found is None:
            return None
        if collector.has_errors:
            yield from _note_errors(context, found)
        if collector.has_errors and may_wait and not collector.size_bytes:
            self.errors_held_ms = hold_errors(self._client, services.clock.monotonic_ms())
            if self.errors_held_ms:
                return None
        if collector.has_errors and self._rack:
            referrals = Referrals(found, services.metadata.image, services.node_id)
            yield from referrals.find()
            if may_wait and not referrals.is_response_due:
                return None
            referrals.replace_errors()
        self._collector = None
        if services.quotas.are_set:
            size_bytes = sum(len(data.records) for data in found.values() if data.records)
            if throttle_ms := services.quotas.fetch_throttle_ms(context.session, size_bytes):
                session_id = services.fetch_sessions.throttled(collector.session)
                return FetchResponse(throttle_time_ms=throttle_ms, session_id=session_id)
        context.session.passed_over = collector.passed_over
        if self._selector is not None:
            note_referrals(self._client, found, services.clock.monotonic_ms())
        response = yield from collector.session.respond(found, collector.limits.is_committed)
        if collector.has_errors and context.api_version >= LEADER_HINTS_MIN_VERSION:
            yield from _add_leader_hints(services, context, response)
        return response


class _Consumer:
    """Looks up the partitions of a fetch by topic name or id, and checks the READ permission."""

    __slots__ = ("_context", "_services")

    def __init__(self, services: Services, context: RequestContext) -> None:
        self._services = services
        self._context = context

    def find(self, target: FetchTarget) -> Partition:
        services, topic = self._services, target.topic
        if isinstance(topic, str):
            if services.authorizer is not None:
                require(services, self._context, TOPIC_PERMISSION, topic)
            partition = find_by_name(services, topic, target.request.partition)
        else:
            if services.authorizer is not None:
                known = services.metadata.image.topics_by_id.get(topic)
                if known is not None:
                    require(services, self._context, TOPIC_PERMISSION, known.name)
            partition = find_by_id(services, topic, target.request.partition)
        if not target.was_found:
            self._context.session.activity.read.add(partition.topic)
        return partition

    def permissions(self) -> object:
        return permissions_of(self._services, self._context)


def _note_errors(context: RequestContext, found: Found) -> Steps[None]:
    """The encoder reports errors, too, but it does not get the partitions of a `ConnectionSession`."""
    for target, data in found.items():
        if data.error_code:
            context.session.activity.note_error(ApiKey.FETCH, data.error_code, target)
        yield


def _add_leader_hints(services: Services, context: RequestContext, response: FetchResponse) -> Steps[None]:
    hints: LeaderHints[NodeEndpoint] | None = None
    for topic in response.responses:
        for data in topic.partitions:
            yield
            if data.error_code in MOVED:
                hints = hints or LeaderHints(
                    services.metadata.image,
                    context.session.listener_name,
                    LeaderIdAndEpoch,
                    NodeEndpoint,
                    services.node_id,
                )
                hints.add(data, topic.topic or topic.topic_id, data.partition_index)
    if hints is not None:
        response.node_endpoints = hints.endpoints
