"""ListTransactions (API key 66): the transactional ids that this broker coordinates (KIP-664).

v1 selects transactions by their duration (KIP-994), v2 ids by a regular expression (KIP-1152).
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.hidden_parts import remove_hidden
from millstream.broker.network.request import RequestContext
from millstream.broker.transactions import TransactionState as State
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.transaction_states import (
    ListedTransaction,
    ListTransactionsRequest,
    ListTransactionsResponse,
)

# Transaction states that only Kafka has. A filter may name them, but they match nothing, as in Kafka.
KAFKAS_OTHER_STATES = frozenset({"Dead", "PrepareEpochFence"})


def handle(
    services: Services, context: RequestContext, request: ListTransactionsRequest
) -> Steps[ListTransactionsResponse]:
    """List the ids that match the filters.

    Unknown states match nothing, and are returned to the client, as in Kafka."""
    known = {state.kafka_name for state in State} | KAFKAS_OTHER_STATES
    response = ListTransactionsResponse(
        unknown_state_filters=[name for name in request.state_filters if name not in known]
    )
    try:
        for found in services.transactions.list(
            states=frozenset(request.state_filters),
            producer_ids=frozenset(request.producer_id_filters),
            longer_than_ms=request.duration_filter,
            pattern=request.transactional_id_pattern or "",
        ):
            if found is not None:
                transactional_id, transaction = found
                response.transaction_states.append(
                    ListedTransaction(
                        transactional_id=transactional_id,
                        producer_id=transaction.producer_id,
                        transaction_state=transaction.state.kafka_name,
                    )
                )
            yield
    except KafkaError as error:
        return ListTransactionsResponse(error_code=error.code)
    return (yield from remove_hidden(services, context, response))
