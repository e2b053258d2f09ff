"""AlterClientQuotas (API key 49): sets and removes quotas of users, client ids and IP addresses (KIP-546).

v1 is flexible. `network.client_quotas` enforces the quotas.

Not implemented:
- host names in place of IP addresses: INVALID_REQUEST.
"""

from __future__ import annotations

from collections.abc import Sequence

from millstream.broker.controller import QuotaChange
from millstream.broker.event_loop.slices import collect
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handlers.describe_client_quotas import in_kafkas_order
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Operation, Permission, Resource
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntryData,
    AlterClientQuotasResponse,
    AlterClientQuotasResponseEntryData,
)

ALTER_CONFIGS = Permission(Resource.CLUSTER, Operation.ALTER_CONFIGS)


async def handle(
    services: Services, context: RequestContext, request: AlterClientQuotasRequest
) -> AlterClientQuotasResponse:
    errors: Sequence[KafkaError | None]
    try:
        require(services, context, ALTER_CONFIGS)
        errors = await _alter(services, request)
    except KafkaError as error:
        errors = [error.with_traceback(None)] * len(request.entries)
    entries = await services.slices.run(collect(map(_answer, request.entries, errors)))
    return AlterClientQuotasResponse(entries=entries)


async def _alter(services: Services, request: AlterClientQuotasRequest) -> list[KafkaError | None]:
    """Pass the changes to the controller, and return the result of each.

    This is a separate function so that the list `changes` is freed on return, earlier than the request object. With a
    huge request, freeing both at once would block the event loop too long."""
    changes = await services.slices.run(collect(map(_read, request.entries)))
    return await services.controller.alter_client_quotas(changes, validate_only=request.validate_only)


def _read(entry: AlterClientQuotasRequestEntryData) -> QuotaChange:
    return QuotaChange(
        entity=tuple((part.entity_type, part.entity_name) for part in entry.entity),
        values=tuple((op.key, None if op.remove else op.value) for op in entry.ops),
    )


def _answer(entry: AlterClientQuotasRequestEntryData, error: KafkaError | None) -> AlterClientQuotasResponseEntryData:
    answer = AlterClientQuotasResponseEntryData(error_message=None, entity=in_kafkas_order(entry.entity))
    if error is not None:
        answer.error_code, answer.error_message = error.code, error.message
    return answer
