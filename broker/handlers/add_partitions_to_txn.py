"""AddPartitionsToTxn (API key 24): adds partitions to a transaction before a producer writes to them (KIP-98).

v2 may return PRODUCER_FENCED (KIP-588), v3 is flexible. v4 and v5 are used between brokers: they contain several
transactions. For a producer with transaction version 2, a partition leader sends them to add its partition. With
transaction version 1, the producer adds partitions itself, and the leader only verifies that it did (KIP-890).
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Mapping, Sequence

from millstream.broker.coordination import TransactionalProducer
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check, require
from millstream.broker.request import RequestContext
from millstream.broker.security import CLUSTER_ACTION, WRITE_TOPIC, WRITE_TRANSACTIONAL_ID
from millstream.broker.transactions import V1, V2
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.transactions import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopic,
    AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
)

BATCHED_MIN_VERSION = 4
# After this many transactions of one request, the event loop serves other requests.
TRANSACTIONS_AT_ONCE = 50
# How many transactions of one request may wait for their commit at the same time.
UNCOMMITTED_TRANSACTIONS_MAX = 500


async def handle(
    services: Services, context: RequestContext, request: AddPartitionsToTxnRequest
) -> AddPartitionsToTxnResponse:
    if context.api_version >= BATCHED_MIN_VERSION:
        require(services, context, CLUSTER_ACTION)
        return AddPartitionsToTxnResponse(
            results_by_transaction=await _handle_together(services, context, request.transactions)
        )
    transaction = AddPartitionsToTxnTransaction(
        transactional_id=request.v3_and_below_transactional_id,
        producer_id=request.v3_and_below_producer_id,
        producer_epoch=request.v3_and_below_producer_epoch,
        topics=request.v3_and_below_topics,
    )
    results = await _handle_transaction(services, context, transaction)
    return AddPartitionsToTxnResponse(results_by_topic_v3_and_below=results)


async def _handle_together(
    services: Services, context: RequestContext, transactions: Sequence[AddPartitionsToTxnTransaction]
) -> list[AddPartitionsToTxnResult]:
    async def result_of(transaction: AddPartitionsToTxnTransaction) -> AddPartitionsToTxnResult:
        topics = await _handle_transaction(services, context, transaction)
        return AddPartitionsToTxnResult(transactional_id=transaction.transactional_id, topic_results=topics)

    if len(transactions) == 1:
        return [await result_of(transactions[0])]
    results = []
    waiting: deque[asyncio.Task[AddPartitionsToTxnResult]] = deque()
    async with asyncio.TaskGroup() as tasks:
        for count, transaction in enumerate(transactions, 1):
            if len(waiting) == UNCOMMITTED_TRANSACTIONS_MAX:
                results.append(await waiting.popleft())
            waiting.append(tasks.create_task(result_of(transaction)))
            if not count % TRANSACTIONS_AT_ONCE:
                await asyncio.sleep(0)  # serve other requests
    return results + [task.result() for task in waiting]


async def _handle_transaction(
    services: Services, context: RequestContext, transaction: AddPartitionsToTxnTransaction
) -> list[AddPartitionsToTxnTopicResult]:
    """Add or verify the partitions of one transaction.

    If one partition does not exist, none is added, and the others get OPERATION_NOT_ATTEMPTED."""
    producer = TransactionalProducer(transaction.producer_id, transaction.producer_epoch)
    codes, is_complete = await services.slices.run(_check(services, context, transaction))
    if not is_complete and not transaction.verify_only:
        return await services.slices.run(_results(transaction.topics, codes))
    transactions = services.transactions
    try:
        if transaction.verify_only:
            codes = await transactions.verify_partitions(transaction.transactional_id, producer, codes.keys())
        else:
            is_from_client = context.api_version < BATCHED_MIN_VERSION
            await transactions.add_partitions(
                transaction.transactional_id,
                producer,
                codes.keys(),
                client_version=V1 if is_from_client else V2,
                # Only a client's request waits for the previous transaction to complete. A broker's connection is
                # shared, so waiting there would delay the responses for other transactions.
                may_wait=is_from_client,
            )
            codes = dict.fromkeys(codes, ErrorCode.NONE)
    except KafkaError as error:
        codes = dict.fromkeys(codes, error.code)
    return await services.slices.run(_results(transaction.topics, codes))


def _check(
    services: Services, context: RequestContext, transaction: AddPartitionsToTxnTransaction
) -> Steps[tuple[Mapping[TopicPartition, ErrorCode], bool]]:
    """Check the permissions for the partitions, and that they exist.

    Returns an error code for each partition, and whether all partitions passed. The codes are for the case that some
    failed: a partition that passed has OPERATION_NOT_ATTEMPTED."""
    image = services.metadata.image
    codes: dict[TopicPartition, ErrorCode] = {}
    is_complete = True
    # From v4 on, the sender is a broker that has already checked its client's permissions, so they are not checked
    # here.
    is_from_client = context.api_version < BATCHED_MIN_VERSION
    refusal = ErrorCode.NONE
    if is_from_client:
        refusal = check(services, context, WRITE_TRANSACTIONAL_ID, transaction.transactional_id)
    for topic in transaction.topics:
        denied = refusal
        if is_from_client and not refusal:
            denied = check(services, context, WRITE_TOPIC, topic.name)
        known = None if denied else image.topics_by_name.get(topic.name)
        for index in topic.partitions:
            exists = known is not None and 0 <= index < len(known.partitions)
            is_complete &= exists
            codes[topic.name, index] = (
                ErrorCode.OPERATION_NOT_ATTEMPTED if exists else denied or ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
            )
            yield
        yield
    return codes, is_complete


def _results(
    topics: Sequence[AddPartitionsToTxnTopic], codes: Mapping[TopicPartition, ErrorCode]
) -> Steps[list[AddPartitionsToTxnTopicResult]]:
    results = []
    for topic in topics:
        result = AddPartitionsToTxnTopicResult(name=topic.name)
        results.append(result)
        for index in topic.partitions:
            code = codes[topic.name, index]
            result.results_by_partition.append(
                AddPartitionsToTxnPartitionResult(partition_index=index, partition_error_code=code)
            )
            yield
        yield
    return results
