"""Finds which permissions users lose or gain if one ACL is deleted and all other ACLs stay."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from ipaddress import ip_network
from itertools import islice

from millstream.broker.extensions.console.access.permission_sentences import verb, where, who
from millstream.broker.security import (
    CLUSTER_OPERATIONS,
    GROUP_OPERATIONS,
    TOPIC_OPERATIONS,
    Acl,
    AclFilter,
    Authorizer,
    Operation,
    PatternType,
    Resource,
)
from millstream.protocol.messages.acls import MATCH

TOPICS_EXAMINED_MAX = 1000
NAMES_SHOWN = 5
# Appended to the prefix of an ACL, this makes a sample name that matches the prefix, and has no ACL of its own.
_ANY_END = "\uffff"
_EVERYBODY = "User:*"
_OPERATIONS = {
    Resource.TOPIC: TOPIC_OPERATIONS,
    Resource.GROUP: GROUP_OPERATIONS,
    Resource.CLUSTER: CLUSTER_OPERATIONS,
}


def changes_without(acl: Acl, before: Authorizer, after: Authorizer, topics: Iterable[str]) -> list[str]:
    """Sentences that say which permissions users lose or gain if `acl` is deleted.

    `before` has all entries, and `after` lacks `acl`. `topics` are those that exist."""
    names: Collection[str] = ()
    if acl.resource is Resource.TOPIC:
        concerned = (name for name in topics if AclFilter(pattern=MATCH, name=name).matches(acl))
        names = list(islice(concerned, TOPICS_EXAMINED_MAX))
    samples = names or [_sample(acl)]
    host = _address(acl.host)
    sentences = []
    for principal in dict.fromkeys((acl.principal, _EVERYBODY)):
        # The resource names, grouped by (operations that are lost, operations that become allowed).
        changed: dict[tuple[tuple[Operation, ...], tuple[Operation, ...]], list[str]] = {}
        for name in samples:
            lost, gained = [], []
            for operation in _operations(acl.resource):
                was_allowed = before.decide(principal, host, operation, acl.resource, name)[0]
                is_allowed = after.decide(principal, host, operation, acl.resource, name)[0]
                if was_allowed and not is_allowed:
                    lost.append(operation)
                elif is_allowed and not was_allowed:
                    gained.append(operation)
            if lost or gained:
                changed.setdefault((tuple(lost), tuple(gained)), []).append(name)
        for (lost_here, gained_here), found in changed.items():
            resources = _list(found) if names else where(acl)
            if lost_here:
                sentences.append(f"{who(principal)} can no longer {_verbs(lost_here)} {resources}")
            if gained_here:
                sentences.append(f"{who(principal)} can then {_verbs(gained_here)} {resources}")
    return sentences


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


def _list(names: Sequence[str]) -> str:
    shown = ", ".join(names[:NAMES_SHOWN])
    more = len(names) - NAMES_SHOWN
    return f"{shown} and {more:,} more" if more > 0 else shown
