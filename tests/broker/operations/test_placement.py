"""Plans for moving partitions: replicas are spread evenly, with few moves, and use many racks."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from millstream.broker.client.errors import ClientError
from millstream.broker.operations.balancing import balance_leaders
from millstream.broker.operations.placement import Assignments, Placement

NO_RACKS = {1: None, 2: None, 3: None, 4: None}


def after(before: Assignments, plan: Placement) -> Assignments:
    return {**before, **plan.changes()}


def counts(assignments: Assignments) -> Counter[int]:
    return Counter(node for replicas in assignments.values() for node in replicas)


def test_new_node_gets_its_share_and_each_topic_is_spread() -> None:
    before = {(topic, index): [1, 2, 3] for topic in ("a", "b") for index in range(4)}
    plan = Placement(before, NO_RACKS)
    plan.balance()

    balanced = after(before, plan)

    assert counts(balanced) == {1: 6, 2: 6, 3: 6, 4: 6}
    assert Counter(topic for (topic, _), replicas in balanced.items() if 4 in replicas) == {"a": 3, "b": 3}
    assert Counter(replicas[0] for replicas in balanced.values()) == {1: 2, 2: 2, 3: 2, 4: 2}


def test_balanced_partitions_do_not_move() -> None:
    plan = Placement({("a", 0): [1, 2], ("a", 1): [2, 3], ("a", 2): [3, 1]}, {1: None, 2: None, 3: None})
    plan.balance()
    assert plan.changes() == {}


def test_replacement_takes_the_place_of_the_drained_replica() -> None:
    plan = Placement({("a", 0): [1, 2], ("a", 1): [2, 3]}, NO_RACKS)
    plan.place([("a", 0), ("a", 1)], {1, 3, 4})
    assert plan.changes() == {("a", 0): [1, 4], ("a", 1): [4, 3]}


def test_number_of_replicas_is_raised_and_lowered() -> None:
    plan = Placement({("a", 0): [1], ("b", 0): [1, 2, 3]}, NO_RACKS)
    plan.place([("a", 0)], NO_RACKS, replica_count=3)
    plan.place([("b", 0)], NO_RACKS, replica_count=1)
    assert plan.changes() == {("a", 0): [1, 4, 2], ("b", 0): [1]}


def test_new_replica_goes_to_a_rack_without_one() -> None:
    plan = Placement({("a", 0): [1, 2]}, {1: "x", 3: "x", 4: "y"})
    plan.place([("a", 0)], {1, 3, 4})
    assert plan.changes() == {("a", 0): [1, 4]}


def test_too_few_nodes_are_refused_with_advice() -> None:
    plan = Placement({("a", 0): [1, 2]}, {1: None, 2: None})
    with pytest.raises(ClientError, match=r"a-0 needs 2 nodes .* only these can be used: 1. Add a node"):
        plan.place([("a", 0)], {1})
    with pytest.raises(ClientError, match=r"there is no other one\. Add a node$"):
        plan.place([("a", 0)], set())


@given(st.data())
def test_balancing_keeps_replicas_distinct_and_their_number(data: st.DataObject) -> None:
    racks = {node: data.draw(st.sampled_from(["x", "y", None])) for node in range(1, 6)}
    replicas = st.lists(st.sampled_from([*racks, 9]), min_size=1, max_size=4, unique=True)
    before = {("t", index): data.draw(replicas) for index in range(data.draw(st.integers(0, 12)))}
    plan = Placement(before, racks)

    plan.balance()

    for key, moved in after(before, plan).items():
        assert len(set(moved)) == len(moved) == len(before[key])
        assert len({racks.get(node) for node in moved}) >= len({racks.get(node) for node in before[key]})


def spread(assignments: Assignments, nodes: range, counted: slice = slice(None)) -> int:
    """The difference between the node with the most and the one with the fewest replicas."""
    totals = Counter(node for replicas in assignments.values() for node in replicas[counted])
    return max(totals[node] for node in nodes) - min(totals[node] for node in nodes)


@st.composite
def grown_clusters(draw) -> tuple[Assignments, range]:
    """Topics that are anywhere on some nodes, and all nodes, of which up to three are new."""
    old = range(draw(st.integers(1, 5)))
    nodes, rng = range(len(old) + draw(st.integers(0, 3))), draw(st.randoms(use_true_random=True))
    shapes = draw(st.lists(st.tuples(st.integers(1, 12), st.integers(1, min(3, len(old)))), min_size=1, max_size=7))
    topics = {f"t{number}": shape for number, shape in enumerate(shapes)}
    if draw(st.booleans()):
        topics["__consumer_offsets"] = (50, min(3, len(old)))
    return {
        (topic, index): rng.sample(old, replicas)
        for topic, (count, replicas) in topics.items()
        for index in range(count)
    }, nodes


@given(grown_clusters())
def test_balancing_evens_out_each_topic_and_then_the_whole(cluster: tuple[Assignments, range]) -> None:
    before, nodes = cluster
    plan = Placement(before, dict.fromkeys(nodes))

    plan.balance()

    balanced = after(before, plan)
    for topic in {topic for topic, _ in before}:
        own = {key: replicas for key, replicas in balanced.items() if key[0] == topic}
        assert max(spread(own, nodes), spread(own, nodes, slice(1))) <= 1
    of_users = {key: replicas for key, replicas in balanced.items() if key[0] != "__consumer_offsets"}
    assert max(spread(of_users, nodes), spread(balanced, nodes)) <= 1
    # A node must lead every partition of which it has the only replica, so mixed replication factors limit this.
    assert spread(of_users, nodes, slice(1)) <= len({len(replicas) for replicas in of_users.values()})
    assert spread(balanced, nodes, slice(1)) <= 1 + len({len(replicas) for replicas in balanced.values()})
    again = Placement(balanced, dict.fromkeys(nodes))
    again.balance()
    assert again.changes() == {}


def test_fourth_node_gets_only_its_share_of_small_topics() -> None:
    sizes = {"orders": 3, "payments": 3, "stock": 3, "visits": 3, "__consumer_offsets": 50}
    before = {(topic, index): [1, 2, 3] for topic, count in sizes.items() for index in range(count)}
    before |= {("scratch", index): [index + 1] for index in range(3)}
    plan = Placement(before, NO_RACKS)

    plan.balance()

    copied = Counter(key[0] for key, replicas in plan.changes().items() for node in replicas if node not in before[key])
    assert sorted(copied[topic] for topic in ("orders", "payments", "stock", "visits")) == [2, 2, 2, 3]
    assert (copied["scratch"], copied["__consumer_offsets"]) == (0, 38)


def test_leadership_passes_through_a_node_that_has_its_share() -> None:
    before = {("a", 0): [1, 2], ("a", 1): [1, 2], ("a", 2): [2, 3], ("a", 3): [3, 4]}

    balance_leaders(before, NO_RACKS)

    assert sorted(replicas[0] for replicas in before.values()) == [1, 2, 3, 4]


def test_balancing_leaves_out_only_partitions_without_a_leader() -> None:
    before = {("a", index): [1, 9] for index in range(5)}
    plan = Placement(before, NO_RACKS, leaderless=[("a", 0)])

    plan.balance()

    assert (plan.left_out, len(plan.changes()), ("a", 0) in plan.changes()) == ([("a", 0)], 3, False)


def test_only_a_node_that_exists_can_be_drained() -> None:
    plan = Placement({("a", 0): [7]}, NO_RACKS, stopped=[8])

    for node in (1, 7, 8):  # empty, unregistered with a replica, and stopped
        plan.drain(node, NO_RACKS)
    with pytest.raises(ClientError, match="there is no node 9"):
        plan.drain(9, NO_RACKS)


def test_replicas_are_on_different_machines_if_possible() -> None:
    machines = {1: "a", 1001: "a", 2: "b", 1002: "b"}
    nodes = dict.fromkeys(machines)
    plan = Placement({("a", index): [1, 2] for index in range(8)}, nodes, machines)
    plan.balance()
    after = [plan.changes().get(("a", index), [1, 2]) for index in range(8)]
    assert all({machines[node] for node in replicas} == {"a", "b"} for replicas in after)
    assert Counter(node for replicas in after for node in replicas) == dict.fromkeys(machines, 4)

    plan = Placement({("a", 0): [1]}, nodes, machines)
    plan.place([("a", 0)], list(nodes), replica_count=2)
    ((_, added),) = plan.changes().values()
    assert machines[added] == "b"


def test_nodes_on_one_machine_are_drained_together() -> None:
    plan = Placement({}, NO_RACKS, {1: "a", 1001: "a", 2: "b"})
    assert (plan.nodes_with(1001), plan.nodes_with(2), plan.nodes_with(3)) == ({1, 1001}, {2}, {3})
