"""Access control lists that a mirror reads at its source."""

from __future__ import annotations

import pytest

from millstream.broker.extensions.mirrors.acl_rules import acl_of
from millstream.broker.security import Acl, AclEffect, Operation, PatternType, Resource

ROW = {
    "resource": "topic",
    "pattern": "prefixed",
    "name": "web-",
    "principal": "User:alice",
    "host": "10.0.0.0/8",
    "operation": "describe-configs",
    "permission": "deny",
}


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
    assert acl_of(ROW) == expected


@pytest.mark.parametrize(
    ("changed", "reason"), [({"host": "10.0.0.0/99"}, "is not a network"), ({"operation": "99"}, "does not know it")]
)
def test_entry_that_this_cluster_cannot_have_does_not_stop_the_others(changed: dict[str, str], reason: str) -> None:
    with pytest.raises(ValueError, match=reason):  # the mirror then reports the entry, and continues
        acl_of(ROW | changed)
