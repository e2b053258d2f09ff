"""Counts and measures the requests of clients, and the group commits that they wait for.

At the first request for metrics, `NodeMeter.apis` wraps the handlers of all APIs. Until then, nothing is measured.
The fast path of produce requests is counted completely, and measured for one request in `FAST_REQUESTS_PER_SAMPLE`.

The encoder of a response counts its errors, so no further pass over its topics and partitions is needed. Produce and
Fetch also have other ways to encode: `PendingProduce.refuse` and `MeasuredFetch` count theirs.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import cache
from time import perf_counter
from typing import Any, ClassVar

from millstream.broker.event_loop.slices import Steps
from millstream.broker.extensions.admin.appended import merge_deleted
from millstream.broker.extensions.admin.timings import Timings
from millstream.broker.fetching import EncodedFetch
from millstream.broker.handlers.produce.fast_path import FastProduce
from millstream.broker.metadata import MetadataDelta, MetadataImage
from millstream.broker.network import Api, BeginFast, Connection, Encoder, PendingResponse
from millstream.broker.network.pending_response import ResponseConnection, StartedRequest
from millstream.broker.network.request import CloseConnection, EncodedResponse, RequestContext
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.encoding import SlicedEncoder, counting_encoder, sliced_counting_encoder
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchResponse
from millstream.protocol.messages.produce import ProduceRequest

FAST_REQUESTS_PER_SAMPLE = 32
# Kafka refuses a partition with these errors before it counts it.
_UNCOUNTED = (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.UNKNOWN_TOPIC_ID, ErrorCode.TOPIC_AUTHORIZATION_FAILED)


class ApiCounts:
    """The requests of one kind. `name` is Kafka's, such as Produce or FetchFollower."""

    __slots__ = ("errors", "name", "of_version", "partitions", "times")

    def __init__(self, name: str, version_max: int) -> None:
        self.name = name
        self.of_version = [0] * (version_max + 1)
        # How often each error code was returned, for a request or for a part of it.
        self.errors: Counter[int] = Counter()
        self.times = Timings()
        # Only for Produce and Fetch: the sum of the partitions in all requests.
        self.partitions = 0


class NodeMeter:
    def __init__(self) -> None:
        self.counts: list[ApiCounts] = []
        # Bytes sent to consumers, by topic name or topic id.
        self.fetched_bytes: Counter[str | bytes] = Counter()
        self.bytes_to_followers = 0
        self.commits = Timings()
        self.commit_count = 0

    def count_commit(self, took_s: float) -> None:
        self.commits.add(took_s)
        self.commit_count += 1

    def metadata_updated(self, delta: MetadataDelta, image: MetadataImage) -> None:
        for topic in delta.deleted_topics:
            merge_deleted(self.fetched_bytes, topic.name)
            merge_deleted(self.fetched_bytes, topic.topic_id)

    def apis(self, apis: Mapping[int, Api]) -> dict[int, Api]:
        """The same APIs, with handlers that count their requests."""
        special: dict[int, Callable[[Api], Api]] = {ApiKey.PRODUCE: self._produce, ApiKey.FETCH: self._fetch}
        return {key: special.get(key, self._measured)(api) for key, api in apis.items()}

    def _new_counts(self, name: str, api: Api) -> ApiCounts:
        counts = ApiCounts(name, api.max_version)
        self.counts.append(counts)
        return counts

    def _measured(self, api: Api) -> Api:
        requests = self._new_counts(kafka_name(api), api)

        @cache
        def pending_response(version: int) -> type[PendingResponse]:
            class Measured(CountingResponse):
                __slots__ = ()
                counts = requests
                api_version = version
                encoders = (
                    counting_encoder(api.response, version, requests.errors),
                    sliced_counting_encoder(api.response, version, requests.errors),
                )

            class MeasuredShares(MeasuredShareFetch, Measured):
                __slots__ = ()
                meter = self

            return MeasuredShares if api.key is ApiKey.SHARE_FETCH else Measured

        return replace(api, pending_response=pending_response)

    def _produce(self, api: Api) -> Api:
        requests = self._new_counts("Produce", api)

        def handle(services: Any, context: RequestContext, request: ProduceRequest) -> object:
            if not request.acks:  # there will be no response to count
                for topic in request.topic_data:
                    requests.partitions += len(topic.partition_data)
            return api.handle(services, context, request)

        def pending_response(version: int) -> type[PendingResponse]:
            class Measured(MeasuredProduce):
                __slots__ = ()
                counts = requests
                api_version = version

            return Measured

        begin_fast = None if api.begin_fast is None else _sampled(api.begin_fast, requests)
        return replace(api, handle=handle, begin_fast=begin_fast, pending_response=pending_response)

    def _fetch(self, api: Api) -> Api:
        consumers, followers = self._new_counts("FetchConsumer", api), self._new_counts("FetchFollower", api)

        @cache
        def pending_response(version: int) -> type[PendingResponse]:
            class Measured(MeasuredFetch):
                __slots__ = ()
                counts = consumers
                of_followers = followers
                api_version = version
                meter = self

            return Measured

        return replace(api, pending_response=pending_response)


