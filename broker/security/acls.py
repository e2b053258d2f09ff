"""Access control lists: their entries, and the filters with which tools find entries."""

from __future__ import annotations

from enum import IntEnum
from functools import lru_cache
from ipaddress import IPv6Address, ip_address, ip_network

import msgspec

from millstream.broker.security.permissions import Operation, Resource
from millstream.broker.text.hosts import canonical_host
from millstream.protocol.messages.acls import ANY, MATCH

# Wildcards: the first matches any principal, the second any host or resource name.
ANY_PRINCIPAL = "User:*"
WILDCARD = "*"


class PatternType(IntEnum):
    """How the resource name of an entry is compared, with Kafka's numbers."""

    LITERAL = 3
    PREFIXED = 4


class AclEffect(IntEnum):
    """Whether an entry allows or denies. Kafka calls it the permission type."""

    DENY = 2
    ALLOW = 3


class Acl(msgspec.Struct, frozen=True, array_like=True, order=True):
    """One access control entry: a principal at a host may, or may not, do this with the resources of this name."""

    resource: Resource
    pattern: PatternType
    name: str
    principal: str
    host: str
    operation: Operation
    effect: AclEffect

    def __str__(self) -> str:
        return (
            f"{self.effect.name} {self.principal} from {self.host}: {self.operation.name} on {self.pattern.name} "
            f"{self.resource.name} {self.name}"
        )


def word_of(member: IntEnum) -> str:
    """The word for an operation or another part of an entry: `describe-configs` for DESCRIBE_CONFIGS."""
    return member.name.lower().replace("_", "-")


@lru_cache(maxsize=4096)
def is_at(written: str, address: str) -> bool:
    """Whether an entry for the host `written` applies to `address`, which is canonical.

    A network such as 10.0.0.0/8 matches every address in it (KIP-1276)."""
    if "/" not in written:
        return canonical_host(written) == address
    try:
        return ip_address(address) in ip_network(written, strict=False)
    except ValueError:
        return False


def host_problem(written: str) -> str | None:
    """Why an entry cannot have this host, or None. Only networks are checked, as in Kafka."""
    if not written:
        return "the host of an ACL must not be empty: * is any"
    _, separator, length = written.partition("/")
    if not separator:
        return None
    try:
        # Refuse a netmask such as 10.0.0.0/255.0.0.0, which `ip_network` would accept.
        if not length.isdecimal():
            raise ValueError(length)
        network = ip_network(written, strict=False)
    except ValueError:
        return f"'{written}' is not a network: it must be in CIDR notation, such as 10.0.0.0/8"
    if isinstance(network.network_address, IPv6Address) and network.network_address.ipv4_mapped is not None:
        return f"'{written}' is a network of IPv4 addresses: write it as one, such as 10.0.0.0/8"
    return None


class AclFilter(msgspec.Struct, frozen=True):
    """A filter of DescribeAcls and DeleteAcls. The numbers are those of the request.

    The pattern type MATCH finds all entries that affect the named resource: literal, wildcard and prefixed ones."""

    resource: int = ANY
    pattern: int = ANY
    name: str | None = None
    principal: str | None = None
    host: str | None = None
    operation: int = ANY
    effect: int = ANY

    def problem(self) -> str | None:
        """Why the filter is invalid, or None."""
        if self.resource != ANY and self.resource not in _RESOURCES:
            return f"unknown resource type {self.resource}"
        if self.pattern not in (ANY, MATCH, *_PATTERNS):
            return f"unknown pattern type {self.pattern}"
        if self.operation != ANY and self.operation not in _OPERATIONS:
            return f"unknown operation {self.operation}"
        if self.effect != ANY and self.effect not in _EFFECTS:
            return f"unknown permission type {self.effect}"
        return None

    def only_match(self) -> Acl | None:
        """The one entry that can match, if the filter names all of its fields."""
        if self.name is None or self.principal is None or self.host is None:
            return None
        try:
            resource, pattern = Resource(self.resource), PatternType(self.pattern)
            operation, effect = Operation(self.operation), AclEffect(self.effect)
        except ValueError:
            return None  # ANY or MATCH
        return Acl(resource, pattern, self.name, self.principal, self.host, operation, effect)

    def matches(self, acl: Acl) -> bool:
        return (
            self.resource in (ANY, acl.resource)
            and self.operation in (ANY, acl.operation)
            and self.effect in (ANY, acl.effect)
            and self.principal in (None, acl.principal)
            and self.host in (None, acl.host)
            and self._matches_name(acl)
        )

    def _matches_name(self, acl: Acl) -> bool:
        if self.pattern not in (ANY, MATCH, acl.pattern):
            return False
        if self.name is None or self.name == acl.name:
            return True
        if self.pattern != MATCH:
            return False
        if acl.pattern is PatternType.LITERAL:
            return acl.name == WILDCARD
        return self.name.startswith(acl.name)


_RESOURCES, _PATTERNS, _OPERATIONS, _EFFECTS = (
    frozenset(int(member) for member in kind) for kind in (Resource, PatternType, Operation, AclEffect)
)
