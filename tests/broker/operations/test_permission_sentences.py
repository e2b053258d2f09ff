"""Sentences about permissions: what the console writes, and what people may type."""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial
from itertools import product

import pytest

from millstream.broker.operations.acl_mistakes import acl_mistake
from millstream.broker.operations.permission_loss import compare_acls
from millstream.broker.operations.permission_sentences import (
    acls_of,
    sentence_of,
)
from millstream.broker.platform.clock import SystemClock
from millstream.broker.security import (
    CLUSTER_NAME,
    Acl,
    AclEffect,
    AuditLog,
    Authorizer,
    Operation,
    PatternType,
    Resource,
)

NAMES = (
    "orders",
    "orders.",
    "a b",
    'a"b',
    "or*",
    "*",
    "group",
    "groups",
    "topic",
    "*.eu",
    "from",
    "every",
    "to",
    "the",
    "ü\u202e\n",
    "and",
    "may",
)


def acl(sentence: str) -> Acl:
    [found] = acls_of(sentence)
    return found


def test_every_entry_has_a_sentence_with_no_other_meaning() -> None:
    principals = ("User:alice", "User:*", "User:everybody", "Group:staff", "User:CN=node 1,O=x", "User:a:b", "User:may")
    seen: dict[str, Acl] = {}
    for resource, pattern, name in product(Resource, PatternType, NAMES):
        if resource is Resource.CLUSTER:
            pattern, name = PatternType.LITERAL, CLUSTER_NAME
        if (pattern, name) == (PatternType.PREFIXED, "*"):
            continue  # a literal * means the same
        for number, operation in enumerate(Operation):
            entry = Acl(
                resource=resource,
                pattern=pattern,
                name=name,
                principal=principals[(number + len(name)) % len(principals)],
                host="*" if number % 2 else "10.0.0.7",
                operation=operation,
                effect=AclEffect.ALLOW if number % 3 else AclEffect.DENY,
            )
            sentence = sentence_of(entry)
            assert acls_of(sentence) == [entry], sentence
            assert seen.setdefault(sentence, entry) == entry


@pytest.mark.parametrize(
    ("sentence", "short"),
    [
        ("alice may read orders*", "ALLOW User:alice from *: READ on PREFIXED TOPIC orders"),
        ("alice may read topic orders.", "ALLOW User:alice from *: READ on LITERAL TOPIC orders"),
        ("User:bob may not write to every topic", "DENY User:bob from *: WRITE on LITERAL TOPIC *"),
        ("everybody may see the cluster", "ALLOW User:* from *: DESCRIBE on LITERAL CLUSTER kafka-cluster"),
        ("  carol may  consume groups b.* from 10.0.0.7", "ALLOW User:carol from 10.0.0.7: READ on PREFIXED GROUP b."),
    ],
)
def test_people_can_type_it_in_several_ways(sentence: str, short: str) -> None:
    assert str(acl(sentence)) == short


def test_sentence_can_name_several_verbs() -> None:
    operations = [each.operation for each in acls_of("alice may read, write to and see the settings of orders")]
    assert operations == [Operation.READ, Operation.WRITE, Operation.DESCRIBE_CONFIGS]


@pytest.mark.parametrize("sentence", ["", "alice reads orders", "alice may orders", "alice may read", "al* may read x"])
def test_other_sentences_are_refused_with_what_to_type(sentence: str) -> None:
    with pytest.raises(ValueError, match=r"alice may read|one user"):
        acls_of(sentence)


@pytest.mark.parametrize(
    ("sentence", "advice"),
    [
        ("erin may read topic *.eu", "Write a beginning such as orders*"),
        ("erin may not read group a*b*", "only works at the end of a name"),
        ("fred may read groups", 'Write "every group" or "group NAME", or "topic groups"'),
        ("fred may not read everything.", 'Write "every topic"'),
        ("fred may see cluster", 'Write "the cluster"'),
    ],
)
def test_sentence_is_refused_when_it_would_not_do_what_it_seems_to(sentence: str, advice: str) -> None:
    with pytest.raises(ValueError, match=re.escape(advice)):
        acl(sentence)