def kafka_name(api: Api) -> str:
    """The name of an API in Kafka's metrics, such as ListOffsets."""
    return api.key.name.title().replace("_", "")


class MeasuredResponse(PendingResponse):
    """Counts the request when its response is known.

    Each API version has a subclass that sets `counts` and `api_version`, so that a request need not set them."""

    __slots__ = ("_began",)

    counts: ClassVar[ApiCounts]
    api_version: ClassVar[int]

    def __init__(
        self,
        connection: ResponseConnection,
        correlation_id: int,
        encode: Encoder,
        flexible_header: bool,
        request_bytes: int,
    ) -> None:
        # This repeats the base class's `__init__` to save a call, because every fetch request creates an instance.
        self._began = perf_counter()
        self.connection = connection
        self.correlation_id = correlation_id
        self.encode = encode
        self.flexible_header = flexible_header
        self.request_bytes = request_bytes
        self.frame = None
        self.deferred = None
        self.throttle_ms = 0

    def respond(self, response: object) -> None:
        self.count(response)
        PendingResponse.respond(self, response)

    def respond_in_slices(self, response: object, encode: SlicedEncoder[Any]) -> Steps[None]:
        # For the others, the base class calls `respond`, which counts the request.
        if response is not None and not isinstance(response, CloseConnection | EncodedResponse):
            self.count(response)
        return PendingResponse.respond_in_slices(self, response, encode)

    def count(self, response: Any) -> None:
        counts = self.counts
        counts.of_version[self.api_version] += 1
        counts.times.add(perf_counter() - self._began)


class CountingResponse(MeasuredResponse):
    """Also counts errors, with its own `encoders`."""

    __slots__ = ()

    encoders: ClassVar[tuple[Encoder, SlicedEncoder[Any]]]

    def respond(self, response: object) -> None:
        self.count(response)
        self.encode = self.encoders[0]
        if isinstance(response, EncodedResponse):
            self.counts.errors.update(response.errors)
        PendingResponse.respond(self, response)

    def respond_in_slices(self, response: object, encode: SlicedEncoder[Any]) -> Steps[None]:
        return MeasuredResponse.respond_in_slices(self, response, self.encoders[1])


class MeasuredShareFetch(CountingResponse):
    """Also counts the bytes of topics."""

    __slots__ = ()

    meter: ClassVar[NodeMeter]

    def count(self, response: Any) -> None:
        super().count(response)
        for topic in getattr(response, "responses", ()):
            if size := sum([len(data.records) for data in topic.partitions if data.records]):
                self.meter.fetched_bytes[topic.topic_id] += size


class MeasuredProduce(MeasuredResponse):
    """Also counts the partitions of a request that the fast path has declined."""

    __slots__ = ()

    def count(self, response: Any) -> None:
        MeasuredResponse.count(self, response)
        for topic in getattr(response, "responses", ()):
            for each in topic.partition_responses:
                if not each.error_code or each.error_code not in _UNCOUNTED:
                    self.counts.partitions += 1


