"""Finds which permissions users lose or gain if some ACLs are created or deleted, and all others stay."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from ipaddress import ip_network

from millstream.broker.client.acls import EVERYTHING, describe_entries
from millstream.broker.client.client import Client
from millstream.broker.client.users import describe_logins
from millstream.broker.operations.permission_sentences import sentence_of, verb, where, who
from millstream.broker.platform.clock import SystemClock
from millstream.broker.security import (
    CLUSTER_OPERATIONS,
    GROUP_OPERATIONS,
    TOPIC_OPERATIONS,
    Acl,
    AclEffect,
    AclFilter,
    AuditLog,
    Authorizer,
    Operation,
    PatternType,
    Resource,
)
from millstream.broker.text.topic_names import name_some
from millstream.protocol.messages.acls import MATCH

# For one ACL: how many principals and hosts are examined, and how many pairs of those and a topic.
CLIENTS_MAX, COMPARISONS_MAX = 200, 2000
# How many changed ACLs are examined.
ACLS_MAX = 100
NAMES_SHOWN = 5
# Appended to the prefix of an ACL, this makes a sample name that matches the prefix, and has no ACL of its own.
_ANY_END = "\uffff"
_EVERYBODY = "User:*"
PARTIAL = "There may be more changes: not all topics and users were examined"
_OPERATIONS = {
    Resource.TOPIC: TOPIC_OPERATIONS,
    Resource.GROUP: GROUP_OPERATIONS,
    Resource.CLUSTER: CLUSTER_OPERATIONS,
}


@dataclass(frozen=True, slots=True)
class AclChanges:
    """Sentences about the permissions that users lose and gain. With `is_partial`, a limit has hidden some."""

    lost: list[str]
    gained: list[str]
    is_partial: bool

    @property
    def sentences(self) -> list[str]:
        return [*self.lost, *self.gained, *([PARTIAL] if self.is_partial else [])]


def acl_changes(client: Client, created: Collection[Acl], deleted: Collection[AclFilter]) -> AclChanges | None:
    """What changes for users. None if the change only allows more, or leaves the ACLs as they are.

    Apache Kafka shows neither its super users nor whether it allows what no ACL names, so both are taken as absent.
    Raises KafkaError if the user may not list the ACLs, or the cluster has none."""
    logins = client.retry(lambda: describe_logins(client.any()))
    super_users, allows_without_acl = (logins.super_users, logins.allows_without_acl) if logins else ([], False)
    if not deleted and not allows_without_acl and all(acl.effect is AclEffect.ALLOW for acl in created):
        return None
    present = frozenset(filter(None, [entry.only_match() for entry in describe_entries(client, EVERYTHING)]))
    removed = {acl for acl in present.union(created) if any(wanted.matches(acl) for wanted in deleted)}
    wanted = present.union(created) - removed
    if wanted == present:
        return None
    topics = [topic.name for topic in client.topics(None) if topic.name]
    log = AuditLog(SystemClock())
    new_authorizer = partial(Authorizer, log, super_users=super_users, allow_if_no_acl=allows_without_acl)
    changes = compare_acls(present, wanted, new_authorizer, topics)
    only_allows = not removed and all(acl.effect is AclEffect.ALLOW for acl in wanted - present)
    return None if only_allows and not changes.lost else changes


def compare_acls(
    present: frozenset[Acl], wanted: frozenset[Acl], new_authorizer: Callable[[], Authorizer], topics: Collection[str]
) -> AclChanges:
    before, after = new_authorizer(), new_authorizer()
    before.update(present)
    after.update(wanted)
    lost: list[str] = []
    gained: list[str] = []
    changed = sorted(present ^ wanted, key=sentence_of)
    is_partial = len(changed) > ACLS_MAX
    for acl in changed[:ACLS_MAX]:
        candidates = topics if acl.resource is Resource.TOPIC else ()
        names = sorted(name for name in candidates if AclFilter(pattern=MATCH, name=name).matches(acl))
        clients = _clients(acl, present)
        examined = names[: COMPARISONS_MAX // min(len(clients), CLIENTS_MAX)]
        is_partial |= len(clients) > CLIENTS_MAX or examined != names
        for client in clients[:CLIENTS_MAX]:
            lost += _sentences("can no longer", acl, client, examined, before, after)
            gained += _sentences("can then", acl, client, examined, after, before)
    return AclChanges(list(dict.fromkeys(lost)), list(dict.fromkeys(gained)), is_partial)


def _clients(acl: Acl, others: Iterable[Acl]) -> list[tuple[str, str]]:
    """The principals and hosts to examine. An entry that denies also overrules the narrower ones that allow."""
    overruled = {
        (each.principal, each.host if acl.host == "*" else acl.host)
        for each in (others if acl.effect is AclEffect.DENY else ())
        if each.resource is acl.resource and acl.principal in (each.principal, _EVERYBODY)
    }
    return list(dict.fromkeys([(acl.principal, acl.host), (_EVERYBODY, acl.host), *sorted(overruled)]))


def _sentences(
    can: str, acl: Acl, client: tuple[str, str], topics: Sequence[str], allowing: Authorizer, denying: Authorizer
) -> Iterator[str]:
    """What only `allowing` allows the client, in these `topics` or else in the resources of `acl`."""
    principal, host = client
    address = _address(host)
    names_by_operations: dict[tuple[Operation, ...], list[str]] = {}
    for name in topics or [_sample(acl)]:
        if operations := tuple(
            each
            for each in _operations(acl.resource)
            if allowing.decide(principal, address, each, acl.resource, name)[0]
            and not denying.decide(principal, address, each, acl.resource, name)[0]
        ):
            names_by_operations.setdefault(operations, []).append(name)
    for operations, names in names_by_operations.items():
        resources = name_some(names, NAMES_SHOWN) if topics else where(acl)
        yield f"{who(principal)} {can} {_verbs(operations)} {resources}{'' if host == '*' else f' from {host}'}"


def _address(host: str) -> str:
    """An address that matches the host of an ACL. The first address of a network stands for all of them."""
    if host == "*":
        return ""
    try:
        return str(ip_network(host, strict=False)[0]) if "/" in host else host
    except ValueError:
        return host


def _sample(acl: Acl) -> str:
    if acl.pattern is PatternType.PREFIXED:
        return acl.name + _ANY_END
    return _ANY_END if acl.name == "*" else acl.name


def _operations(resource: Resource) -> list[Operation]:
    bits = _OPERATIONS.get(resource, -1)
    return [each for each in Operation if each is not Operation.ALL and bits >> each & 1]


def _verbs(operations: Sequence[Operation]) -> str:
    verbs = [verb(each) for each in operations]
    return " and ".join([", ".join(verbs[:-1]), verbs[-1]]) if len(verbs) > 1 else verbs[0]
