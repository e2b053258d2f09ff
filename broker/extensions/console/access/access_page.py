"""Users, ACLs and quotas as HTML."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import asdict
from enum import IntEnum
from typing import TypeVar

from millstream.broker.extensions.console.access.access import AccessView, QuotaView
from millstream.broker.extensions.console.access.permissions import AclDetails, AclView
from millstream.broker.extensions.console.rendering.html import Html, address, element
from millstream.broker.extensions.console.rendering.layout import (
    action,
    button,
    deletion,
    filter_form,
    form,
    hidden_fields,
    item_page,
    labelled,
    list_page,
    problems,
    select,
    spaced,
    table,
    text_field,
    titled,
)
from millstream.broker.security import AclEffect, Operation, PatternType, QuotaKey, Resource, word_of

ROWS_MAX = 200

T = TypeVar("T")


def access_page(view: AccessView, text: str) -> Html:
    """Shows the users and permissions that contain `text`."""
    wanted = text.lower()
    users = [user for user in view.users if wanted in user.name.lower()]
    acls = [acl for acl in view.acls if wanted in f"{acl.sentence} {acl.principal}".lower()]
    no_entries = "There are no permissions." if not view.acls else "No permission has this text."
    return list_page(
        "Access",
        problems(view.notes),
        filter_form(text, "Filter users and permissions") if view.users or view.acls else None,
        element(
            "div",
            _section(
                "Users",
                ("User", "Logs in with", "Clients", ""),
                users,
                lambda user: (
                    spaced(user.name),
                    ", ".join(user.mechanisms),
                    element("a", "show", href=address("clients", user=user.name)),
                    deletion("Delete", "/access/users/delete", name=user.name),
                ),
                "No user has this text in the name." if view.users else "There are no SCRAM users.",
                _user_creation(),
                is_hidden="users" in view.hidden,
            ),
            _section(
                "Permissions",
                ("Permission", "Who", "From", "Effect", "Operation", "Resource"),
                acls,
                _acl_row,
                no_entries if view.has_authorizer else "This cluster has no authorizer: everybody may do everything.",
                _permission_creation() if view.has_authorizer else None,
                _acl_creation() if view.has_authorizer else None,
                is_hidden="acls" in view.hidden,
            ),
            id="results",
        ),
        _section(
            "Quotas",
            ("For", "Quota", "#Limit", "Clients", ""),
            view.quotas,
            _quota_row,
            "There are no quotas.",
            _quota_change(),
            is_hidden="quotas" in view.hidden,
        ),
    )


def _section(
    title: str,
    columns: tuple[str, ...],
    items: Sequence[T],
    row: Callable[[T], tuple[object, ...]],
    empty: str,
    *forms: Html | None,
    is_hidden: bool,
) -> Html:
    if is_hidden:
        return titled(title, element("p", "You may not see them.", class_="empty"))
    rest = None
    if len(items) > ROWS_MAX:
        rest = element("p", f"The first {ROWS_MAX} of {len(items):,}. Filter to see others.", class_="quiet")
    return titled(title, table(columns, map(row, items[:ROWS_MAX]), empty), rest, *forms)


def _user_creation() -> Html:
    return action(
        "Add a user, or change a password",
        "/access/users",
        labelled("Name", text_field("name", required=True)),
        labelled(
            "Password", element("input", type="password", name="password", required=True, autocomplete="new-password")
        ),
        button="Save",
    )


def _acl_row(acl: AclView) -> tuple[object, ...]:
    pattern = "*" if acl.pattern == "prefixed" else ""
    details = address("access", "acl", **_fields(acl))
    return (
        element("a", acl.sentence, href=details),
        acl.principal,
        acl.host,
        acl.permission,
        acl.operation,
        f"{acl.resource} {acl.name}{pattern}",
    )


def _fields(acl: AclView) -> dict[str, str]:
    return {name: value for name, value in asdict(acl).items() if name != "sentence"}


def _sentence_field(value: str = "") -> Html:
    field = text_field("sentence", value=value, required=True, size=48, placeholder="alice may read orders*")
    return labelled("Permission", field)


def _permission_creation() -> Html:
    examples = (
        "To consume, a user needs two: alice may read orders*, and alice may read group billing. To produce: alice may "
        "write to orders. Others are: bob may not delete every topic. everybody may see the cluster."
    )
    return action(
        "Add a permission",
        "/access/permissions",
        element("p", examples, class_="quiet"),
        _sentence_field(),
        button="Add",
    )


def acl_page(view: AclDetails) -> Html:
    """The page of one ACL: what changes if it is deleted, and the forms that change and delete it."""
    acl = view.acl
    fields = _fields(acl)
    change = form(
        "/access/permissions",
        *hidden_fields(fields),
        _sentence_field(acl.sentence),
        button="Change",
        present=asdict(acl),
    )
    return item_page(
        acl.sentence,
        "Access",
        element("h2", "Without this permission"),
        element("ul", *[element("li", f"{sentence}.") for sentence in view.changes])
        if view.changes
        else element("p", "Nothing changes: the other permissions have the same effect."),
        deletion("Delete the permission", "/access/acls/delete", **fields),
        titled("Change it", change, data_for="changes"),
    )


def _acl_creation() -> Html:
    def choice(name: str, kind: Iterable[IntEnum], chosen: IntEnum) -> Html:
        return select(name, [(word_of(each), word_of(each)) for each in kind], word_of(chosen))

    return action(
        "Add an entry with the fields of Kafka",
        "/access/acls",
        labelled("Who", text_field("principal", required=True, placeholder="User:alice")),
        labelled("From host", text_field("host", placeholder="*")),
        labelled("Permission", choice("permission", AclEffect, AclEffect.ALLOW)),
        labelled("Operation", choice("operation", Operation, Operation.READ)),
        labelled("Resource", choice("resource", Resource, Resource.TOPIC)),
        labelled("Name", text_field("name", required=True)),
        labelled("Applies to", choice("pattern", PatternType, PatternType.LITERAL)),
        button="Add",
    )


def _quota_row(quota: QuotaView) -> tuple[object, ...]:
    entity = ", ".join(
        [f"{kind} {'(default)' if name is None else spaced(name)}" for kind, name in quota.entity.items()]
    )
    fields = {kind: "*" if name is None else name for kind, name in quota.entity.items()}
    # In the form, a user with the name * would mean the default.
    can_remove = "*" not in quota.entity.values()
    removal = button("Remove", "/access/quotas", quota=quota.quota, **fields) if can_remove else None
    clients = element("a", "show", href=address("clients", **quota.entity))
    return entity, quota.quota, f"{quota.value:,}".removesuffix(".0"), clients, removal


def _quota_change() -> Html:
    return action(
        "Set a quota",
        "/access/quotas",
        element(
            "p", "Name a user, a client id or both, or an IP address. * is the default for all others.", class_="quiet"
        ),
        labelled("User", text_field("user")),
        labelled("Client id", text_field("client-id")),
        labelled("IP address", text_field("ip")),
        labelled("Quota", select("quota", [(key.value, key.value) for key in QuotaKey], "")),
        labelled("Limit", text_field("value", inputmode="decimal", required=True)),
        button="Set",
    )
