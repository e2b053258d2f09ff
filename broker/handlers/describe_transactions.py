"""DescribeTransactions (API key 65): the state of transactional ids (KIP-664).

While a transaction is being completed, only the partitions that have no marker yet are listed.
"""

from __future__ import annotations

import asyncio

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.hidden_parts import remove_hidden
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.transaction_states import (
    DescribeTransactionsRequest,
    DescribeTransactionsResponse,
    TopicData,
    TransactionState,
)

TRANSACTIONAL_ID_PERMISSION = permission_of(ApiKey.DESCRIBE_TRANSACTIONS, Resource.TRANSACTIONAL_ID)

# After this many transactional ids of one request, the event loop serves other requests.
IDS_AT_ONCE = 100


async def handle(
    services: Services, context: RequestContext, request: DescribeTransactionsRequest
) -> DescribeTransactionsResponse:
    """Describe each transactional id. If an id is given several times, it is described once."""
    response = DescribeTransactionsResponse()
    for count, transactional_id in enumerate(dict.fromkeys(request.transactional_ids), 1):
        response.transaction_states.append(await _describe(services, context, transactional_id))
        if not count % IDS_AT_ONCE:
            await asyncio.sleep(0)  # serve other requests
    return await services.slices.run(remove_hidden(services, context, response))


async def _describe(services: Services, context: RequestContext, transactional_id: str) -> TransactionState:
    try:
        require(services, context, TRANSACTIONAL_ID_PERMISSION, transactional_id)
        described = await services.transactions.describe(transactional_id)
    except KafkaError as error:
        return TransactionState(transactional_id=transactional_id, error_code=error.code)
    transaction = described.transaction
    by_topic: dict[str, list[int]] = {}
    for topic, index in sorted(described.partitions):
        by_topic.setdefault(topic, []).append(index)
    return TransactionState(
        transactional_id=transactional_id,
        transaction_state=transaction.state.kafka_name,
        transaction_timeout_ms=transaction.timeout_ms,
        transaction_start_time_ms=transaction.start_ms,
        producer_id=transaction.producer_id,
        producer_epoch=transaction.producer_epoch,
        topics=[TopicData(topic=topic, partitions=indexes) for topic, indexes in by_topic.items()],
    )
