"""ACLs in the cluster metadata: created once, deleted together, found by filters, and kept in snapshots."""

from __future__ import annotations

import msgspec
import pytest
from support.processes.images import after

from millstream.broker.controller.acls import CHANGES_PER_REQUEST_MAX, decide_create_acls, decide_delete_acls, find_acls
from millstream.broker.event_loop.slices import finish
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    MetadataImage,
    decode_snapshot,
    encode_snapshot,
)
from millstream.broker.security import Acl, AclEffect, AclFilter, Operation, PatternType, Resource
from millstream.protocol.errors import ErrorCode, KafkaError


def acl(name: str, pattern: PatternType = PatternType.LITERAL, principal: str = "User:alice") -> Acl:
    return Acl(Resource.TOPIC, pattern, name, principal, "*", Operation.READ, AclEffect.ALLOW)


def with_acls(*acls: Acl) -> MetadataImage:
    return after(EMPTY_IMAGE, decide_create_acls(EMPTY_IMAGE, acls))


def test_entry_is_created_once() -> None:
    image = with_acls(acl("a"), acl("a"))
    assert image.acls == {acl("a")}
    assert [record.acl for record in decide_create_acls(image, [acl("b"), acl("a")])] == [acl("b")]


def test_removed_entry_leaves_the_others() -> None:
    image = with_acls(acl("a"), acl("b"), acl("c"))
    image = after(image, decide_delete_acls(image, [acl("b"), acl("b")]))
    assert image.acls == {acl("a"), acl("c")}
    assert decide_delete_acls(image, [acl("b")]) == []


def test_change_of_too_many_entries_is_refused() -> None:
    many = [acl(str(number)) for number in range(CHANGES_PER_REQUEST_MAX + 1)]
    with pytest.raises(KafkaError) as refused:
        decide_create_acls(EMPTY_IMAGE, many)
    assert refused.value.code is ErrorCode.POLICY_VIOLATION
    image = after(with_acls(*many[1:]), decide_create_acls(EMPTY_IMAGE, many[:1]))
    with pytest.raises(KafkaError) as refused:
        decide_delete_acls(image, many)
    assert refused.value.code is ErrorCode.POLICY_VIOLATION


def test_snapshot_has_the_entries() -> None:
    image = with_acls(acl("b"), acl("a", PatternType.PREFIXED))
    _, records = decode_snapshot(encode_snapshot(image))
    assert after(EMPTY_IMAGE, records).acls == image.acls


@pytest.mark.parametrize(
    ("acl_filter", "found"),
    [
        (AclFilter(), ["*", "ab", "abc", "x", "ab"]),
        (AclFilter(name="ab"), ["ab", "ab"]),
        (AclFilter(name="ab", pattern=PatternType.PREFIXED), ["ab"]),
        (AclFilter(name="abc", pattern=2), ["*", "abc", "ab"]),
        (AclFilter(name="a", pattern=2), ["*"]),
        (AclFilter(principal="User:bob"), ["x"]),
        (AclFilter(resource=Resource.GROUP), []),
    ],
)
def test_filter_finds_entries(acl_filter: AclFilter, found: list[str]) -> None:
    image = with_acls(acl("ab"), acl("abc"), acl("*"), acl("ab", PatternType.PREFIXED), acl("x", principal="User:bob"))
    assert [entry.name for entry in finish(find_acls(image, acl_filter))] == found


def test_filter_with_all_fields_finds_only_the_equal_entry() -> None:
    entries = [acl("ab"), acl("*"), acl("ab", PatternType.PREFIXED), acl("ab", principal="User:bob")]
    for entry in entries:
        acl_filter = AclFilter(*msgspec.structs.astuple(entry))
        assert finish(find_acls(with_acls(*entries), acl_filter)) == [entry]
        assert finish(find_acls(with_acls(*(set(entries) - {entry})), acl_filter)) == []
