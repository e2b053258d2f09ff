"""Requests for quotas of users, clients and IP addresses."""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check
from millstream.broker.text.hosts import canonical_host, parse_host
from millstream.protocol.messages.quotas import (
    AlterClientQuotasRequest,
    AlterClientQuotasRequestEntryData,
    AlterClientQuotasResponse,
    ComponentData,
    DescribeClientQuotasRequest,
    DescribeClientQuotasResponse,
    EntityData,
    OpData,
)

ENTITY_TYPES = ("user", "client-id", "ip")
MATCH_EXACT, MATCH_DEFAULT = 0, 1

# Whom a quota is for: one or two of `ENTITY_TYPES`, each with a name, or with None for the default.
Entity = frozenset[tuple[str, str | None]]


def comparable(entity: Entity) -> Entity:
    """Normalise an entity's IP address, so that different spellings of one address compare equal."""
    return frozenset(
        (kind, canonical_host(parse_host(name)) if name and kind == "ip" else name) for kind, name in entity
    )


def entity_name(entity: Entity) -> str:
    return " ".join(f"{kind}={name or '<default>'}" for kind, name in sorted(entity, reverse=True))


def describe_quotas(client: Client, entity: Entity = frozenset()) -> dict[Entity, dict[str, float]]:
    """The quotas of all entities that contain `entity`."""
    components = [
        ComponentData(entity_type=kind, match_type=MATCH_DEFAULT if name is None else MATCH_EXACT, match=name)
        for kind, name in sorted(entity, reverse=True)
    ]
    response = client.send_to_any(DescribeClientQuotasRequest(components=components), DescribeClientQuotasResponse)
    check(response.error_code, response.error_message, about="cannot list the quotas")
    return {
        frozenset((part.entity_type, part.entity_name) for part in entry.entity): {
            quota.key: quota.value for quota in entry.values
        }
        for entry in response.entries or ()
    }


def alter_quotas(
    client: Client, entity: Entity, values: Mapping[str, float | None], *, validate_only: bool = False
) -> None:
    """Set quotas of an entity. A value of None deletes a quota."""
    entry = AlterClientQuotasRequestEntryData(
        entity=[EntityData(entity_type=kind, entity_name=name) for kind, name in sorted(entity, reverse=True)],
        ops=[OpData(key=key, value=value or 0.0, remove=value is None) for key, value in values.items()],
    )
    request = AlterClientQuotasRequest(entries=[entry], validate_only=validate_only)
    for result in client.send_to_any(request, AlterClientQuotasResponse).entries:
        check(result.error_code, result.error_message, about="cannot change the quotas")
