"""AddPartitionsToTxn (API key 24): adds partitions to a transaction before a producer writes to them (KIP-98).

v2 may return PRODUCER_FENCED (KIP-588), v3 is flexible. v4 and v5 are used between brokers: they contain several
transactions. For a producer with transaction version 2, a partition leader sends them to add its partition. With
transaction version 1, the producer adds partitions itself, and the leader only verifies that it did (KIP-890).
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial

from millstream.broker.coordination import TransactionalProducer
from millstream.broker.event_loop.slices import ELEMENTS_AT_ONCE_MAX, Steps, count_elements
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check, require
from millstream.broker.network.request import Deferred, HandlerResult, RequestContext
from millstream.broker.security import CLUSTER_ACTION, WRITE_TOPIC, WRITE_TRANSACTIONAL_ID
from millstream.broker.transactions import V1, V2
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.transactions import (
    AddPartitionsToTxnPartitionResult,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnResult,
    AddPartitionsToTxnTopicResult,
    AddPartitionsToTxnTransaction,
)

BATCHED_MIN_VERSION = 4
# How many transactions of one request may wait for their commit at the same time.
UNCOMMITTED_TRANSACTIONS_MAX = 500

# The element of the response for each partition of a transaction.
_Results = dict[TopicPartition, AddPartitionsToTxnPartitionResult]


def handle(
    services: Services, context: RequestContext, request: AddPartitionsToTxnRequest
) -> HandlerResult[AddPartitionsToTxnResponse]:
    if context.api_version >= BATCHED_MIN_VERSION:
        require(services, context, CLUSTER_ACTION)
        transactions = request.transactions
    else:
        transaction = AddPartitionsToTxnTransaction(
            transactional_id=request.v3_and_below_transactional_id,
            producer_id=request.v3_and_below_producer_id,
            producer_epoch=request.v3_and_below_producer_epoch,
            topics=request.v3_and_below_topics,
        )
        transactions = [transaction]
    count = len(transactions) + sum([count_elements(each.topics) for each in transactions[:ELEMENTS_AT_ONCE_MAX]])
    slices, steps = services.slices, _Addition(services, context).run(transactions)
    # The dispatcher does not postpone the requests of brokers when an iteration has no time left.
    return slices.finish_or_run(steps, count) if slices.has_time() else slices.run(steps)


class _Addition(Deferred[AddPartitionsToTxnResponse]):
    """A request. It is answered when the coordinator has replied for each of its transactions."""

    overlapping_keys = ()

    def __init__(self, services: Services, context: RequestContext) -> None:
        super().__init__()
        self._services = services
        self._context = context
        # Otherwise the sender is a broker, which has already checked its client's permissions.
        self._is_from_client = context.api_version < BATCHED_MIN_VERSION
        self._message = AddPartitionsToTxnResponse()
        # The transactions without a reply, and one for `run`.
        self._unfinished_count = 1
        self._next_reply: asyncio.Future[None] | None = None

    def run(self, transactions: Sequence[AddPartitionsToTxnTransaction]) -> Steps[Deferred[AddPartitionsToTxnResponse]]:
        for transaction in transactions:
            topics = self._message.results_by_topic_v3_and_below
            if not self._is_from_client:
                result = AddPartitionsToTxnResult(transactional_id=transaction.transactional_id)
                self._message.results_by_transaction.append(result)
                topics = result.topic_results
            results, is_complete = yield from self._check(transaction, topics)
            if is_complete or transaction.verify_only:
                self._submit(transaction, results)
            if self._unfinished_count > UNCOMMITTED_TRANSACTIONS_MAX:
                self._next_reply = asyncio.get_running_loop().create_future()
            yield self._next_reply
        self._finish({}, None)
        return self

    def _check(
        self, transaction: AddPartitionsToTxnTransaction, topics: list[AddPartitionsToTxnTopicResult]
    ) -> Steps[tuple[_Results, bool]]:
        """Check the permissions for the partitions, and that they exist. Adds their results to `topics`.

        Also returns whether all have passed. If not, none is added, and the others keep OPERATION_NOT_ATTEMPTED."""
        services, image = self._services, self._services.metadata.image
        results: _Results = {}
        is_complete, refusal = True, ErrorCode.NONE
        if self._is_from_client:
            refusal = check(services, self._context, WRITE_TRANSACTIONAL_ID, transaction.transactional_id)
        for topic in transaction.topics:
            denied = refusal
            if self._is_from_client and not refusal:
                denied = check(services, self._context, WRITE_TOPIC, topic.name)
            known = None if denied else image.topics_by_name.get(topic.name)
            topics.append(AddPartitionsToTxnTopicResult(name=topic.name))
            for index in topic.partitions:
                exists = known is not None and 0 <= index < len(known.partitions)
                is_complete &= exists
                code = ErrorCode.OPERATION_NOT_ATTEMPTED if exists else denied or ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                result = AddPartitionsToTxnPartitionResult(partition_index=index, partition_error_code=code)
                topics[-1].results_by_partition.append(results.setdefault((topic.name, index), result))
                yield
            yield
        return results, is_complete

    def _submit(self, transaction: AddPartitionsToTxnTransaction, results: _Results) -> None:
        producer = TransactionalProducer(transaction.producer_id, transaction.producer_epoch)
        arguments = transaction.transactional_id, producer, results.keys(), partial(self._finish, results)
        self._unfinished_count += 1
        if transaction.verify_only:
            self._services.transactions.verify_partitions(*arguments)
        elif self._is_from_client:
            self._services.transactions.add_partitions(*arguments, client_version=V1)
        else:
            # A broker's connection is shared, so waiting for the previous transaction would delay other transactions.
            self._services.transactions.add_partitions(*arguments, client_version=V2, may_wait=False)

    def _finish(self, results: _Results, outcome: Mapping[TopicPartition, ErrorCode] | KafkaError | None) -> None:
        for partition, result in results.items():
            if isinstance(outcome, KafkaError):
                result.partition_error_code = outcome.code
            else:
                result.partition_error_code = ErrorCode.NONE if outcome is None else outcome[partition]
        if self._next_reply is not None:
            self._next_reply.set_result(None)
            self._next_reply = None
        self._unfinished_count -= 1
        if not self._unfinished_count:
            self.resolve(self._message)
