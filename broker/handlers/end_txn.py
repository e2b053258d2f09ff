"""EndTxn (API key 26): commits or aborts a transaction (KIP-98).

The response means that the decision is committed. Consumers see it when the markers are written, a moment later.
v2 may return PRODUCER_FENCED (KIP-588), v3 is flexible, v4 may return TRANSACTION_ABORTABLE (KIP-890). v5 returns a
producer epoch for the next transaction (KIP-890, part 2). Clients use it if the feature transaction.version is 2.

Unlike Kafka:
- v5 refuses a producer that was replaced by one that uses transactions V1 (before KIP-890). Kafka mistakes the old
  producer's request for a retry, and returns the epoch of the new producer.
- v5 returns PRODUCER_FENCED if a commit comes after the timeout of its transaction. Kafka up to 4.4 returns
  INVALID_TXN_STATE, which ends a Kafka Streams application.
"""

from __future__ import annotations

from millstream.broker.coordination import TransactionalProducer
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.network.request import CoordinatorResponse, Deferred, RequestContext
from millstream.broker.security import WRITE_TRANSACTIONAL_ID
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.transactions import EndTxnRequest, EndTxnResponse

NEXT_EPOCH_MIN_VERSION = 5


def handle(services: Services, context: RequestContext, request: EndTxnRequest) -> Deferred[EndTxnResponse]:
    require(services, context, WRITE_TRANSACTIONAL_ID, request.transactional_id)
    producer = TransactionalProducer(request.producer_id, request.producer_epoch)
    transactions, response = services.transactions, CoordinatorResponse(_response_of)
    end = transactions.end_and_bump if context.api_version >= NEXT_EPOCH_MIN_VERSION else transactions.end
    end(request.transactional_id, producer, request.committed, response.reply)
    return response


def _response_of(outcome: TransactionalProducer | KafkaError | None) -> EndTxnResponse:
    if isinstance(outcome, TransactionalProducer):
        return EndTxnResponse(producer_id=outcome.producer_id, producer_epoch=outcome.producer_epoch)
    return EndTxnResponse() if outcome is None else EndTxnResponse(error_code=outcome.code)
