"""Finds ACLs that match nothing, for set-up files, `millstream acls` and the console.

Brokers accept such entries from clients, as Kafka does. But one that denies would seem to protect something.
Each `*_mistake` function returns the reason, or None if that part of an entry is fine.
"""

from __future__ import annotations

import re
from ipaddress import ip_address

from millstream.broker.security import Acl, AclEffect, PatternType, Resource, host_problem
from millstream.broker.text.hosts import parse_host
from millstream.broker.text.topic_names import topic_name_problem

_ALL = "*"


def acl_mistake(acl: Acl) -> str | None:
    return (
        name_mistake(acl.resource, acl.pattern, acl.name, acl.effect)
        or principal_mistake(acl.principal, acl.effect)
        or host_mistake(acl.host)
    )


def name_mistake(resource: Resource, pattern: PatternType, name: str, effect: AclEffect) -> str | None:
    is_prefix = pattern is PatternType.PREFIXED
    if name == _ALL:
        return "as a prefix, * does not mean all names: use the pattern `literal`" if is_prefix else None
    no_wildcard = f"the * in {name} is no wildcard: give the beginning of the names, with the pattern `prefixed`"
    if resource is not Resource.TOPIC:
        # These names can have any character, and an entry that allows too little is soon noticed.
        return no_wildcard if effect is AclEffect.DENY and looks_like_pattern(name) else None
    if name.endswith(_ALL):
        return no_wildcard
    # "." and ".." are invalid as topic names, but valid as prefixes.
    if is_prefix and name in (".", ".."):
        return None
    problem = topic_name_problem(name)
    return problem and f"this ACL can match no topic: {problem}. Write one name such as orders"


def looks_like_pattern(name: str) -> bool:
    return name != _ALL and (name.startswith(_ALL) or name.endswith(_ALL))


def principal_mistake(principal: str, effect: AclEffect) -> str | None:
    """A principal without a colon is left to the broker, which refuses it."""
    kind, separator, name = principal.partition(":")
    if not separator:
        return None
    if not kind or not name or (kind.strip().lower() in ("user", "users") and kind != "User"):
        return f"{principal} is not a principal; did you mean User:{name or 'NAME'}?"
    if effect is AclEffect.DENY and kind != "User":
        return f"{principal} matches no client, because each one is a User: name each user, such as User:alice"
    # A comma alone proves nothing: the names of certificates have commas.
    if re.search(r"[,;\s]User:", name):
        return f"{principal} would be the name of one user: give each principal by itself"
    if effect is AclEffect.DENY and name != _ALL and name.endswith(_ALL):
        return f"the * in {principal} is no wildcard: name each user, or all with User:*"
    if effect is AclEffect.DENY and name[0].isspace():
        return "write a principal without a space after the colon, such as User:alice"
    return None


def host_mistake(host: str) -> str | None:
    if host == _ALL or "/" in host:
        return host_problem(host)
    try:
        address = ip_address(parse_host(host))
    except ValueError:
        return (
            f"the host '{host}' matches no client: give an address such as 10.0.0.7, or a network such as 10.0.0.0/24"
        )
    if address.is_unspecified:
        return f"the host '{host}' matches no client: * means all hosts"
    # Brackets match nothing in Kafka either. Ignoring them would let existing entries and files allow more.
    return None if host == parse_host(host) else f"the host '{host}' matches no client: write it as {address}"
