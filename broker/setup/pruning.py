"""Finds and deletes the *extra* ACLs and quotas: those that the users of a set-up file have, and the file lacks.

Only the users in the section `users` count. Another file may be responsible for a principal that an ACL merely names.
A file without the section `acls` or `quotas` says nothing about those.
The deletions follow the file's other changes. DENY entries go last, so that nobody has more access in between.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial

from millstream.broker.client.acls import EVERYTHING, describe_entries, only
from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, ignoring
from millstream.broker.client.quotas import Entity, describe_quotas, entity_name
from millstream.broker.operations.access import AccessChange
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.security import AclEffect, AclFilter
from millstream.broker.setup.access import ACLS_PER_REQUEST, acl_change
from millstream.broker.setup.applying import COMPARE_INTERVAL_S
from millstream.broker.setup.description import Setup
from millstream.broker.setup.plan import Change
from millstream.protocol import ErrorCode


@dataclass(frozen=True, slots=True)
class Extras:
    """The deletions of extra quotas and ACLs, in the order in which they are made."""

    quotas: dict[Change, tuple[Entity, str]]
    acls: dict[Change, AclFilter]

    @property
    def changes(self) -> list[Change]:
        return [*self.quotas, *self.acls]


def find_extras(client: Client, setup: Setup) -> Extras:
    """Raises KafkaError if the client may not list ACLs or quotas."""
    claimed = setup.sections if setup.users else ()
    return Extras(
        _extra_quotas(client, setup) if "quotas" in claimed else {},
        _extra_acls(client, setup) if "acls" in claimed else {},
    )


def prune(client: Client, setup: Setup, extras: Extras, on_change: Callable[[Change], None]) -> None:
    """Delete the `extras`, and wait until the cluster shows that. Raises ClientError or KafkaError."""
    for change, (entity, key) in extras.quotas.items():
        AccessChange(quotas={entity: {key: None}}).apply(client)
        on_change(change)
    _wait_until_deleted(client, list(extras.quotas), partial(_extra_quotas, client, setup))
    changes = list(extras.acls)
    for start in range(0, len(changes), ACLS_PER_REQUEST):
        together = changes[start : start + ACLS_PER_REQUEST]
        AccessChange(deleted_acls=[extras.acls[change] for change in together]).apply(client)
        for change in together:
            on_change(change)
    _wait_until_deleted(client, changes, partial(_extra_acls, client, setup))


def _extra_quotas(client: Client, setup: Setup) -> dict[Change, tuple[Entity, str]]:
    found = {}
    for entity, values in describe_quotas(client).items():
        if dict(entity).get("user") in setup.users:
            for key in values.keys() - (setup.quotas[entity].values if entity in setup.quotas else ()):
                found[Change("delete", "quota", entity_name(entity), f"{key}={values[key]:.16g}")] = entity, key
    return {change: found[change] for change in sorted(found, key=str)}


def _extra_acls(client: Client, setup: Setup) -> dict[Change, AclFilter]:
    principals, present = {f"User:{name}" for name in setup.users}, set()
    with ignoring(ErrorCode.SECURITY_DISABLED):
        present = {each for each in describe_entries(client, EVERYTHING) if each.principal in principals}
    found = {acl_change("delete", each): each for each in present.difference(map(only, setup.acls))}
    return dict(sorted(found.items(), key=lambda each: (each[1].effect == AclEffect.DENY, str(each[0]))))


def _wait_until_deleted(client: Client, deleted: Sequence[Change], find: Callable[[], Collection[Change]]) -> None:
    deadline = monotonic_s() + client.bootstrap.timeout_s
    while deleted and (left := set(deleted).intersection(find())):
        if monotonic_s() > deadline:
            raise ClientError(f"the cluster accepted a change, but does not show it: {min(left, key=str)}")
        time.sleep(COMPARE_INTERVAL_S)
