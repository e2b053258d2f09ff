"""The assignors give Kafka's results, and properties that hold for all groups."""

from __future__ import annotations

import re
from collections.abc import Mapping

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.broker.event_loop.slices import finish
from millstream.broker.groups.consumer.assignment import (
    ASSIGNORS,
    Assignment,
    Subscriber,
    assign_ranges,
    assign_uniformly,
)
from millstream.protocol import TopicIdPartition

# Results of Apache Kafka 4.3.1: partitions of each topic, members, and what each member gets. `A:1,2` subscribes to the
# topics 1 and 2, other members to all; `<…>` is the assignment until now, `[z]` an instance id. `1:0,2` are the
# partitions 0 and 2 of topic 1.
UNIFORM = """
1=3 2=2 | A B | 1:0,1 | 1:2 2:0,1
1=2 | A B C | - | 1:0 | 1:1
1=3 2=3 | A<1:0,1 2:0> B<1:2 2:1,2> C | 1:0,1 | 1:2 2:1 | 2:0,2
1=5 | A<1:0,1,2,3,4> B | 1:0,1,2 | 1:3,4
1=6 | A<1:0,2> B<1:1,3> | 1:0,2,4 | 1:1,3,5
1=5 2=5 | A<1:0,2 2:0> B<1:1 2:1,2> | 1:0,2,3,4 2:0 | 1:1 2:1,2,3,4
2=3 | A<1:0,1 2:0> B<1:2 2:1,2> | 2:0 | 2:1,2
1=4 2=4 3=1 | A B C | 1:0,1,2 | 1:3 2:0,1 | 2:2,3 3:0
1=7 | A<1:0,1> B<1:2,3,4> C | 1:0,1 | 1:2,3,4 | 1:5,6
1=4 | A<1:3> B<1:0> C<1:1> D E | 1:3 | 1:0 | 1:1 | - | 1:2
1=3 2=3 3=2 | A:1,2 B:3 C:2,3 | 1:0,1,2 | 3:0,1 | 2:0,1,2
1=4 2=2 | A:1 B:1,2 | 1:0,1,2 | 1:3 2:0,1
1=6 2=2 | A:1<1:0,1,2> B:1,2<1:3,4,5 2:0,1> | 1:0,1,2,5 | 1:3,4 2:0,1
1=5 2=1 | A:1<1:0,1,2,3,4> B:1,2 | 1:0,1,2 | 1:3,4 2:0
1=3 2=3 | A:1<1:0 2:0> B:1,2<1:1,2 2:1,2> | 1:0,1,2 | 2:0,1,2
1=1 2=2 3=3 | A:1 B:1,2 C:1,2,3 | 1:0 | 2:0,1 | 3:0,1,2
1=4 2=4 | A:1,2 B:1 C:2 | 1:0,2 2:3 | 1:1,3 | 2:0,1,2
1=2 2=2 | A:1 B:2 C:1,2 | 1:0 | 2:0,1 | 1:1
1=6 | A:1 B:1 C: | 1:0,2,4 | 1:1,3,5 | -
1=8 2=2 | A:1<1:0,1,2,3> B:1<1:4,5,6,7> C:1,2 | 1:0,1,2,3 | 1:4,5,6 | 1:7 2:0,1
"""
RANGE = """
1=3 2=2 | A B | 1:0,1 2:0 | 1:2 2:1
1=3 2=3 | A B | 1:0,1 2:0,1 | 1:2 2:2
1=2 | A B C | 1:0 | 1:1 | -
1=7 | A B C | 1:0,1,2 | 1:3,4 | 1:5,6
1=4 2=5 | A<1:2,3> B<1:0,1 2:0,1,2,3,4> | 1:0,1 2:0,1,2 | 1:2,3 2:3,4
1=5 | A[z] B[a] C | 1:2,3 | 1:0,1 | 1:4
1=3 2=3 3=3 | A:1,2 B:3 C:2,3 | 1:0,1,2 2:0,1 | 3:0,1 | 2:2 3:2
1=4 2=4 | A:1 B:1,2 C:2 | 1:0,1 | 1:2,3 2:0,1 | 2:2,3
1=1 2=1 3=1 | A B | 1:0 2:0 3:0 | -
1=3 2=3 | A:1 B:1,2 | 1:0,1 | 1:2 2:0,1,2
"""


