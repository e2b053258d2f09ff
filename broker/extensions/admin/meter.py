"""Counts and measures the requests of clients, and the group commits that they wait for.

At the first request for metrics, `NodeMeter.apis` wraps the handlers of all APIs. Until then, nothing is measured.
The fast path of produce requests is counted completely, and measured for one request in `FAST_REQUESTS_PER_SAMPLE`.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import replace
from time import perf_counter
from typing import Any, ClassVar

from millstream.broker.event_loop.slices import Steps
from millstream.broker.extensions.admin.appended import merge_deleted
from millstream.broker.extensions.admin.timings import Timings
from millstream.broker.fetching import EncodedFetch
from millstream.broker.metadata import MetadataDelta, MetadataImage
from millstream.broker.network import Api, BeginFast, Connection, Encoder, PendingResponse
from millstream.broker.network.pending_response import ResponseConnection, StartedRequest
from millstream.broker.request import CloseConnection, EncodedResponse
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.encoding import SlicedEncoder
from millstream.protocol.messages.fetch import FetchResponse

FAST_REQUESTS_PER_SAMPLE = 32
# Identifies a follower by its client id, which has the same form as in Kafka: broker-2-fetcher-0.
FETCHER = "-fetcher-"


class ApiCounts:
    """The requests of one kind. `name` is Kafka's, such as Produce or FetchFollower."""

    __slots__ = ("errors", "name", "of_version", "settle", "times")

    def __init__(self, name: str, version_max: int) -> None:
        self.name = name
        self.of_version = [0] * (version_max + 1)
        # How often each error code was returned. For Fetch, the error code of each partition is counted.
        self.errors: Counter[int] = Counter()
        self.times = Timings()
        # Adds the requests that the fast path has not counted yet to `of_version`. Call it before reading that list.
        self.settle: Callable[[], None] = lambda: None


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
        return {key: self._fetch(api) if key == ApiKey.FETCH else self._measured(api) for key, api in apis.items()}

    def _new_counts(self, name: str, api: Api) -> ApiCounts:
        counts = ApiCounts(name, api.max_version)
        self.counts.append(counts)
        return counts

    def _measured(self, api: Api) -> Api:
        requests = self._new_counts(kafka_name(api), api)

        def pending_response(version: int) -> type[PendingResponse]:
            class Measured(MeasuredResponse):
                __slots__ = ()
                counts = requests
                api_version = version

            return Measured

        begin_fast = None if api.begin_fast is None else _sampled(api.begin_fast, requests)
        return replace(api, begin_fast=begin_fast, pending_response=pending_response)

    def _fetch(self, api: Api) -> Api:
        consumers, followers = self._new_counts("FetchConsumer", api), self._new_counts("FetchFollower", api)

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
        code = getattr(response, "error_code", 0)
        if code:
            counts.errors[code] += 1


class MeasuredFetch(MeasuredResponse):
    """Also counts the bytes and errors of partitions. Hot path."""

    __slots__ = ()

    of_followers: ClassVar[ApiCounts]
    meter: ClassVar[NodeMeter]

    def count(self, response: Any) -> None:
        is_follower = FETCHER in self.connection.session.client_id
        counts = self.of_followers if is_follower else self.counts
        counts.of_version[self.api_version] += 1
        counts.times.add(perf_counter() - self._began)
        if isinstance(response, EncodedFetch):
            for target, (_, records) in response.newest.items():
                self.meter.fetched_bytes[target.topic] += len(records)
        if not isinstance(response, FetchResponse):
            return
        if response.error_code:
            counts.errors[response.error_code] += 1
        for topic in response.responses:
            size = 0
            for data in topic.partitions:
                if data.records:
                    size += len(data.records)
                elif data.error_code:
                    counts.errors[data.error_code] += 1
            if size and is_follower:
                self.meter.bytes_to_followers += size
            elif size:
                self.meter.fetched_bytes[topic.topic or topic.topic_id] += size


def _sampled(begin: BeginFast, counts: ApiCounts) -> BeginFast:
    """Wrap `begin`, the fast path of an API, so that it counts all requests and measures the time of some.

    Hot path: the wrapper is called for almost every produce request. Usually it only decrements `until_sample`, the
    number of requests until the next timed one. The requests are added to `counts` at that timed request."""
    # `until_sample` counts down from `period`. Their difference is the number of requests not yet added to `counts`.
    period = until_sample = 1
    last_version = 0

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
        nonlocal period, until_sample, last_version
        until_sample -= 1
        if until_sample:
            pending = begin(services, connection, encode, correlation_id, version, data, position, end)
            if pending is None:
                # The fast path has declined the request, so `MeasuredResponse` will count it.
                until_sample += 1
            return pending
        began = perf_counter()
        pending = begin(services, connection, encode, correlation_id, version, data, position, end)
        if pending is None:
            until_sample = 1
            return None
        counts.of_version[version] += period
        period = until_sample = FAST_REQUESTS_PER_SAMPLE
        last_version = version
        pending.connection = _TimedConnection(pending.connection, counts.times, began)
        return pending

    def settle() -> None:
        nonlocal period
        counts.of_version[last_version] += period - until_sample
        period = until_sample

    counts.settle = settle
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
