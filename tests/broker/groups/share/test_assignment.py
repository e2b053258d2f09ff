"""The assignor `simple` of share groups divides partitions evenly, and changes as little as possible."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.broker.event_loop.slices import finish
from millstream.broker.groups.share.assignment import assign_simply
from millstream.protocol import TopicIdPartition

T1, T2, T3 = (bytes([number]) * 16 for number in (1, 2, 3))
TOPICS = {"1": T1, "2": T2, "3": T3}
Assignment = dict[str, frozenset[TopicIdPartition]]

# Partitions of each topic, members with the topics that they subscribe to, and how many partitions each member gets.
# The numbers are those of Apache Kafka 4.3.
CASES = [
    ({T1: 3}, {"A": "1"}, [3]),
    ({T1: 1}, {"A": "1", "B": "1", "C": "1"}, [1, 1, 1]),
    ({T1: 3}, {"A": "1", "B": "1"}, [1, 2]),
    ({T1: 2}, {"A": "1", "B": "1", "C": "1"}, [1, 1, 2]),
    ({T1: 4}, {"A": "1", "B": "1", "C": "1"}, [1, 1, 2]),
    ({T1: 3, T2: 2}, {"A": "12", "B": "12"}, [2, 3]),
    ({T1: 3, T2: 2}, {"A": "12", "B": ""}, [0, 5]),
    ({T1: 3}, {}, []),
    ({}, {"A": "1"}, [0]),
]


def partitions(counts: dict[bytes, int]) -> frozenset[TopicIdPartition]:
    return frozenset((topic_id, index) for topic_id, count in counts.items() for index in range(count))


def subscriptions(members: dict[str, str]) -> dict[str, frozenset[bytes]]:
    return {member: frozenset(TOPICS[digit] for digit in topics) for member, topics in members.items()}


@pytest.mark.parametrize(("counts", "members", "sizes"), CASES)
def test_partitions_are_divided_as_in_kafka(
    counts: dict[bytes, int], members: dict[str, str], sizes: list[int]
) -> None:
    assignment = finish(assign_simply(subscriptions(members), partitions(counts), {}))

    assert sorted(len(assigned) for assigned in assignment.values()) == sizes
    assert assignment.keys() == members.keys()


def test_new_member_takes_only_what_it_needs() -> None:
    everything = partitions({T1: 3})

    assignment = finish(assign_simply(subscriptions({"A": "1", "B": "1"}), everything, {"A": everything}))

    assert (len(assignment["A"]), len(assignment["B"])) == (2, 1)
    assert assignment["A"] | assignment["B"] == everything


def test_topics_are_divided_separately_when_subscriptions_differ() -> None:
    members = subscriptions({"A": "1", "B": "2", "C": "12"})

    assignment = finish(assign_simply(members, partitions({T1: 4, T2: 2}), {}))

    assert Counter(topic_id for topic_id, _ in assignment["C"]) == {T1: 2, T2: 1}
    assert (len(assignment["A"]), len(assignment["B"])) == (2, 1)


@st.composite
def groups(draw: st.DrawFn) -> tuple[dict[str, frozenset[bytes]], dict[bytes, int], Assignment]:
    """Members, partition counts, and an assignment that was made for other members and partitions."""
    topics = frozenset(draw(st.lists(st.sampled_from((T1, T2, T3)), min_size=1, unique=True)))
    counts = {topic_id: draw(st.integers(1, 7)) for topic_id in topics}
    members = {f"m{number}": topics for number in range(draw(st.integers(1, 9)))}
    everything = st.sampled_from(sorted(partitions(dict.fromkeys(topics, 9))))
    current = {f"m{number}": frozenset(draw(st.lists(everything, max_size=12))) for number in range(12)}
    return members, counts, current


@given(groups())
def test_division_is_even_and_stable(group: tuple[dict[str, frozenset[bytes]], dict[bytes, int], Assignment]) -> None:
    members, counts, current = group
    everything = partitions(counts)

    assignment = finish(assign_simply(members, everything, current))

    members_of = Counter(partition for assigned in assignment.values() for partition in assigned)
    assert members_of == dict.fromkeys(everything, -(-len(members) // len(everything)))
    sizes = [len(assigned) for assigned in assignment.values()]
    assert max(sizes) - min(sizes) <= 1
    assert finish(assign_simply(members, everything, assignment)) == assignment
