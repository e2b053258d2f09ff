"""Lists, creates, replaces and deletes ACLs for the console, with the effect on users."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from http import HTTPStatus
from typing import TypeVar

from millstream.broker.client.acls import only, row_of
from millstream.broker.client.client import Client
from millstream.broker.extensions.console.confirmation import (
    Form,
    Unchanged,
    is_from_page,
    obtain_consent,
)
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.parameters import is_checked, one_of
from millstream.broker.network.http import HttpError
from millstream.broker.operations.access import AccessChange, LikelyMistake, plan_access, with_effects
from millstream.broker.operations.permission_loss import compare_acls
from millstream.broker.operations.permission_sentences import acls_of, sentence_of
from millstream.broker.security import (
    ALTER_CLUSTER,
    DESCRIBE_CLUSTER,
    Acl,
    AclEffect,
    Operation,
    PatternType,
    Resource,
    word_of,
)
from millstream.broker.text.printing import with_full_stop

Number = TypeVar("Number", bound=IntEnum)


@dataclass(frozen=True, slots=True)
class AclView:
    """One ACL as the page shows it. Operations and resource types are spelled as in `millstream acls list`."""

    principal: str
    host: str
    permission: str
    operation: str
    resource: str
    pattern: str
    name: str
    sentence: str


@dataclass(frozen=True, slots=True)
class AclDetails:
    """One ACL, and sentences about what changes if it is deleted. `changes` is empty if nothing does."""

    acl: AclView
    changes: list[str]


async def all_acls(visitor: Visitor) -> list[AclView]:
    acls = visitor.view.whole(DESCRIBE_CLUSTER).acls if visitor.view.has_authorizer else ()
    # On a thread, because writing a sentence for each of thousands of ACLs would block the event loop.
    return await asyncio.to_thread(lambda: sorted(map(_acl_view, acls), key=lambda acl: acl.sentence))


def _acl_view(acl: Acl) -> AclView:
    return AclView(**row_of(acl), sentence=sentence_of(acl))


async def acl_details(visitor: Visitor, form: Form) -> AclDetails:
    """The ACL that `form` names, and which permissions would change if it were deleted. Raises HttpError."""
    acls, acl = visitor.view.whole(DESCRIBE_CLUSTER).acls, _acl_of(form)
    _require_existing(visitor, acl, acls)
    # A client could ask for the super users only with ALTER on the cluster, which this page does not need.
    topics = visitor.view.whole(DESCRIBE_CLUSTER).topics_by_name
    changes = await asyncio.to_thread(compare_acls, acls, acls - {acl}, visitor.view.new_authorizer, topics)
    return AclDetails(_acl_view(acl), changes.sentences)


def _require_existing(visitor: Visitor, acl: Acl, acls: frozenset[Acl]) -> None:
    if not visitor.view.has_authorizer or acl not in acls:
        raise HttpError(HTTPStatus.NOT_FOUND, "there is no such permission any more")


async def create_acl(visitor: Visitor, form: Form) -> None:
    """Create an ACL from a form.

    The fields are stripped of spaces, except where a space can belong to the name of a user, group or the like."""
    fields = {name: text.strip() for name, text in form.items()}
    fields["principal"] = form.get("principal", "").lstrip()
    if fields.get("resource") not in (word_of(Resource.TOPIC), word_of(Resource.CLUSTER)):
        fields["name"] = form.get("name", "")
    await _change(visitor, form, [_acl_of(fields)])


async def delete_acl(visitor: Visitor, form: Form) -> None:
    await _change(visitor, form, [], _acl_of(form))


async def change_permission(visitor: Visitor, form: Form) -> None:
    """Create the ACLs that the field `sentence` describes, such as "alice may read orders".

    If the form also has the fields of an existing ACL, the new ACLs replace that one."""
    try:
        acls = acls_of(form.get("sentence", ""))
    except ValueError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, str(error)) from None
    replaced = _acl_of(form) if form.get("principal") else None
    await _change(visitor, form, acls, None if replaced in acls else replaced)


async def _change(visitor: Visitor, form: Form, created: Sequence[Acl], deleted: Acl | None = None) -> None:
    before = visitor.view.whole(ALTER_CLUSTER).acls
    after = before.union(created) - {deleted}
    change = AccessChange(created_acls=created, deleted_acls=[] if deleted is None else [only(deleted)])
    plan = await plan_change(visitor, form, change)
    if is_from_page(form) and visitor.view.has_authorizer:
        if deleted is not None:
            _require_existing(visitor, deleted, before)
        if after == before:
            raise Unchanged("this permission exists already")
        obtain_consent(form, plan, "Change the permissions")
    await run_operation(visitor, plan.apply)


async def plan_change(visitor: Visitor, form: Form, change: AccessChange) -> AccessChange:
    checks_names = not is_checked(form, "as_written")
    # A visitor who may only set quotas cannot list the users.
    checks_users = checks_names and visitor.may(ALTER_CLUSTER)

    def plan(client: Client) -> AccessChange:
        try:
            planned = plan_access(client, change, checks_acls=checks_names, checks_users=checks_users)
        except LikelyMistake as error:
            escape = "If you mean it, use the command line with --as-written, or send the field as_written=true"
            raise LikelyMistake(f"{with_full_stop(str(error))} {escape}") from None
        return with_effects(client, planned, visitor.user) if is_from_page(form) else planned

    return await run_operation(visitor, plan)


def _acl_of(form: Form) -> Acl:
    """The ACL that a form names. Spaces around names are kept, because "a" and "a " name different ACLs."""
    for field in ("name", "principal"):
        required(form, field)
    return Acl(
        resource=_number(form, "resource", Resource),
        pattern=_number(form, "pattern", PatternType),
        name=form["name"],
        principal=form["principal"],
        host=form.get("host") or "*",
        operation=_number(form, "operation", Operation),
        effect=_number(form, "permission", AclEffect),
    )


def _number(form: Form, name: str, kind: type[Number]) -> Number:
    numbers = {word_of(number): number for number in kind}
    return numbers[one_of(form, name, numbers)]


def required(form: Form, name: str) -> str:
    """The field as it was typed: spaces are part of passwords, and of the names of users and groups."""
    text = form.get(name, "")
    if not text or (text.isspace() and name != "password"):
        raise HttpError(HTTPStatus.BAD_REQUEST, f"{name} is missing")
    return text
