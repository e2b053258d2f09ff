"""Access control lists that a mirror reads at its source."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from millstream.broker.extensions.mirrors.sync.acl_rules import acl_of, acls_of_topics
from millstream.broker.security import Acl, AclEffect, AclFilter, Operation, PatternType, Resource

ENTRY = AclFilter(2, 4, "web-", "User:alice", "10.0.0.0/8", 10, 2)


def test_entry_of_the_source_is_read() -> None:
    expected = Acl(
        Resource.TOPIC,
        PatternType.PREFIXED,
        "web-",
        "User:alice",
        "10.0.0.0/8",
        Operation.DESCRIBE_CONFIGS,
        AclEffect.DENY,
    )
    assert acl_of(ENTRY) == expected


@pytest.mark.parametrize(
    ("changed", "reason"), [({"host": "10.0.0.0/99"}, "is not a network"), ({"operation": 99}, "does not know it")]
)
def test_entry_that_this_cluster_cannot_have_does_not_stop_the_others(changed: dict[str, object], reason: str) -> None:
    with pytest.raises(ValueError, match=reason):  # the mirror then reports the entry, and continues
        acl_of(replace(ENTRY, **changed))


def entry(text):
    user, resource, pattern, name = text.split()
    kinds = Resource[resource.upper().replace("-", "_")], PatternType[pattern.upper()]
    return Acl(*kinds, name, f"User:{user}", "*", Operation.READ, AclEffect.ALLOW)


@pytest.mark.parametrize(
    ("text", "depends"),
    [
        ("bank topic literal orders", True),
        ("bank topic prefixed ord", True),
        ("bank topic literal *", True),
        ("shop group literal billing", True),
        ("shop transactional-id prefixed shop-", True),
        ("* group literal billing", True),
        ("shop topic literal payments", False),
        ("bank topic literal ord", False),
        ("bank topic prefixed *", False),
        ("bank group literal orders", False),
    ],
)
def test_clients_of_a_topic_depend_on_its_entries_and_on_those_of_its_users(text, depends):
    acls = {entry("shop topic literal orders"), entry(text)}
    assert (entry(text) in acls_of_topics(acls, {"orders"})) == depends
    assert not acls_of_topics(acls, set())


def test_every_group_can_belong_to_a_topic_that_is_open_to_every_user():
    acls = {entry("* topic literal orders"), entry("bank group literal billing")}
    assert acls_of_topics(acls, {"orders"}) == acls
