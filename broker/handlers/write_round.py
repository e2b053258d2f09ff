"""WriteRound (private API key 10013): the coordinator writes a whole round of a merging mirror in one transaction.

So no transaction stays open while the link of a site is down, and the consumers of the centre do not wait for it.

Each answered round ends its transaction with a new producer epoch, which the next round needs. So a request that
arrives twice, late or from a clone of the site is fenced before it writes. A request without a producer id fences
the former sender, and gets the first epoch.

A round is written whole or not at all. Consumers with read_uncommitted would see an aborted round twice, so the batches
are checked before the transaction begins, and the requests of one transactional id wait for each other. A round is
aborted only if a partition fails while it is written.

The site needs the permissions of a transactional producer, and its `producer_byte_rate` applies on this node.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from typing import TypeVar

from millstream.broker.config import effective_min_isr
from millstream.broker.coordination import TransactionalProducer
from millstream.broker.event_loop.background import in_worker
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handlers.forward import PRODUCE_VERSION, produce_for
from millstream.broker.log import AppendOrigin, LogConfig, limits_of, validate
from millstream.broker.metadata import METADATA_VERSION, NO_LEADER, SITES_MIN_LEVEL, is_internal
from millstream.broker.network import PeerUnreachable
from millstream.broker.network.request import CloseConnection, RequestContext, Session
from millstream.broker.partition import refusal_of_clients
from millstream.broker.security import WRITE_TOPIC, WRITE_TRANSACTIONAL_ID
from millstream.broker.transactions import NO_PRODUCER_ID, V2
from millstream.broker.wire.progress_tables import require_lasting
from millstream.broker.wire.requests import produce_request
from millstream.protocol import ApiKey, ErrorCode, KafkaError, TopicPartition, decode, encode
from millstream.protocol.messages.internal import (
    ForwardRequest,
    RoundBatch,
    RoundResult,
    WriteRoundRequest,
    WriteRoundResponse,
)
from millstream.protocol.messages.produce import ACKS_ALL, ProduceRequest, ProduceResponse
from millstream.protocol.messages.transactions import InitProducerIdRequest

# How long the batches of a round may take, for example while a partition gets a new leader.
WRITE_MS_MAX = 20_000
# How long the end of the transaction is retried after that.
END_MS_MAX = 5_000
# It only matters if this node fails during a round, and the site does not come back.
TRANSACTION_TIMEOUT_MS = 30_000
RETRY_MS = 50

T = TypeVar("T")
# By the index of the batch in the request.
Errors = dict[int, KafkaError]


async def handle(services: Services, context: RequestContext, request: WriteRoundRequest) -> WriteRoundResponse:
    require(services, context, WRITE_TRANSACTIONAL_ID, request.transactional_id)
    _require_upgraded_brokers(services)
    size_bytes = sum(len(batch.records) for batch in request.batches)
    throttle_ms = services.quotas.produce_throttle_ms(context.session, size_bytes)
    async with services.round_locks.setdefault(request.transactional_id, asyncio.Lock()):
        try:
            response = await _Round(services, context, request).run()
        except KafkaError as error:
            response = WriteRoundResponse(error_code=error.code, error_message=error.message)
    response.throttle_time_ms = throttle_ms
    return response


def _require_upgraded_brokers(services: Services) -> None:
    """A leader of the previous release does not accept a part of a round. The site then uses transactions."""
    for broker in services.metadata.image.brokers.values():
        _, newest_level = broker.features.get(METADATA_VERSION, (0, 0))
        if newest_level < SITES_MIN_LEVEL:
            raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, f"node {broker.node_id} runs an older release")


class _Round:
    def __init__(self, services: Services, context: RequestContext, request: WriteRoundRequest) -> None:
        self._services, self._context, self._request = services, context, request
        self._id, self._transactions = request.transactional_id, services.transactions
        self._producer = TransactionalProducer(request.producer_id, request.producer_epoch)
        self._batches = request.batches
        self._offsets: dict[int, int] = {}
        self._deadline_ms = services.clock.monotonic_ms() + min(request.timeout_ms, WRITE_MS_MAX)

    async def run(self) -> WriteRoundResponse:
        """Raises KafkaError if the sender is fenced, or if the outcome is not known."""
        if self._producer.producer_id == NO_PRODUCER_ID:
            if self._batches:
                raise KafkaError(ErrorCode.INVALID_REQUEST, "a round with batches needs a producer id")
            return _response(await self._retry(self._fence), [])
        if not self._batches:
            raise KafkaError(ErrorCode.INVALID_REQUEST, "the round has no batch")
        errors = await self._check()
        if not errors:
            await self._retry(self._add_partitions)
            try:
                errors = await self._write()
            except CloseConnection:
                await self._end(committed=False)
                raise
        producer = await self._end(committed=not errors)
        return _response(producer, await self._services.slices.run(self._results(errors)))

    def _results(self, errors: Errors) -> Steps[list[RoundResult]]:
        results = []
        for index in range(len(self._batches)):
            if (error := errors.get(index)) is not None:
                results.append(RoundResult(error_code=error.code, error_message=error.message))
            else:
                results.append(RoundResult(base_offset=-1 if errors else self._offsets[index]))
            yield
        return results

    @property
    def _left_ms(self) -> int:
        return self._deadline_ms - self._services.clock.monotonic_ms()

    # --- the coordinator --------------------------------------------------------------------------------------------

    async def _fence(self) -> TransactionalProducer:
        timeout_ms = min(TRANSACTION_TIMEOUT_MS, self._services.config.transaction_max_timeout_ms)
        request = InitProducerIdRequest(transactional_id=self._id, transaction_timeout_ms=timeout_ms)
        return await self._transactions.init_producer(request)

    async def _add_partitions(self) -> None:
        partitions = set(map(_partition_of, self._batches))
        add = partial(self._transactions.add_partitions, self._id, self._producer, partitions, client_version=V2)
        await self._transactions.reply_of(add)

    async def _end(self, *, committed: bool) -> TransactionalProducer:
        """A refused round also uses up its epoch, so that a late copy of it cannot be mixed with the next round."""
        self._deadline_ms = self._services.clock.monotonic_ms() + END_MS_MAX
        end = partial(self._transactions.end_and_bump, self._id, self._producer, committed)
        return await self._retry(lambda: self._transactions.reply_of(end))

    async def _retry(self, ask: Callable[[], Awaitable[T]]) -> T:
        """Wait for this coordinator, because the site would have to send the whole round again."""
        while True:
            try:
                return await ask()
            except KafkaError as error:
                if not error.code.retriable or error.code is ErrorCode.NOT_COORDINATOR or self._left_ms <= RETRY_MS:
                    raise
            await asyncio.sleep(RETRY_MS / 1000)

    # --- checking ---------------------------------------------------------------------------------------------------

    async def _check(self) -> Errors:
        """The errors that the leaders would return, as far as the metadata and the batches show them."""
        configs: dict[str, LogConfig] = {}
        errors = await self._services.slices.run(self._check_partitions(configs))
        return await in_worker(_check_records, self._batches, errors, configs, self._services.clock.now_ms())

    def _check_partitions(self, configs: dict[str, LogConfig]) -> Steps[Errors]:
        """Fills `configs` for the topics of the batches that pass."""
        errors = {}
        for index, batch in enumerate(self._batches):
            try:
                if batch.topic not in configs:
                    require(self._services, self._context, WRITE_TOPIC, batch.topic)
                    configs[batch.topic] = self._services.partitions.log_config_of(batch.topic)
                config = configs[batch.topic]
                self._require_writable(batch, config)
                if batch is self._batches[-1]:
                    require_lasting(batch.topic, config.delete, config.retention_ms, config.retention_bytes)
            except KafkaError as error:
                errors[index] = error.with_traceback(None)
            yield
        return errors

    def _require_writable(self, batch: RoundBatch, config: LogConfig) -> None:
        image = self._services.metadata.image
        partition = image.partition(*_partition_of(batch))
        if partition is None:
            raise KafkaError(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "the partition does not exist")
        mirror = image.mirror_of(image.topics_by_name[batch.topic].topic_id, batch.partition)
        if mirror or is_internal(batch.topic):
            raise refusal_of_clients(batch.topic, mirror)
        if partition.leader == NO_LEADER:
            raise KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, "the partition has no leader")
        min_isr = effective_min_isr(config.min_insync_replicas, image.machine_count(partition))
        if len(image.machines_of(partition.isr)) < min_isr:
            raise KafkaError(ErrorCode.NOT_ENOUGH_REPLICAS, f"the partition has fewer than {min_isr} in-sync replicas")

    # --- writing ----------------------------------------------------------------------------------------------------

    async def _write(self) -> Errors:
        """Write the first batch of each partition, then the second, and so on. Stops at the first errors."""
        for indexes in await self._services.slices.run(_layers(self._batches)):
            if errors := await self._write_layer(indexes):
                return errors
        return {}

    async def _write_layer(self, indexes: list[int]) -> Errors:
        """A repeated batch has the same sequence number, so its partition stores it once."""
        while True:
            image, by_leader = self._services.metadata.image, dict[int, list[int]]()
            for index in indexes:
                partition = image.partition(*_partition_of(self._batches[index]))
                by_leader.setdefault(NO_LEADER if partition is None else partition.leader, []).append(index)
            errors: Errors = {}
            for refused in await asyncio.gather(*(self._write_to(*led) for led in by_leader.items())):
                errors |= refused
            if not errors or not all(error.code.retriable for error in errors.values()) or self._left_ms <= RETRY_MS:
                return errors
            indexes = list(errors)
            await asyncio.sleep(RETRY_MS / 1000)

    async def _write_to(self, leader: int, indexes: list[int]) -> Errors:
        if leader == NO_LEADER:
            return dict.fromkeys(indexes, KafkaError(ErrorCode.LEADER_NOT_AVAILABLE, "the partition has no leader"))
        index_of = {_partition_of(self._batches[index]): index for index in indexes}
        request = produce_request(
            {partition: bytes(self._batches[index].records) for partition, index in index_of.items()},
            acks=ACKS_ALL,
            timeout_ms=max(RETRY_MS, self._left_ms),
            transactional_id=self._id,
        )
        try:
            response = await self._produce(leader, request, self._context.session)
        except KafkaError as error:
            return dict.fromkeys(indexes, error)
        errors = {}
        for topic in response.responses:
            for result in topic.partition_responses:
                index = index_of[topic.name, result.index]
                if result.error_code:
                    errors[index] = KafkaError(ErrorCode(result.error_code), result.error_message or "")
                else:
                    self._offsets[index] = result.base_offset
        return errors

    async def _produce(self, leader: int, request: ProduceRequest, session: Session) -> ProduceResponse:
        """The leader handles the request as one of the site. Raises KafkaError."""
        if leader == self._services.node_id:
            return await produce_for(self._services, session, request)
        forwarded = ForwardRequest(
            principal=session.principal,
            client_id=session.client_id,
            client_host=session.client_host,
            api_key=ApiKey.PRODUCE,
            api_version=PRODUCE_VERSION,
            request_data=encode(request, PRODUCE_VERSION),
        )
        try:
            async with asyncio.timeout(request.timeout_ms / 1000):
                response = await self._services.transaction_channel.forward(leader, self._id, forwarded)
        except (PeerUnreachable, TimeoutError):
            raise KafkaError(ErrorCode.NETWORK_EXCEPTION, f"node {leader} does not answer its coordinator") from None
        if response.error_code:
            raise KafkaError(ErrorCode(response.error_code), f"node {leader} refuses the request of its coordinator")
        return decode(ProduceResponse, PRODUCE_VERSION, response.response_data or b"")


def _check_records(
    batches: Sequence[RoundBatch], known: Errors, configs: Mapping[str, LogConfig], now_ms: int
) -> Errors:
    """Returns the `known` errors, and those of the records of the other batches."""
    errors = dict(known)
    for index, batch in enumerate(batches):
        if index in known:
            continue
        config = configs[batch.topic]
        limits = limits_of(min(len(batch.records), config.max_message_bytes))
        try:
            validate(batch.records, config, AppendOrigin.CLIENT, now_ms, limits)
        except KafkaError as error:
            errors[index] = error.with_traceback(None)
    return errors


def _layers(batches: Sequence[RoundBatch]) -> Steps[list[list[int]]]:
    """The indexes of the batches, in groups that have at most one batch of each partition."""
    layers: dict[int, list[int]] = {}
    counts: Counter[TopicPartition] = Counter()
    for index, batch in enumerate(batches):
        layers.setdefault(counts[_partition_of(batch)], []).append(index)
        counts[_partition_of(batch)] += 1
        yield
    return list(layers.values())


def _partition_of(batch: RoundBatch) -> TopicPartition:
    return batch.topic, batch.partition


def _response(producer: TransactionalProducer, results: list[RoundResult]) -> WriteRoundResponse:
    return WriteRoundResponse(producer_id=producer.producer_id, producer_epoch=producer.producer_epoch, results=results)