def topic(name: str) -> bytes:
    return int(name).to_bytes(16, "big")


def partitions(text: str) -> frozenset[TopicIdPartition]:
    """`1:0,2 2:1`: partitions of the topics 1 and 2."""
    pairs = [one.split(":") for one in text.split() if one != "-"]
    return frozenset((topic(name), int(index)) for name, indexes in pairs for index in indexes.split(","))


def read_case(
    line: str,
) -> tuple[dict[bytes, int], list[Subscriber], dict[str, frozenset[TopicIdPartition]], Assignment]:
    topics, members, *expected = line.split("|")
    counts = {topic(name): int(count) for name, count in (one.split("=") for one in topics.split())}
    subscribers, current = [], {}
    for match in re.finditer(r"(\w)(:[\d,]*)?(?:\[(\w)\])?(?:<(.*?)>)?", members):
        member_id, names, instance_id, held = match.groups()
        subscribed = counts if names is None else [topic(name) for name in names[1:].split(",") if name]
        subscribers.append(Subscriber(member_id, instance_id, frozenset(subscribed)))
        current[member_id] = partitions(held or "")
    wanted = {each.member_id: partitions(text) for each, text in zip(subscribers, expected, strict=True)}
    return counts, subscribers, current, wanted


@pytest.mark.parametrize("line", UNIFORM.strip().splitlines())
def test_uniform_assigns_as_kafka_does(line: str) -> None:
    counts, members, current, expected = read_case(line)

    assert finish(assign_uniformly(members, counts, current)) == expected


@pytest.mark.parametrize("line", RANGE.strip().splitlines())
def test_range_assigns_as_kafka_does(line: str) -> None:
    counts, members, current, expected = read_case(line)

    assert finish(assign_ranges(members, counts, current)) == expected


@st.composite
def groups(draw: st.DrawFn, *, equal: bool) -> tuple[Mapping[bytes, int], list[Subscriber]]:
    counts = {topic(str(number)): draw(st.integers(1, 9)) for number in range(draw(st.integers(1, 5)))}
    some = st.just(frozenset(counts)) if equal else st.frozensets(st.sampled_from(sorted(counts)))
    members = [Subscriber(f"m{number}", None, draw(some)) for number in range(draw(st.integers(1, 8)))]
    subscribed = {each for member in members for each in member.topics}
    return {each: counts[each] for each in subscribed}, members


@pytest.mark.parametrize("name", ASSIGNORS)
@given(group=groups(equal=False), former=groups(equal=False))
def test_each_partition_has_one_member_that_subscribes_to_it(
    name: str,
    group: tuple[Mapping[bytes, int], list[Subscriber]],
    former: tuple[Mapping[bytes, int], list[Subscriber]],
) -> None:
    (counts, members), (former_counts, former_members) = group, former
    assign = ASSIGNORS[name]

    assignment = finish(assign(members, counts, finish(assign(former_members, former_counts, {}))))

    given_away = sorted(partition for held in assignment.values() for partition in held)
    assert given_away == [(each, index) for each in sorted(counts) for index in range(counts[each])]
    assert all(each in member.topics for member in members for each, _ in assignment[member.member_id])


@given(group=groups(equal=True), joins=st.booleans())
def test_uniform_is_even_and_moves_as_little_as_possible(
    group: tuple[Mapping[bytes, int], list[Subscriber]], joins: bool
) -> None:
    counts, members = group
    before = finish(assign_uniformly(members, counts, {}))
    others = [*members, Subscriber("new", None, frozenset(counts))] if joins else members[1:] or members

    after = finish(assign_uniformly(others, counts, before))

    sizes = [len(held) for held in after.values()]
    assert max(sizes) - min(sizes) <= 1
    for member in set(members) & set(others):
        kept = before[member.member_id] & after[member.member_id]
        assert len(kept) == min(len(before[member.member_id]), len(after[member.member_id]))


@given(group=groups(equal=False))
def test_uniform_assigns_the_same_again(group: tuple[Mapping[bytes, int], list[Subscriber]]) -> None:
    counts, members = group
    before = finish(assign_uniformly(members, counts, {}))

    assert finish(assign_uniformly(members, counts, before)) == before
