"""Selects the ACLs that a mirror copies, adapts their topic names to the target, and reports those it lacks."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Set
from contextlib import suppress

import msgspec

from millstream.broker.client.acls import EVERYTHING, describe_entries, row_of
from millstream.broker.client.client import Client
from millstream.broker.client.errors import ignoring
from millstream.broker.extensions.mirrors.sync.remarks import Skip, name_first
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.broker.security import Acl, AclFilter, PatternType, Resource, host_problem
from millstream.broker.text.patterns import name_matcher
from millstream.protocol import ApiKey, ErrorCode, KafkaError

EVERY_NAME = "*"
EVERY_USER = "User:*"
# The parts of a rule of `acls.include`, in this order.
PARTS = ("resource", "name", "operation", "permission", "principal", "host")


def name_missing_acls(settings: MirrorSettings, skip: Skip, source: Client, target: Client) -> None:
    """Name the entries of the source that the cluster of the copies lacks. Raises ClientError."""
    try:
        wanted = wanted_acls(settings, _entries(source), skip)
        missing = wanted - _known(_entries(target)) if wanted else set()
    except KafkaError as error:
        skip("acls", "all", f"they cannot be compared: {error}")
        return
    if names := sorted(map(_name_of, missing)):
        skip("acl", name_first(names, "entries"), "the cluster of the copy lacks it. To add it: millstream acls create")


def unselected_acls(settings: MirrorSettings, topics: Set[str], source: Client) -> list[str]:
    """The source's entries for `topics` that `acls.include` leaves out. Raises ClientError or KafkaError."""
    is_wanted = rules(settings.acls_include)
    return sorted(_name_of(acl) for acl in acls_of_topics(_known(_entries(source)), topics) if not is_wanted(acl))


def _name_of(acl: Acl | AclFilter) -> str:
    return "{principal} on {resource} {name}".format_map(row_of(acl))


def _entries(client: Client) -> list[AclFilter]:
    if ApiKey.DESCRIBE_ACLS not in client.any().api_versions:
        return []
    with ignoring(ErrorCode.SECURITY_DISABLED):
        return describe_entries(client, EVERYTHING)
    return []


def _known(entries: list[AclFilter]) -> set[Acl]:
    found = set()
    for entry in entries:
        with suppress(ValueError):
            found.add(acl_of(entry))
    return found


def wanted_acls(settings: MirrorSettings, entries: list[AclFilter], skip: Skip) -> set[Acl]:
    """The entries that the copies must have, from those of the source."""
    found = set()
    for entry in filter(rules(settings.acls_include), entries):
        try:
            found.add(_for_target(acl_of(entry), settings))
        except ValueError as problem:
            skip("acl", _name_of(entry), str(problem))
    return found


def rules(text: str) -> Callable[[Acl | AclFilter], bool]:
    """Returns a function that tests whether an ACL matches one of the rules in `text`, the value of `acls.include`.

    Rules have the form `type;name;operation;permission;principal;host`, and are joined by `||`. Each part is a regular
    expression. Parts that are missing match everything."""
    matchers = [[name_matcher(part or ".*") for part in rule.strip().split(";")] for rule in text.split("||")]

    def is_wanted(acl: Acl | AclFilter) -> bool:
        row = row_of(acl)
        return any(all(matches(row[part]) for part, matches in zip(PARTS, rule, strict=False)) for rule in matchers)

    return is_wanted


def acl_of(entry: AclFilter) -> Acl:
    """Convert a described entry to an `Acl`. Raises ValueError if this cluster cannot have the entry.

    Kafka before 4.4 accepts every host, also 10.0.0.0/99. Such an entry has no effect there."""
    if (problem := host_problem(entry.host or "")) is not None:
        raise ValueError(problem)
    if (acl := entry.only_match()) is None:  # a part of it has a number that our enums lack
        raise ValueError("this release does not know it")
    return acl


def _for_target(acl: Acl, settings: MirrorSettings) -> Acl:
    """The source's ACL as the target cluster needs it: a topic name gets the mirror's prefix."""
    if acl.resource is not Resource.TOPIC or not settings.mirror_topic_prefix:
        return acl
    if acl.pattern is PatternType.LITERAL and acl.name == EVERY_NAME:
        return msgspec.structs.replace(acl, pattern=PatternType.PREFIXED, name=settings.mirror_topic_prefix)
    return msgspec.structs.replace(acl, name=settings.target_name(acl.name))


def possible_copies(settings: MirrorSettings, acls: Iterable[Acl]) -> list[Acl]:
    """The ACLs among `acls`, which are the target's, that the mirror would have created if the source had them."""
    is_wanted = rules(settings.acls_include)
    return [
        acl
        for acl in acls
        if _for_target(original := _for_source(acl, settings), settings) == acl and is_wanted(original)
    ]


def _for_source(acl: Acl, settings: MirrorSettings) -> Acl:
    """The reverse of `_for_target`, for an ACL that is a copy."""
    if acl.resource is not Resource.TOPIC:
        return acl
    if name := settings.source_name(acl.name):
        return msgspec.structs.replace(acl, name=name)
    return msgspec.structs.replace(acl, pattern=PatternType.LITERAL, name=EVERY_NAME)


def acls_of_topics(acls: Collection[Acl], topics: Set[str]) -> set[Acl]:
    """The entries on which the clients of these topics depend.

    These are the entries that match one of the topics, and those of the same users for groups and other resources."""
    if not topics:
        return set()
    matching = {acl for acl in acls if names_topic(acl, topics) or _is_for_every_topic(acl)}
    users = {acl.principal for acl in matching}
    return matching | {
        acl
        for acl in acls
        if acl.resource is not Resource.TOPIC
        if acl.principal in users or acl.principal == EVERY_USER or EVERY_USER in users
    }


def names_topic(acl: Acl, topics: Set[str]) -> bool:
    """Whether the entry matches one of `topics` by its literal name or its prefix."""
    if acl.resource is not Resource.TOPIC:
        return False
    if acl.pattern is PatternType.PREFIXED:
        return any(name.startswith(acl.name) for name in topics)
    return acl.name in topics


def _is_for_every_topic(acl: Acl) -> bool:
    return (acl.resource, acl.pattern, acl.name) == (Resource.TOPIC, PatternType.LITERAL, EVERY_NAME)
