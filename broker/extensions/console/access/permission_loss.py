"""Finds which permissions users lose or gain if some ACLs are created or deleted, and all others stay."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from ipaddress import ip_network

from millstream.broker.extensions.console.access.permission_sentences import sentence_of, verb, where, who
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.metadata import name_some
from millstream.broker.security import (
    CLUSTER_OPERATIONS,
    DESCRIBE_CLUSTER,
    GROUP_OPERATIONS,
    TOPIC_OPERATIONS,
    Acl,
    AclEffect,
    AclFilter,
    Authorizer,
    Operation,
    PatternType,
    Resource,
)
from millstream.protocol.messages.acls import MATCH

# For one ACL: how many principals and hosts are examined, and how many pairs of those and a topic.
CLIENTS_MAX, COMPARISONS_MAX = 200, 2000
NAMES_SHOWN = 5
# Appended to the prefix of an ACL, this makes a sample name that matches the prefix, and has no ACL of its own.
_ANY_END = "\uffff"
_EVERYBODY = "User:*"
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


async def acl_changes(visitor: Visitor, acls: frozenset[Acl]) -> AclChanges:
    """What changes if the cluster has `acls` instead of its present ones."""
    image = visitor.view.whole(DESCRIBE_CLUSTER)
    return await asyncio.to_thread(compare_acls, image.acls, acls, visitor.view.new_authorizer, image.topics_by_name)


def compare_acls(
    present: frozenset[Acl], wanted: frozenset[Acl], new_authorizer: Callable[[], Authorizer], topics: Collection[str]
) -> AclChanges:
    before, after = new_authorizer(), new_authorizer()
    before.update(present)
    after.update(wanted)
    lost: list[str] = []
    gained: list[str] = []
    is_partial = False
    for acl in sorted(present ^ wanted, key=sentence_of):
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
