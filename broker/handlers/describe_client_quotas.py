"""DescribeClientQuotas (API key 48): finds quotas by user, client id and IP address (KIP-546). v1 is flexible."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from millstream.broker.controller import ENTITY_TYPES, QuotaFilter, entity_parts
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.network.request import RequestContext
from millstream.broker.security import DEFAULT, Operation, Permission, QuotaEntity, Resource
from millstream.broker.text.hosts import canonical_host, parse_host
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.quotas import (
    ComponentData,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    DescribeClientQuotasResponseEntryData,
    EntityData,
    ValueData,
)

DESCRIBE_CONFIGS = Permission(Resource.CLUSTER, Operation.DESCRIBE_CONFIGS)

# The order of an entity's quotas in a response: `_KEYS_OF_FEW` if it has up to three, `_KEYS_OF_ALL` if it has all
# four. This is Kafka's order, which follows from the hashes of the names. Clients compare answers with those of Kafka.
_KEYS_OF_FEW = ("consumer_byte_rate", "controller_mutation_rate", "request_percentage", "producer_byte_rate")
_KEYS_OF_ALL = ("producer_byte_rate", "consumer_byte_rate", "controller_mutation_rate", "request_percentage")

# Kafka's `match_type` of a filter component: the given name, the default entity, or any name.
MATCH_EXACT, MATCH_DEFAULT, MATCH_SPECIFIED = 0, 1, 2


def handle(
    services: Services, context: RequestContext, request: DescribeClientQuotasRequest
) -> Steps[DescribeClientQuotasResponse]:
    require(services, context, DESCRIBE_CONFIGS)
    wanted = _read_filter(request)
    entries = []
    for entity, quotas in services.metadata.image.client_quotas.items():
        if wanted.matches(entity):
            entries.append(_entry(entity, quotas))
        yield
    return DescribeClientQuotasResponse(error_message=None, entries=entries)


def _entry(entity: QuotaEntity, quotas: Mapping[str, float]) -> DescribeClientQuotasResponseEntryData:
    order = _KEYS_OF_ALL if len(quotas) == len(_KEYS_OF_ALL) else _KEYS_OF_FEW
    keys = sorted(quotas, key=lambda key: order.index(key) if key in order else len(order))
    return DescribeClientQuotasResponseEntryData(
        entity=in_kafkas_order(
            EntityData(entity_type=entity_type, entity_name=None if name == DEFAULT else name)
            for entity_type, name in entity_parts(entity)
        ),
        values=[ValueData(key=key, value=quotas[key]) for key in keys],
    )


def in_kafkas_order(parts: Iterable[EntityData]) -> list[EntityData]:
    """The parts of an entity: first the client id, then the user."""
    return sorted(parts, key=lambda part: part.entity_type)


def _read_filter(request: DescribeClientQuotasRequest) -> QuotaFilter:
    """The filter of a request. Raises KafkaError INVALID_REQUEST or UNSUPPORTED_VERSION."""
    names: dict[str, str | None] = {}
    for component in request.components:
        entity_type = component.entity_type
        if entity_type in names:
            raise _invalid(f"the filter has more than one {entity_type}")
        if not entity_type:
            raise _invalid("the filter has an empty type of entity")
        if entity_type not in ENTITY_TYPES:
            problem = f"'{entity_type}' is not a type of entity: use {', '.join(ENTITY_TYPES)}"
            raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, problem)
        names[entity_type] = _wanted_name(component)
    if "ip" in names and len(names) > 1:
        raise _invalid("a filter for IP addresses cannot also have a user or a client id")
    return QuotaFilter(names, strict=request.strict)


def _wanted_name(component: ComponentData) -> str | None:
    """The entity name that a component of a filter matches. None if it matches every name."""
    if component.match_type not in (MATCH_EXACT, MATCH_DEFAULT, MATCH_SPECIFIED):
        raise _invalid(f"{component.match_type} is not a way to match an entity")
    if (component.match_type == MATCH_EXACT) != (component.match is not None):
        raise _invalid("only an exact match has a name, and it needs one")
    if component.match is None:
        return DEFAULT if component.match_type == MATCH_DEFAULT else None
    return canonical_host(parse_host(component.match)) if component.entity_type == "ip" else component.match


def _invalid(problem: str) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_REQUEST, problem)
