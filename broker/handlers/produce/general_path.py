"""The general path of produce requests: it serves every request that the fast path leaves, and checks all its fields.

It also checks permissions, creates missing topics, and has transactions verified before it appends.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Mapping, Sequence
from contextlib import suppress
from typing import Any

from millstream.broker.coordination import TransactionalProducer
from millstream.broker.event_loop.slices import Steps, finish
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import is_allowed, require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.locating import find_by_id, find_by_name
from millstream.broker.handler_support.mutation_quota import Mutations
from millstream.broker.handlers.produce.pending import PendingProduce
from millstream.broker.handlers.produce.record_formats import is_transactional
from millstream.broker.handlers.produce.responses import add_leader_hints, fill_in
from millstream.broker.network.request import CloseConnection, Deferred, RequestContext
from millstream.broker.partition import Partition
from millstream.broker.security import CREATE_TOPIC, DESCRIBE_TOPIC, WRITE_TRANSACTIONAL_ID, Resource
from millstream.broker.transactions import PartitionKey, Unverified, has_several_producers
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.produce import (
    TOPIC_ID_MIN_VERSION,
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)

TOPIC_PERMISSION = permission_of(ApiKey.PRODUCE, Resource.TOPIC)

Refused = Mapping[PartitionKey, KafkaError]
# Topics of the request that the sender may not write to.
Denied = Sequence[tuple[TopicProduceData, KafkaError]]

# A request with more partitions than this is handled a few milliseconds at a time, so that other requests are served in
# between.
PARTITIONS_AT_ONCE = 500


def handle(
    services: Services, context: RequestContext, request: ProduceRequest
) -> Deferred[ProduceResponse] | Coroutine[Any, Any, Deferred[ProduceResponse]]:
    if services.authorizer is None:
        return _begin(services, context, request, ())
    authorizing = services.slices.start(_remove_denied(services, context, request))
    if authorizing.done():
        return _begin(services, context, request, authorizing.result())
    return _authorize_then_produce(services, context, request, authorizing)


async def _authorize_then_produce(
    services: Services, context: RequestContext, request: ProduceRequest, authorizing: Awaitable[Denied]
) -> Deferred[ProduceResponse]:
    begun = _begin(services, context, request, await authorizing)
    return begun if isinstance(begun, Deferred) else await begun


def _remove_denied(services: Services, context: RequestContext, request: ProduceRequest) -> Steps[Denied]:
    """Remove the topics that the sender may not write to from the request, and return them."""
    by_id = services.metadata.image.topics_by_id
    permitted = []
    denied = []
    for topic in request.topic_data:
        known = by_id.get(topic.topic_id) if context.api_version >= TOPIC_ID_MIN_VERSION else topic
        if known is None:
            # Refuse an unknown id now. If the topic were created while the request waits, the write would skip this
            # check.
            denied.append((topic, KafkaError(ErrorCode.UNKNOWN_TOPIC_ID)))
            for data in topic.partition_data:
                services.partitions.batch_refused(topic.topic_id, data.index, data.records or b"")
                yield
            yield
            continue
        try:
            # Without a transactional id there is no permission to check: `check_records` refuses such batches later.
            if request.transactional_id is not None and any(
                is_transactional(data.records) for data in topic.partition_data
            ):
                require(services, context, WRITE_TRANSACTIONAL_ID, request.transactional_id)
            require(services, context, TOPIC_PERMISSION, known.name)
        except KafkaError as error:
            # The error message names the topic. Hide it from a client that sent an id and may not describe the topic.
            is_visible = known is topic or is_allowed(services, context, DESCRIBE_TOPIC, known.name)
            denied.append((topic, KafkaError(error.code, error.message if is_visible else "")))
        else:
            permitted.append(topic)
        yield
    request.topic_data = permitted
    return denied


def _begin(
    services: Services, context: RequestContext, request: ProduceRequest, denied: Denied
) -> Deferred[ProduceResponse] | Coroutine[Any, Any, Deferred[ProduceResponse]]:
    if request.transactional_id is not None and has_several_producers(request):
        error = KafkaError(ErrorCode.INVALID_PRODUCER_ID_MAPPING, "the transactional records have several producers")
        denied = [*denied, *((topic, error) for topic in request.topic_data)]
        request.topic_data = []
    if request.transactional_id is not None and request.topic_data:
        unverified = services.transaction_verifier.unverified_partitions(context.api_version, request)
        if unverified:
            return _verify_then_produce(services, context, request, denied, unverified)
    if context.api_version < TOPIC_ID_MIN_VERSION and services.config.auto_create_topics_enable:
        known = services.metadata.image.topics_by_name
        missing = [topic.name for topic in request.topic_data if topic.name not in known]
        if missing and (never_seen := _not_deleted(services, missing)):
            return _create_then_produce(services, context, request, denied, never_seen)
    if sum([len(topic.partition_data) for topic in request.topic_data]) > PARTITIONS_AT_ONCE:
        return _produce_in_slices(services, context, request, denied)
    began_ms = services.clock.now_ms()
    pending = finish(_produce(services, context, request, denied, lambda: began_ms))
    return pending.answer if not pending.unappended else pending.appended()


def _not_deleted(services: Services, names: list[str]) -> list[str]:
    """A running producer must not bring a deleted topic back, because its request cannot forbid the creation."""
    deleted = services.metadata.image.deleted_topic_names
    return [name for name in dict.fromkeys(names) if name not in deleted]


async def _produce_in_slices(
    services: Services,
    context: RequestContext,
    request: ProduceRequest,
    denied: Denied,
    refused: Refused | None = None,
) -> Deferred[ProduceResponse]:
    pending = await services.slices.run(_produce(services, context, request, denied, services.clock.now_ms, refused))
    return await pending.appended()


async def _verify_then_produce(
    services: Services,
    context: RequestContext,
    request: ProduceRequest,
    denied: Denied,
    unverified: Mapping[TransactionalProducer, Mapping[PartitionKey, Unverified]],
) -> Deferred[ProduceResponse]:
    assert request.transactional_id is not None
    refused = await services.transaction_verifier.verify_produce(
        context.api_version, request.transactional_id, unverified
    )
    denied = await _authorize_again(services, context, request, denied)
    return await _produce_in_slices(services, context, request, denied, refused)


async def _authorize_again(
    services: Services, context: RequestContext, request: ProduceRequest, denied: Denied
) -> Denied:
    """Check the login and the permissions again, which the sender may have lost while the request waited.

    Returns `denied` and the topics that are denied now."""
    login = context.session.revocable_login
    if login is not None and login.is_revoked():
        raise CloseConnection("the login was deleted")
    if services.authorizer is None:
        return denied
    return [*denied, *await services.slices.run(_remove_denied(services, context, request))]


async def _create_then_produce(
    services: Services, context: RequestContext, request: ProduceRequest, denied: Denied, missing: list[str]
) -> Deferred[ProduceResponse]:
    permitted = [name for name in missing if is_allowed(services, context, CREATE_TOPIC, name)]
    to_create, _ = await services.slices.run(Mutations(services, context).split_missing(permitted))
    # An error is not reported here: the partition lookup then reports that the topic does not exist.
    with suppress(KafkaError):
        await services.controller.auto_create_topics(to_create, context.session)
    denied = await _authorize_again(services, context, request, denied)
    return await _produce_in_slices(services, context, request, denied)


def _produce(
    services: Services,
    context: RequestContext,
    request: ProduceRequest,
    denied: Denied,
    began_ms: Callable[[], int],
    refused: Refused | None = None,
) -> Steps[GeneralProduce]:
    """Append the batches of the request, one partition in each step.

    `began_ms` returns since when the request has kept the event loop from others. In slices, only one step counts.
    `refused`: partitions of transactions that their coordinator does not know."""
    pending = GeneralProduce(services, context, request, refused or {})
    for topic in request.topic_data:
        topic_response = TopicProduceResponse(name=topic.name, topic_id=topic.topic_id)
        pending.response.responses.append(topic_response)
        for data in topic.partition_data:
            topic_response.partition_responses.append(pending.append_partition(topic, data, began_ms()))
            yield
    for topic, error in denied:
        topic_response = TopicProduceResponse(name=topic.name, topic_id=topic.topic_id)
        pending.response.responses.append(topic_response)
        for data in topic.partition_data:
            topic_response.partition_responses.append(pending.refuse_partition(data.index, error))
            yield
    pending.end_appends()
    return pending


class GeneralProduce(PendingProduce):
    """A produce request of the general path. `response` is filled in as its partitions are appended."""

    __slots__ = ("_all_appended", "_partitions", "_refused", "_session", "answer", "response")

    def __init__(self, services: Services, context: RequestContext, request: ProduceRequest, refused: Refused) -> None:
        has_transactional_id = request.transactional_id is not None
        super().__init__(services, context.api_version, request.acks, request.timeout_ms, has_transactional_id)
        self._refused = refused
        self._session = context.session
        self.answer: Deferred[ProduceResponse] = Deferred()
        self.response = ProduceResponse()
        # The response of each partition, in the order of the request.
        self._partitions: list[PartitionProduceResponse] = []
        self._all_appended: asyncio.Future[None] | None = None

    def append_partition(
        self, topic: TopicProduceData, data: PartitionProduceData, now_ms: int
    ) -> PartitionProduceResponse:
        response = PartitionProduceResponse(index=data.index)
        place = len(self._partitions)
        self._partitions.append(response)
        name_or_id = topic.topic_id if self.version >= TOPIC_ID_MIN_VERSION else topic.name
        try:
            partition = self._find(topic, data.index)
            if self._refused:
                refusal = self._refused.get((name_or_id, data.index))
                if refusal is not None:
                    raise refusal
            if self.acks not in (-1, 0, 1):
                raise KafkaError(ErrorCode.INVALID_REQUIRED_ACKS, f"acks is {self.acks}; it must be -1 (all), 0 or 1")
            if data.records is None or not len(data.records):
                raise KafkaError(ErrorCode.INVALID_RECORD, "the request holds no records for this partition")
            result = self.append(place, partition, data.records, now_ms)
        except KafkaError as error:
            self.services.partitions.batch_refused(name_or_id, data.index, data.records or b"")
            self.refuse(place, error)
        else:
            self._session.activity.written.add(partition.topic)
            if result is not None:
                fill_in(response, result)
        return response

    def refuse_partition(self, index: int, error: KafkaError) -> PartitionProduceResponse:
        response = PartitionProduceResponse(index=index)
        self._partitions.append(response)
        self.refuse(len(self._partitions) - 1, error)
        return response

    def _find(self, topic: TopicProduceData, index: int) -> Partition:
        if self.version < TOPIC_ID_MIN_VERSION:
            return find_by_name(self.services, topic.name, index)
        return find_by_id(self.services, topic.topic_id, index)

    async def appended(self) -> Deferred[ProduceResponse]:
        """Wait until `LargeBatches` has appended its batches of this request."""
        if self.unappended:
            self._all_appended = asyncio.get_running_loop().create_future()
            await self._all_appended
        return self.answer

    def all_appended(self) -> None:
        if self._all_appended is not None:
            self._all_appended.set_result(None)

    def response_at(self, place: int) -> PartitionProduceResponse:
        return self._partitions[place]

    def complete(self) -> None:
        add_leader_hints(self.services, self.version, self._session.listener_name, self.response)
        self.answer.resolve(self.response if self.acks else self._outcome_without_response())

    def _outcome_without_response(self) -> CloseConnection | None:
        """The outcome of a request with acks=0: None, or CloseConnection if a partition failed.

        There is no response, so closing the connection is the only way to report an error. The producer then reconnects
        and refreshes its metadata."""
        failed = next((partition for partition in self._partitions if partition.error_code), None)
        if failed is None:
            return None
        activity = self._session.activity
        for topic in self.response.responses:
            for partition in topic.partition_responses:
                if partition.error_code:
                    activity.note_error(ApiKey.PRODUCE, partition.error_code, partition, topic)
        activity.is_final = True
        return CloseConnection(f"a produce request with acks=0 failed with {ErrorCode(failed.error_code).name}")
