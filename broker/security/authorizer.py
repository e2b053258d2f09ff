"""Decides who may do what, with the rules of Kafka's StandardAuthorizer.

| first that applies | decision |
|---|---|
| the principal is a super user | allowed |
| this node has not read the entries yet | denied |
| a DENY entry matches, whether literal, wildcard or prefixed | denied |
| an ALLOW entry matches | allowed |
| no entry exists for this resource, and `allow.everyone.if.no.acl.found` is set | allowed |
| otherwise | denied |

An entry that allows READ, WRITE, DELETE or ALTER also allows DESCRIBE, and one that allows ALTER_CONFIGS also allows
DESCRIBE_CONFIGS. An entry that denies an operation denies only that operation.

Decisions are cached until an entry changes, so that a request usually costs one dictionary lookup for each resource.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping

from millstream.broker.security.acls import ANY_PRINCIPAL, WILDCARD, Acl, AclEffect, PatternType, is_at
from millstream.broker.security.audit import AuditLog
from millstream.broker.security.permissions import Operation, Resource
from millstream.broker.text.hosts import canonical_host

# Cached decisions. Clients choose the names of resources, so both the number and the length are limited.
DECISIONS_MAX = 50_000
CACHED_NAME_LENGTH_MAX = 255

_IMPLIED_BY: Mapping[Operation, frozenset[Operation]] = {
    Operation.DESCRIBE: frozenset(
        (Operation.DESCRIBE, Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER)
    ),
    Operation.DESCRIBE_CONFIGS: frozenset((Operation.DESCRIBE_CONFIGS, Operation.ALTER_CONFIGS)),
}


class Authorizer:
    """Decides about requests by the ACLs. Call `update` with all entries whenever they change."""

    def __init__(
        self, audit_log: AuditLog, *, super_users: Collection[str] = (), allow_if_no_acl: bool = False
    ) -> None:
        self._audit_log = audit_log
        # Whether `log` must also be called for allowed requests.
        self.logs_allowed = audit_log.allowed.are_logged
        self._super_users = frozenset(super_users)
        self._allow_if_no_acl = allow_if_no_acl
        # None until the first `update`.
        self._acls: frozenset[Acl] | None = None
        self._entries = {resource: _Entries() for resource in Resource}
        self._decisions: dict[tuple[str, str, Operation, Resource, str], bool] = {}
        self._writable: dict[tuple[str, str], set[bytes]] = {}
        self._writable_count = 0
        self._decisions_for_any: dict[tuple[str, str, Operation, Resource], bool] = {}
        # The number of entries for particular hosts.
        self._host_entry_count = 0
        # Decisions stay the same until this number changes.
        self.update_count = 0

    def update(self, acls: frozenset[Acl]) -> None:
        if acls is self._acls:
            return
        former = self._acls or frozenset()
        for acl in former - acls:
            self._entries[acl.resource].remove(acl)
            self._host_entry_count -= acl.host != WILDCARD
        for acl in acls - former:
            self._entries[acl.resource].add(acl)
            self._host_entry_count += acl.host != WILDCARD
        self._acls = acls
        self.update_count += 1
        self._decisions.clear()
        self._decisions_for_any.clear()
        self._writable.clear()
        self._writable_count = 0

    def allows(self, principal: str, host: str, operation: Operation, resource: Resource, name: str) -> bool:
        """Whether `principal` may do this from `host`, an IP address. Hot path."""
        key = (principal, host, operation, resource, name)
        decision = self._decisions.get(key)
        if decision is None:
            decision, _ = self.decide(principal, host, operation, resource, name)
            if len(name) <= CACHED_NAME_LENGTH_MAX:
                if len(self._decisions) >= DECISIONS_MAX:
                    self._decisions.clear()
                self._decisions[key] = decision
        return decision

    def client(self, principal: str, host: str) -> tuple[str, str]:
        """Cache key: clients with the same key get the same decisions."""
        return principal, canonical_host(host) if self._host_entry_count else WILDCARD

    def writable_topics(self, principal: str, host: str) -> Collection[bytes]:
        """The encoded names or ids of topics for which `may_write` has returned True for this client.

        Checking them first is faster than calling `may_write` again."""
        return self._writable.get((principal, host), ())

    def may_write(self, principal: str, host: str, topic: str, key: bytes) -> bool:
        """Like `allows`, for WRITE on a topic that exists. `key` is its encoded name or id."""
        if not self.allows(principal, host, Operation.WRITE, Resource.TOPIC, topic):
            return False
        if self._writable_count >= DECISIONS_MAX:
            self._writable.clear()
            self._writable_count = 0
        self._writable.setdefault((principal, host), set()).add(key)
        self._writable_count += 1
        return True

    def decide(
        self, principal: str, host: str, operation: Operation, resource: Resource, name: str
    ) -> tuple[bool, str]:
        """The decision and the rule that it is based on. Not cached."""
        if principal in self._super_users:
            return True, "super user"
        if self._acls is None:
            return False, "this node has not read the ACLs yet"
        host = canonical_host(host)
        allowing: Acl | None = None
        has_entries = False
        for acl in self._entries[resource].of(name):
            has_entries = True
            if _applies(acl, principal, host, operation):
                if acl.effect is AclEffect.DENY:
                    return False, str(acl)
                allowing = acl
        if allowing is not None:
            return True, str(allowing)
        if has_entries:
            return False, "no ACL allows it"
        return self._allow_if_no_acl, "no ACL for this resource"

    def log(self, principal: str, host: str, operation: Operation, resource: Resource, name: str, *, api: str) -> None:
        """Write the decision about a request to the audit log."""
        is_allowed = self.allows(principal, host, operation, resource, name)
        decisions = self._audit_log.allowed if is_allowed else self._audit_log.denied

        def rule() -> str:
            return self.decide(principal, host, operation, resource, name)[1]

        decisions.log(principal, host, operation.name, resource.name, name, api=api, rule=rule)

    def allows_for_any(self, principal: str, host: str, operation: Operation, resource: Resource) -> bool:
        """Whether a resource can exist for which `allows` is true (KIP-679).

        As in Kafka, implied operations do not count here: an entry for READ does not allow DESCRIBE."""
        if principal in self._super_users:
            return True
        key = (*self.client(principal, host), operation, resource)
        if key not in self._decisions_for_any:
            if len(self._decisions_for_any) >= DECISIONS_MAX:
                self._decisions_for_any.clear()
            self._decisions_for_any[key] = self._decide_for_any(principal, canonical_host(host), operation, resource)
        return self._decisions_for_any[key]

    def _decide_for_any(self, principal: str, host: str, operation: Operation, resource: Resource) -> bool:
        entries = self._entries[resource]
        matching = [acl for acl in entries if _applies_exactly(acl, principal, host, operation)]
        denied = {(acl.pattern, acl.name) for acl in matching if acl.effect is AclEffect.DENY}
        if (PatternType.LITERAL, WILDCARD) in denied:
            return False
        if self._allow_if_no_acl and not entries.cover_everything:
            return True
        return any(_is_open(acl, denied) for acl in matching if acl.effect is AclEffect.ALLOW)


class _Entries:
    """The entries for one type of resource."""

    def __init__(self) -> None:
        self._literal: dict[str, set[Acl]] = {}
        self._prefixed: dict[str, set[Acl]] = {}
        # How many different prefixes have this length.
        self._prefix_lengths: Counter[int] = Counter()

    def __iter__(self) -> Iterator[Acl]:
        for by_name in (self._literal, self._prefixed):
            for acls in by_name.values():
                yield from acls

    @property
    def cover_everything(self) -> bool:
        """Whether there is an entry for the name `*`, which matches every resource of this type."""
        return WILDCARD in self._literal

    def of(self, name: str) -> Iterator[Acl]:
        """The entries whose pattern matches this name."""
        yield from self._literal.get(name, ())
        if name != WILDCARD:
            yield from self._literal.get(WILDCARD, ())
        for length in self._prefix_lengths:
            if length <= len(name):
                yield from self._prefixed.get(name[:length], ())

    def add(self, acl: Acl) -> None:
        if acl.pattern is PatternType.LITERAL:
            self._literal.setdefault(acl.name, set()).add(acl)
        else:
            if acl.name not in self._prefixed:
                self._prefix_lengths[len(acl.name)] += 1
            self._prefixed.setdefault(acl.name, set()).add(acl)

    def remove(self, acl: Acl) -> None:
        by_name = self._literal if acl.pattern is PatternType.LITERAL else self._prefixed
        acls = by_name[acl.name]
        acls.remove(acl)
        if acls:
            return
        del by_name[acl.name]
        if acl.pattern is PatternType.PREFIXED:
            self._prefix_lengths[len(acl.name)] -= 1
            if not self._prefix_lengths[len(acl.name)]:
                del self._prefix_lengths[len(acl.name)]


def _applies(acl: Acl, principal: str, host: str, operation: Operation) -> bool:
    """Whether an entry applies to this principal, canonical host and operation. The resource is not compared."""
    if acl.effect is AclEffect.ALLOW and acl.operation in _IMPLIED_BY.get(operation, ()):
        return _applies_exactly(acl, principal, host, acl.operation)
    return _applies_exactly(acl, principal, host, operation)


def _applies_exactly(acl: Acl, principal: str, host: str, operation: Operation) -> bool:
    return (
        acl.principal in (principal, ANY_PRINCIPAL)
        and acl.operation in (operation, Operation.ALL)
        and (acl.host == WILDCARD or is_at(acl.host, host))
    )


def _is_open(allowing: Acl, denied: Collection[tuple[PatternType, str]]) -> bool:
    """Whether the ALLOW entry `allowing` matches some resource name that none of the `denied` patterns matches."""
    if allowing.pattern is PatternType.LITERAL:
        if allowing.name == WILDCARD:
            return True
        if (PatternType.LITERAL, allowing.name) in denied:
            return False
    return not any((PatternType.PREFIXED, allowing.name[:end]) in denied for end in range(1, len(allowing.name) + 1))