@pytest.mark.parametrize("where", ["topic groups", "groups*", "users", "*", "every topic", ".*", 'group "a *ü"'])
def test_unusual_name_is_accepted_when_it_can_exist(where: str) -> None:
    assert acl_mistake(acl(f"fred may read {where}")) is None


def test_permission_is_for_an_address_a_network_or_any_host() -> None:
    assert acl("alice may read orders from *").host == "*"
    assert acl("alice may read orders from 10.0.0.0/24.").host == "10.0.0.0/24"
    with pytest.raises(ValueError, match=r"10\.0\.0\.\* is no address: .*10\.0\.0\.0/24"):
        acls_of("eve may not read orders from 10.0.0.*")


def changes(deleted: str, *others: str, topics: Sequence[str] = (), opens: bool = False) -> list[str]:
    """What changes without the first permission."""
    found = compared([deleted, *others], others, topics, opens)
    return [*found.lost, *found.gained]


def compared(before, after, topics=("orders",), opens=False):
    new_authorizer = partial(Authorizer, AuditLog(SystemClock()), super_users=["User:root"], allow_if_no_acl=opens)
    return compare_acls(frozenset(map(acl, before)), frozenset(map(acl, after)), new_authorizer, topics)


def test_new_permission_names_those_whom_it_locks_out():
    present = ["alice may read orders", "bob may write to orders from 10.0.0.7", "eve may read payments"]

    assert compared(present, [*present, "everybody may not do everything with orders"]).lost == [
        "alice can no longer read and see orders",
        "bob can no longer write to and see orders from 10.0.0.7",
    ]
    assert compared(present, [*present, "carol may read orders"]).lost == []
    assert compared([], ["carol may read orders"], opens=True).lost[-1].startswith("everybody can no longer read,")


def test_comparison_says_when_it_has_not_examined_all_topics():
    counts = [compared(["alice may read every topic"], [], [f"t{each}" for each in range(n)]) for n in (10, 1001)]

    assert [each.is_partial for each in counts] == [False, True]


def test_deletion_names_what_is_lost_and_what_becomes_possible() -> None:
    topics = ["orders", "orders.eu", "payments"]
    assert changes("alice may read orders*", topics=topics) == ["alice can no longer read and see orders, orders.eu"]
    assert changes("alice may read orders*", "alice may write to orders", topics=topics) == [
        "alice can no longer read orders",
        "alice can no longer read and see orders.eu",
    ]
    assert changes("alice may read orders*", "everybody may do everything with every topic", topics=topics) == []
    assert changes("alice may not read orders", "alice may read orders*") == ["alice can then read orders"]
    assert changes("eve may not read orders from 10.0.0.0/8", "eve may read orders") == [
        "eve can then read orders from 10.0.0.0/8"
    ]
    assert changes("root may read orders") == []
    assert changes("alice may read group bill*", "alice may read group billing") == [
        "alice can no longer read and see group bill*"
    ]


def test_deletion_warns_if_a_resource_without_entries_is_open_to_all() -> None:
    [warning] = changes("alice may do everything with orders", opens=True)
    assert warning.startswith("everybody can then read, write to,")


@pytest.mark.parametrize(
    ("sentence", "advice"),
    [
        ('erin may read "*.eu"', "may only use ASCII letters"),
        ("erin may read orders,payments", "Write one name such as orders"),
        ("erin may read bücher*", "may only use ASCII letters"),
        ('erin may not read group "*"*', "as a prefix"),
        ("erin may not read orders from localhost", "matches no client"),
    ],
)
def test_sentence_that_matches_nothing_is_a_mistake(sentence, advice):
    assert advice in acl_mistake(acl(sentence))
