"""Changes of users, ACLs and quotas. `administrators.py` finds out whether somebody can still make them afterwards."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from millstream.broker.client.acls import Row, create_acls, delete_acls
from millstream.broker.client.client import Client
from millstream.broker.client.errors import InvalidArgument, LoginRefused
from millstream.broker.client.quotas import Entity, alter_quotas, entity_name
from millstream.broker.client.users import Credential, alter_user, describe_logins, describe_users
from millstream.broker.operations.acl_mistakes import acl_mistake
from millstream.broker.operations.administrators import administrator_losses
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.broker.security import Acl, AclFilter
from millstream.broker.text.printing import count_text
from millstream.broker.text.topic_names import name_some
from millstream.protocol import ErrorCode, KafkaError

# How many changed permissions a plan lists.
SENTENCES_MAX = 50


class LikelyMistake(InvalidArgument):
    """A name is valid, but would match nobody or nothing. The front end adds how to insist on it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AccessChange(Plan):
    """`passwords` and `deleted_mechanisms` are by user. A quota of None is deleted.

    `narrows` says that an ACL goes, or one that denies comes. That can also concern later users and topics."""

    passwords: Mapping[str, Sequence[Credential]] = field(default_factory=dict)
    deleted_mechanisms: Mapping[str, Sequence[str]] = field(default_factory=dict)
    created_acls: Sequence[Acl] = ()
    deleted_acls: Sequence[AclFilter] = ()
    quotas: Mapping[Entity, Mapping[str, float | None]] = field(default_factory=dict)
    narrows: bool = False

    @property
    def consent(self) -> Consent:
        return Consent.QUESTION if self.losses or self.narrows else Consent.NONE

    def validate_quotas(self, client: Client) -> None:
        for entity, values in self.quotas.items():
            alter_quotas(client, entity, values, validate_only=True)

    def apply(self, client: Client, report: Report = SILENT) -> Result[list[Row]]:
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
        return Result(delete_acls(client, self.deleted_acls) if self.deleted_acls else [])


def plan_access(
    client: Client,
    change: AccessChange,
    *,
    checks_acls: bool = True,
    checks_users: bool = True,
    allows_lockout: bool = False,
) -> AccessChange:
    """The change with the risk of a lockout. `with_effects` adds its other losses.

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
    return replace(change, title=_title(change), losses=losses)


def with_effects(client: Client, plan: AccessChange, own_user: str | None) -> AccessChange:
    """The plan with what users lose. `own_user` is the one who makes the change."""
    # Imported late, because the commands that only list users and ACLs load this module, too.
    from millstream.broker.operations.permission_loss import PARTIAL, acl_changes
    from millstream.broker.operations.user_loss import user_losses

    losses: list[str] = []
    counts, notes, changes = [], [], None
    changed = {user: [one.mechanism for one in credentials] for user, credentials in plan.passwords.items()}
    try:
        if changed or plan.deleted_mechanisms:
            losses += user_losses(client, changed, plan.deleted_mechanisms, own_user)
        if plan.created_acls or plan.deleted_acls:
            changes = acl_changes(client, plan.created_acls, plan.deleted_acls)
    except KafkaError as error:
        if error.code is not ErrorCode.SECURITY_DISABLED:
            notes.append(f"What users lose is unknown: {error}.")
    if changes is not None:
        sentences = [*changes.lost, *changes.gained]
        losses += [f"{sentence}." for sentence in sentences[:SENTENCES_MAX]]
        if len(sentences) > SENTENCES_MAX:
            counts.append(f"And {count_text(len(sentences) - SENTENCES_MAX, 'more change')}.")
        if changes.is_partial:
            notes.append(f"{PARTIAL}.")
        elif not changes.lost:
            counts.append("No user loses a present permission.")
    return replace(plan, losses=[*losses, *plan.losses], counts=counts, notes=notes, narrows=changes is not None)


def _title(change: AccessChange) -> str:
    from millstream.broker.operations.permission_sentences import sentence_of  # imported late, as above

    exact = [wanted.only_match() for wanted in change.deleted_acls]
    steps = [
        *[f"set the password of {user}" for user, credentials in change.passwords.items() if credentials],
        *[f"delete the password of {user}" for user, mechanisms in change.deleted_mechanisms.items() if mechanisms],
        *[f'delete "{sentence_of(acl)}"' for acl in exact if acl],
        *(["delete the matching ACLs"] if None in exact else []),
        *[f'add "{sentence_of(acl)}"' for acl in change.created_acls],
        *[f"change the quotas of {entity_name(entity)}" for entity in change.quotas],
    ]
    text = ", and ".join(steps) if len(steps) <= 3 else name_some(steps)
    return text[:1].upper() + text[1:]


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
