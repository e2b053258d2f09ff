"""Users and quotas: what the page about access shows, and its changes. permissions.py has the ACLs."""

from __future__ import annotations

import re
from collections.abc import Awaitable
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import TypeVar

from millstream.broker.client.quotas import ENTITY_TYPES
from millstream.broker.client.users import ITERATIONS_DEFAULT, Credential, describe_users
from millstream.broker.extensions.console.access.permissions import AclView, all_acls, plan_change, required
from millstream.broker.extensions.console.confirmation import (
    Form,
    Unchanged,
    is_from_page,
    obtain_consent,
    require_name,
)
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.rendering.layout import spaced
from millstream.broker.network.http import HttpError
from millstream.broker.operations.access import AccessChange
from millstream.broker.security import ALTER_CLUSTER, SCRAM_MECHANISMS
from millstream.broker.text.amounts import plain_byte_rate
from millstream.protocol.messages.quotas import DescribeClientQuotasRequest
from millstream.protocol.messages.scram import DescribeUserScramCredentialsRequest

# A number as the table of quotas prints it.
_GROUPED = re.compile(r"[1-9][0-9]{0,2}(,[0-9]{3})+(\.[0-9]+)?")

T = TypeVar("T")


@dataclass(frozen=True, slots=True)
class UserView:
    name: str
    mechanisms: list[str]


@dataclass(frozen=True, slots=True)
class QuotaView:
    """One quota and its value. `entity` has the names that it applies to, by type. None stands for the default."""

    entity: dict[str, str | None]
    quota: str
    value: float


@dataclass(slots=True)
class AccessView:
    """The users, ACLs and quotas on the access page.

    `hidden` names the lists that the visitor may not see, and `notes` say why. `has_authorizer`: whether the cluster
    checks ACLs."""

    has_authorizer: bool
    users: list[UserView] = field(default_factory=list)
    acls: list[AclView] = field(default_factory=list)
    quotas: list[QuotaView] = field(default_factory=list)
    notes: list[str] = field(default_factory=list)
    hidden: list[str] = field(default_factory=list)


async def access_view(visitor: Visitor) -> AccessView:
    view = AccessView(visitor.view.has_authorizer)

    async def unless_hidden(name: str, loading: Awaitable[list[T]]) -> list[T]:
        try:
            return await loading
        except HttpError as error:
            view.hidden.append(name)
            if f"{error}." not in view.notes:
                view.notes.append(f"{error}.")
            return []

    view.users = await unless_hidden("users", all_users(visitor))
    view.acls = await unless_hidden("acls", all_acls(visitor))
    view.quotas = await unless_hidden("quotas", _quotas(visitor))
    return view


async def all_users(visitor: Visitor) -> list[UserView]:
    response = await visitor.call(DescribeUserScramCredentialsRequest(users=None))
    names = {number: name for name, number in SCRAM_MECHANISMS.items()}
    return [
        UserView(user.user, [names.get(info.mechanism, str(info.mechanism)) for info in user.credential_infos])
        for user in sorted(response.results, key=lambda user: user.user)
    ]


async def _quotas(visitor: Visitor) -> list[QuotaView]:
    response = await visitor.call(DescribeClientQuotasRequest())
    return [
        QuotaView({part.entity_type: part.entity_name for part in entry.entity}, value.key, value.value)
        for entry in response.entries or []
        for value in entry.values
    ]


async def change_user(visitor: Visitor, form: Form) -> None:
    """Set the password of a user, who may be new."""
    name, password = required(form, "name"), required(form, "password")
    credentials = [Credential(mechanism, ITERATIONS_DEFAULT, password) for mechanism in SCRAM_MECHANISMS]
    plan = await plan_change(visitor, form, AccessChange(passwords={name: credentials}))
    obtain_consent(form, plan, "Replace", title=f"Replace the password of {name}")
    await run_operation(visitor, plan.apply)


async def delete_user(visitor: Visitor, form: Form) -> None:
    name = required(form, "name")
    if not (mechanisms := (await run_operation(visitor, describe_users)).get(name)):
        raise HttpError(HTTPStatus.NOT_FOUND, f"there is no user {name}")
    visitor.require(ALTER_CLUSTER)
    plan = await plan_change(visitor, form, AccessChange(deleted_mechanisms={name: list(mechanisms)}))
    obtain_consent(form, plan, "Delete", title=f"Delete the user {spaced(name)}", name=name)
    # A program may leave out the field `confirm`.
    if "confirm" in form:
        require_name(form, name)
    await run_operation(visitor, plan.apply)


async def change_quota(visitor: Visitor, form: Form) -> None:
    """Set or remove a quota. The fields `user`, `client-id` and `ip` name the entity, `*` the default of a type.

    Without the field `value`, the quota is removed."""
    key, text = required(form, "quota").strip(), form.get("value", "0").strip()
    try:
        value = float(text.replace(",", "") if _GROUPED.fullmatch(text) else plain_byte_rate(key, text))
    except ValueError:
        reason = 'value must be a number. To remove the quota, choose "Remove", or leave out the field value'
        raise HttpError(HTTPStatus.BAD_REQUEST, reason) from None
    names = {**form, "ip": form.get("ip", "").strip()}
    wanted = {
        kind: None if names[kind].strip() == "*" else names[kind]
        for kind in ENTITY_TYPES
        if names.get(kind, "").strip()
    }
    change = AccessChange(quotas={frozenset(wanted.items()): {key: value if "value" in form else None}})
    plan = await plan_change(visitor, form, change)
    if is_from_page(form):
        present = [
            each.value for each in (await access_view(visitor)).quotas if (each.entity, each.quota) == (wanted, key)
        ]
        if present == ([value] if "value" in form else []):
            raise Unchanged(f"{key} has this limit already")
    await run_operation(visitor, plan.apply)