class MeasuredFetch(MeasuredResponse):
    """Also counts the bytes and errors of partitions. Hot path."""

    __slots__ = ()

    of_followers: ClassVar[ApiCounts]
    meter: ClassVar[NodeMeter]

    def count(self, response: Any) -> None:
        session = self.connection.session
        is_follower = is_node = session.is_follower
        if not is_follower and session.software.is_node:
            # Either a follower whose first fetch is refused, or a read for metrics or the console, which is no traffic.
            is_node = self.connection.quotas.is_node(session)
            is_follower = is_node and bool(getattr(response, "error_code", 0))
        counts = self.of_followers if is_follower else self.counts
        counted_before = counts.partitions
        counts.partitions = counted_before + session.fetched_partitions
        counts.of_version[self.api_version] += 1
        counts.times.add(perf_counter() - self._began)
        if isinstance(response, EncodedFetch) and not is_node:
            for target, (_, records) in response.newest.items():
                self.meter.fetched_bytes[target.topic] += len(records)
        if not isinstance(response, FetchResponse):
            return
        if response.error_code:
            counts.errors[response.error_code] += 1
            counts.partitions = counted_before
        for topic in response.responses:
            size = 0
            for data in topic.partitions:
                if data.records:
                    size += len(data.records)
                elif data.error_code:
                    counts.errors[data.error_code] += 1
                    if data.error_code in _UNCOUNTED:
                        counts.partitions = max(counted_before, counts.partitions - 1)
            if size and is_follower:
                self.meter.bytes_to_followers += size
            elif size and not is_node:
                self.meter.fetched_bytes[topic.topic or topic.topic_id] += size


def _sampled(begin: Callable[..., Any], counts: ApiCounts) -> BeginFast:
    """Wrap the fast path of Produce, so that it counts all requests and measures the time of some. Hot path."""
    of_version, until_sample = counts.of_version, 0

    def begin_measured(
        services: Any,
        connection: Connection,
        encode: Encoder,
        correlation_id: int,
        version: int,
        data: bytes,
        position: int,
        end: int,
    ) -> StartedRequest | None:
        nonlocal until_sample
        began = 0.0 if until_sample else perf_counter()
        pending: FastProduce | None = begin(services, connection, encode, correlation_id, version, data, position, end)
        if pending is None:
            return None  # the general path will count it
        of_version[version] += 1
        counts.partitions += pending.partition_count
        if not until_sample:
            until_sample = FAST_REQUESTS_PER_SAMPLE
            pending.connection = _TimedConnection(pending.connection, counts.times, began)
        until_sample -= 1
        return pending

    return begin_measured


class _TimedConnection:
    """The connection of one request. Adds the time until the response is complete to `times`."""

    __slots__ = ("_began", "_connection", "_times", "quotas", "session")

    def __init__(self, connection: ResponseConnection, times: Timings, began: float) -> None:
        self._connection = connection
        self._times = times
        self._began = began
        self.session = connection.session
        self.quotas = connection.quotas

    def admit_produce(self, request_bytes: int, acks: int, /) -> int:
        return self._connection.admit_produce(request_bytes, acks)

    def mute(self, duration_ms: int, /) -> None:
        self._connection.mute(duration_ms)

    def response_ready(self) -> None:
        self._times.add(perf_counter() - self._began)
        self._connection.response_ready()

    def send_short(self, pending: StartedRequest, frame: bytes | bytearray, /) -> None:
        self._times.add(perf_counter() - self._began)
        self._connection.send_short(pending, frame)

    def start_waiting_requests(self) -> None:
        self._connection.start_waiting_requests()

    def cancel_on_disconnect(self, work: asyncio.Future[Any], /) -> None:
        self._connection.cancel_on_disconnect(work)

    def close_with_warning(self, reason: str) -> None:
        self._connection.close_with_warning(reason)
