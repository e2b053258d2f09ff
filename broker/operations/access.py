"""Changes of users, ACLs and quotas. `administrators.py` finds out whether somebody can still make them afterwards."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from millstream.broker.client.acls import Row, create_acls, delete_acls
from millstream.broker.client.client import Client
from millstream.broker.client.errors import InvalidArgument, LoginRefused
from millstream.broker.client.quotas import Entity, alter_quotas
from millstream.broker.client.users import Credential, alter_user, describe_logins, describe_users
from millstream.broker.operations.acl_mistakes import acl_mistake
from millstream.broker.operations.administrators import administrator_losses
from millstream.broker.operations.plan import Plan
from millstream.broker.security import Acl, AclFilter
from millstream.protocol import KafkaError


class LikelyMistake(InvalidArgument):
    """A name is valid, but would match nobody or nothing. The front end adds how to insist on it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessChange(Plan):
    """`passwords` and `deleted_mechanisms` are by user. A quota of None is deleted."""

    passwords: Mapping[str, Sequence[Credential]] = field(default_factory=dict)
    deleted_mechanisms: Mapping[str, Sequence[str]] = field(default_factory=dict)
    created_acls: Sequence[Acl] = ()
    deleted_acls: Sequence[AclFilter] = ()
    quotas: Mapping[Entity, Mapping[str, float | None]] = field(default_factory=dict)

    def validate_quotas(self, client: Client) -> None:
        for entity, values in self.quotas.items():
            alter_quotas(client, entity, values, validate_only=True)

    def apply(self, client: Client) -> list[Row]:
        """Returns the deleted ACLs. They go last, because they may be this client's own."""
        for entity, values in self.quotas.items():
            alter_quotas(client, entity, values)
        for user in {**self.passwords, **self.deleted_mechanisms}:
            deleted = self.deleted_mechanisms.get(user, ())
            try:
                alter_user(client, user, set=self.passwords.get(user, ()), delete=deleted)
            except LoginRefused:  # the broker closes the connections of a deleted user before it can respond
                if not (deleted and user == client.user):
                    raise
        if self.created_acls:
            create_acls(client, self.created_acls)
        return delete_acls(client, self.deleted_acls) if self.deleted_acls else []


def plan_access(
    client: Client,
    change: AccessChange,
    *,
    checks_acls: bool = True,
    checks_users: bool = True,
    allows_lockout: bool = False,
) -> AccessChange:
    """The change with its losses.

    Raises LikelyMistake, or LastAdministrator if nobody could change users and ACLs afterwards."""
    for acl in change.created_acls if checks_acls else ():
        if mistake := acl_mistake(acl):
            raise LikelyMistake(mistake)
    if checks_users and (mistake := _user_mistake(client, change)):
        raise LikelyMistake(mistake)
    losses = administrator_losses(
        client,
        added={(user, each.mechanism) for user, credentials in change.passwords.items() for each in credentials},
        removed={(user, each) for user, mechanisms in change.deleted_mechanisms.items() for each in mechanisms},
        created_acls=change.created_acls,
        deleted_acls=change.deleted_acls,
        allows_lockout=allows_lockout,
    )
    return replace(change, title="Change users and permissions", losses=losses)


def _user_mistake(client: Client, change: AccessChange) -> str | None:
    for name in change.passwords:
        if name != name.strip() and name not in describe_users(client):
            return f"the name {name!r} begins or ends with a space"
    set_for = [dict(entity) for entity, values in change.quotas.items() if set(values.values()) != {None}]
    limited = [user for each in set_for if (user := each.get("user"))]
    for name in limited:
        if name.startswith("User:"):
            return f"unlike in ACLs, names have no prefix here: use {name.removeprefix('User:')}"
    principals = {acl.principal for acl in change.created_acls if acl.principal.startswith("User:")}
    return _other_spelling(client, sorted({*limited, *(each.removeprefix("User:") for each in principals)} - {"*"}))


def _other_spelling(client: Client, names: Sequence[str]) -> str | None:
    """The mistake in Alice if only alice can log in. With certificates or tokens, any name may exist."""
    try:
        if not names or (logins := client.retry(lambda: describe_logins(client.any()))) is None or logins.has_any_name:
            return None
        users = {*describe_users(client), *logins.users, *logins.token_owners}
    except KafkaError:  # a user who may only set quotas cannot list the users
        return None
    spellings = {user.strip().lower(): user for user in sorted(users)}
    for name in names:
        if name not in users and (meant := spellings.get(name.strip().lower())):
            return f"there is no user {name!r}, and capitals and spaces count. Did you mean {meant}?"
    return None
