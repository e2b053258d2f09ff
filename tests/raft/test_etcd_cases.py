"""The table of etcd's test cases refers to existing tests."""

from __future__ import annotations

from support.raft.etcd_cases import OTHER_TESTS, RAFT_TEST, TRACES
from support.raft.named_tests import HERE, module_named


def test_listed_tests_exist() -> None:
    assert [place for place in {**RAFT_TEST, **OTHER_TESTS, **TRACES}.values() if not exists(place)] == []


def exists(place: str) -> bool:
    if place.startswith("n/a: "):
        return True
    if place.startswith("transcripts/"):
        return (HERE / f"{place}.txt").exists()
    module, _, path = place.partition("::")
    found: object = module_named(module)
    for part in path.split("."):
        found = getattr(found, part, None)
    return callable(found)
