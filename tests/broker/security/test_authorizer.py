"""The authorizer decides as Kafka's StandardAuthorizer does."""

from __future__ import annotations

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.broker.platform.clock import SystemClock
from millstream.broker.security import Acl, AclEffect, AuditLog, Authorizer, Operation, PatternType, Resource

ALLOW, DENY = AclEffect.ALLOW, AclEffect.DENY
LITERAL, PREFIXED = PatternType.LITERAL, PatternType.PREFIXED
ALICE, HOST = "User:alice", "10.0.0.1"


def acl(
    effect: AclEffect,
    operation: Operation,
    name: str = "orders",
    *,
    pattern: PatternType = LITERAL,
    principal: str = ALICE,
    host: str = "*",
    resource: Resource = Resource.TOPIC,
) -> Acl:
    return Acl(resource, pattern, name, principal, host, operation, effect)


def authorizer_of(*acls: Acl, super_users: tuple[str, ...] = (), allow_if_no_acl: bool = False) -> Authorizer:
    authorizer = Authorizer(AuditLog(SystemClock()), super_users=super_users, allow_if_no_acl=allow_if_no_acl)
    authorizer.update(frozenset(acls))
    return authorizer


def may(
    authorizer: Authorizer, operation: Operation, name: str = "orders", *, principal: str = ALICE, host: str = HOST
) -> bool:
    return authorizer.allows(principal, host, operation, Resource.TOPIC, name)


@pytest.mark.parametrize(
    ("denied", "denied_pattern", "allowed", "allowed_pattern"),
    [
        ("orders", LITERAL, "orders", LITERAL),
        ("*", LITERAL, "orders", LITERAL),
        ("o", PREFIXED, "orders", LITERAL),
        ("orders", LITERAL, "*", LITERAL),
        ("ord", PREFIXED, "order", PREFIXED),
    ],
)
def test_deny_wins_over_allow_at_any_pattern(
    denied: str, denied_pattern: PatternType, allowed: str, allowed_pattern: PatternType
) -> None:
    allow = acl(ALLOW, Operation.READ, allowed, pattern=allowed_pattern)
    assert may(authorizer_of(allow), Operation.READ)
    assert not may(authorizer_of(allow, acl(DENY, Operation.READ, denied, pattern=denied_pattern)), Operation.READ)


def test_allowed_operation_implies_describe_and_denied_operation_implies_nothing() -> None:
    reader = authorizer_of(acl(ALLOW, Operation.READ))
    assert may(reader, Operation.DESCRIBE)
    assert not may(reader, Operation.WRITE)
    assert not may(reader, Operation.DESCRIBE_CONFIGS)
    assert may(authorizer_of(acl(ALLOW, Operation.ALTER_CONFIGS)), Operation.DESCRIBE_CONFIGS)
    only_read_denied = authorizer_of(acl(ALLOW, Operation.ALL), acl(DENY, Operation.READ))
    assert may(only_read_denied, Operation.DESCRIBE)
    assert not may(only_read_denied, Operation.READ)


def test_prefixed_star_is_an_ordinary_character() -> None:
    assert not may(authorizer_of(acl(ALLOW, Operation.READ, "*", pattern=PREFIXED)), Operation.READ)
    assert may(authorizer_of(acl(ALLOW, Operation.READ, "*")), Operation.READ)


@pytest.mark.parametrize(
    ("written", "address", "same"),
    [
        ("0:0:0:0:0:0:0:1", "::1", True),
        ("::ffff:10.0.0.1", "10.0.0.1", True),
        ("2001:DB8::1", "2001:db8:0:0::1", True),
        ("10.0.0.10", "10.0.0.1", False),
        ("localhost", "127.0.0.1", False),
        ("10.0.0.0/8", "10.255.0.1", True),
        ("10.0.0.9/8", "11.0.0.1", False),
        ("0.0.0.0/0", "::1", False),
        ("2001:db8::/32", "2001:db8:0:0::1", True),
        ("10.0.0.0/33", "10.0.0.1", False),
    ],
)
def test_hosts_are_compared_as_addresses(written: str, address: str, same: bool) -> None:
    assert may(authorizer_of(acl(ALLOW, Operation.READ, host=written)), Operation.READ, host=address) is same


def test_super_user_is_allowed_despite_a_deny_entry() -> None:
    everybody_denied = acl(DENY, Operation.ALL, "*", principal="User:*")
    authorizer = authorizer_of(everybody_denied, super_users=(ALICE,))
    assert may(authorizer, Operation.WRITE)
    assert not may(authorizer, Operation.WRITE, principal="User:bob")
    assert not may(authorizer, Operation.WRITE, principal="Group:alice")


def test_only_super_users_are_allowed_before_the_entries_are_read() -> None:
    authorizer = Authorizer(AuditLog(SystemClock()), super_users=(ALICE,), allow_if_no_acl=True)
    assert may(authorizer, Operation.READ)
    assert not may(authorizer, Operation.READ, principal="User:bob")
    authorizer.update(frozenset())
    assert may(authorizer, Operation.READ, principal="User:bob")


