"""What a new password or the deletion of a user takes away, and what a deleted user leaves behind."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterator, Mapping

from millstream.broker.client.acls import describe_entries
from millstream.broker.client.client import Client
from millstream.broker.client.quotas import Entity, describe_quotas
from millstream.broker.client.users import describe_users
from millstream.broker.operations.permission_sentences import sentence_of
from millstream.broker.security import AclFilter
from millstream.broker.text.printing import count_text
from millstream.broker.text.topic_names import name_some
from millstream.protocol import ErrorCode, KafkaError

# The SCRAM mechanisms of each user.
Mechanisms = Mapping[str, Collection[str]]


def user_losses(client: Client, changed: Mechanisms, deleted: Mechanisms, own_user: str | None) -> Iterator[str]:
    """Raises KafkaError if the user may not list the users."""
    present = describe_users(client)
    for user, mechanisms in changed.items():
        if not present.get(user, {}).keys().isdisjoint(mechanisms):
            yield f"{user} exists. Clients with its present SCRAM password can no longer log in."
    for user, mechanisms in deleted.items():
        if user not in present or not mechanisms:
            continue
        if changed.get(user) or present[user].keys() - set(mechanisms):
            yield f"Clients can no longer log in as {user} with {' and '.join(mechanisms)}."
            continue
        yield "You can no longer log in." if user == own_user else f"Clients can no longer log in as {user}."
        yield from _acls_left(client, user)
        yield from _quotas_left(client, user)


def _acls_left(client: Client, user: str) -> Iterator[str]:
    principal = f"User:{user}"
    try:
        entries = describe_entries(client, AclFilter(principal=principal))
    except KafkaError as error:
        if error.code is not ErrorCode.SECURITY_DISABLED:
            yield "Its ACLs cannot be listed. If it has some, they stay, and apply to a new user with this name."
        return
    if entries:
        sentences = sorted(map(sentence_of, filter(None, [entry.only_match() for entry in entries])))
        yield (
            f"A new user with this name would inherit its {count_text(len(entries), 'ACL')}: {name_some(sentences)}. "
            f"To remove them: `millstream acls delete --principal {shlex.quote(principal)}`"
        )


def _quotas_left(client: Client, user: str) -> Iterator[str]:
    try:
        quotas = describe_quotas(client, frozenset({("user", user)}))
    except KafkaError:
        yield "Its quotas cannot be listed. If it has some, they stay, and apply to a new user with this name."
        return
    for entity in sorted(quotas, key=_options):
        values = sorted(quotas[entity].items())
        command = shlex.join(["millstream", "quotas", "delete", *[key for key, _ in values], *_options(entity)])
        limits = ", ".join(f"{key}={value:.16g}" for key, value in values)
        yield f"A new user with this name would inherit its quota {limits}. To remove it: `{command}`"


def _options(entity: Entity) -> list[str]:
    options = []
    for kind, name in sorted(entity, reverse=True):
        option = "--client" if kind == "client-id" else f"--{kind}"
        options += [f"{option}-defaults"] if name is None else [option, name]
    return options