def test_resource_without_entries_is_open_until_its_first_entry() -> None:
    authorizer = authorizer_of(acl(ALLOW, Operation.READ, principal="User:bob"), allow_if_no_acl=True)
    assert not may(authorizer, Operation.READ)
    assert may(authorizer, Operation.READ, "payments")


def test_decision_changes_with_the_entries() -> None:
    allow, deny = acl(ALLOW, Operation.WRITE), acl(DENY, Operation.WRITE, "ord", pattern=PREFIXED)
    other = acl(ALLOW, Operation.WRITE, "ore", pattern=PREFIXED)
    authorizer = authorizer_of()
    seen = []
    for acls in ([], [allow, other], [allow, deny, other], [allow, deny], [allow]):
        authorizer.update(frozenset(acls))
        seen.append(may(authorizer, Operation.WRITE))
    assert seen == [False, True, False, False, True]


def test_writable_topics_are_forgotten_when_the_entries_change() -> None:
    allow, deny = acl(ALLOW, Operation.WRITE), acl(DENY, Operation.WRITE)
    authorizer = authorizer_of(allow)
    assert authorizer.may_write(ALICE, HOST, "orders", b"orders")
    assert not authorizer.may_write(ALICE, HOST, "payments", b"payments")
    assert list(authorizer.writable_topics(ALICE, HOST)) == [b"orders"]
    assert not authorizer.writable_topics("User:bob", HOST)
    authorizer.update(frozenset([allow, deny]))
    assert not authorizer.writable_topics(ALICE, HOST)
    assert not authorizer.may_write(ALICE, HOST, "orders", b"orders")


# --- against a naive evaluator ---------------------------------------------------------------------------------------

NAMES = ["".join(letters) for length in (1, 2, 3) for letters in itertools.product("ab", repeat=length)]
OPERATIONS = [Operation.READ, Operation.WRITE, Operation.DESCRIBE, Operation.ALTER_CONFIGS, Operation.DESCRIBE_CONFIGS]
PRINCIPALS = [ALICE, "User:bob"]
HOSTS = [HOST, "::1"]

entries = st.builds(
    Acl,
    resource=st.just(Resource.TOPIC),
    pattern=st.sampled_from(PatternType),
    name=st.sampled_from([*NAMES[:6], "*"]),
    principal=st.sampled_from([*PRINCIPALS, "User:*"]),
    host=st.sampled_from([*HOSTS, "*"]),
    operation=st.sampled_from([*OPERATIONS, Operation.ALL]),
    effect=st.sampled_from(AclEffect),
)


def naive(
    acls: frozenset[Acl], allow_if_no_acl: bool, principal: str, host: str, operation: Operation, name: str
) -> bool:
    """Kafka's rules, one entry after the other."""
    implying = {
        Operation.DESCRIBE: {Operation.READ, Operation.WRITE, Operation.DELETE, Operation.ALTER},
        Operation.DESCRIBE_CONFIGS: {Operation.ALTER_CONFIGS},
    }
    of_resource = [
        entry
        for entry in acls
        if (name.startswith(entry.name) if entry.pattern is PREFIXED else entry.name in (name, "*"))
    ]
    matching = [
        entry
        for entry in of_resource
        if entry.principal in (principal, "User:*")
        and entry.host in (host, "*")
        and (
            entry.operation in (operation, Operation.ALL)
            or (entry.effect is ALLOW and entry.operation in implying.get(operation, ()))
        )
    ]
    if any(entry.effect is DENY for entry in matching):
        return False
    return bool(matching) or (allow_if_no_acl and not of_resource)


@given(st.lists(st.frozensets(entries, max_size=8), min_size=1, max_size=3), st.booleans())
def test_decisions_equal_those_of_a_naive_evaluator(versions: list[frozenset[Acl]], allow_if_no_acl: bool) -> None:
    authorizer = authorizer_of(allow_if_no_acl=allow_if_no_acl)
    for acls in versions:
        authorizer.update(acls)
        for question in itertools.product(PRINCIPALS, HOSTS, OPERATIONS, NAMES[:8]):
            principal, host, operation, name = question
            expected = naive(acls, allow_if_no_acl, *question)
            assert authorizer.allows(principal, host, operation, Resource.TOPIC, name) is expected


@given(st.frozensets(entries, max_size=6))
def test_any_resource_is_allowed_when_a_permitted_name_exists(acls: frozenset[Acl]) -> None:
    """WRITE is implied by no other operation. Every prefix of one or two letters has a longer name in NAMES."""
    authorizer = authorizer_of(*acls)
    exists = any(naive(acls, False, ALICE, HOST, Operation.WRITE, name) for name in [*NAMES, "c", "*c"])
    assert authorizer.allows_for_any(ALICE, HOST, Operation.WRITE, Resource.TOPIC) is exists


def test_decision_about_any_resource_follows_changes_and_hosts() -> None:
    def may_write_any(host: str) -> bool:
        return authorizer.allows_for_any(ALICE, host, Operation.WRITE, Resource.TOPIC)

    authorizer = authorizer_of()
    assert not may_write_any(HOST)
    authorizer.update(frozenset([acl(AclEffect.ALLOW, Operation.WRITE, host=HOST)]))
    assert may_write_any(HOST) and not may_write_any("192.0.2.99")
    authorizer.update(frozenset())
    assert not may_write_any(HOST)
