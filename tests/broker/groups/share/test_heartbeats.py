"""Members of a share group (KIP-932) join, share partitions and leave, as in Apache Kafka 4.4."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

import pytest
from support.groups import GroupWorld
from support.groups.share_members import JOIN, LEAVE, ShareMember, share_group

from millstream.broker.groups.common.group import AssignedGroup
from millstream.broker.groups.share.group import ShareGroupState
from millstream.protocol.errors import ErrorCode

SESSION_TIMEOUT_MS = 45_000


def test_first_member_gets_all_partitions_with_its_first_heartbeat(world: GroupWorld) -> None:
    """Kafka answers the first heartbeat without partitions."""
    member = ShareMember(world, "A", "orders")

    assert member.heartbeat() is ErrorCode.NONE
    assert (member.epoch, member.partitions()) == (3, [0, 1, 2, 3])
    assert world.share_states.states["g", (world.topics["orders"].topic_id, 0)] == (2, -1)


def test_members_share_partitions_when_there_are_more_members(world: GroupWorld) -> None:
    world.set_topic("orders", 1)
    members = [ShareMember(world, name, "orders") for name in "ABC"]

    for member in members:
        member.heartbeat()

    assert [member.partitions() for member in members] == [[0], [0], [0]]


def test_partitions_move_to_a_new_member_at_once(world: GroupWorld) -> None:
    first, second = ShareMember(world, "A", "orders"), ShareMember(world, "B", "orders")
    first.heartbeat()

    second.heartbeat()
    assert len(second.partitions()) == 2
    first.heartbeat()

    assert sorted(first.partitions() + second.partitions()) == [0, 1, 2, 3]


def test_heartbeat_without_news_writes_nothing(world: GroupWorld) -> None:
    member = ShareMember(world, "A", "orders")
    member.heartbeat()
    member.heartbeat()
    records = len(world.partition.log.records())

    response = member.send().response

    assert (response.member_epoch, response.assignment, len(world.partition.log.records())) == (3, None, records)


def test_lost_response_can_be_repeated_with_the_previous_epoch(world: GroupWorld) -> None:
    first, second = ShareMember(world, "A", "orders"), ShareMember(world, "B", "orders")
    first.heartbeat()
    second.heartbeat()
    first.send()  # the response with the new epoch is lost

    assert first.send(epoch=first.epoch).error is ErrorCode.NONE
    assert first.send(epoch=first.epoch - 1).error is ErrorCode.FENCED_MEMBER_EPOCH
    assert first.send(epoch=9).error is ErrorCode.FENCED_MEMBER_EPOCH


def test_member_may_join_again_at_any_time(world: GroupWorld) -> None:
    member = ShareMember(world, "A", "orders")
    member.heartbeat()
    member.epoch = JOIN

    assert member.heartbeat() is ErrorCode.NONE
    assert (member.epoch, member.partitions()) == (3, [0, 1, 2, 3])


def test_group_is_empty_after_its_last_member_has_left(world: GroupWorld) -> None:
    member = ShareMember(world, "A", "orders")
    member.heartbeat()

    assert member.leave() is ErrorCode.NONE
    assert share_group(world).state is ShareGroupState.EMPTY
    assert member.leave() is ErrorCode.UNKNOWN_MEMBER_ID


def test_member_without_heartbeats_is_removed(world: GroupWorld) -> None:
    lost, other = ShareMember(world, "A", "orders"), ShareMember(world, "B", "orders")
    lost.heartbeat()
    other.heartbeat()
    for _ in range(3):
        world.advance(SESSION_TIMEOUT_MS // 2)
        other.heartbeat()

    assert other.partitions() == [0, 1, 2, 3]
    assert lost.heartbeat() is ErrorCode.UNKNOWN_MEMBER_ID


def test_members_have_a_full_session_after_a_failover(world: GroupWorld) -> None:
    member = ShareMember(world, "A", "orders")
    member.heartbeat()
    world.advance(SESSION_TIMEOUT_MS - 1_000)

    world.reload()
    world.advance(SESSION_TIMEOUT_MS - 1_000)

    assert member.heartbeat() is ErrorCode.NONE
    assert member.partitions() == [0, 1, 2, 3]


def test_full_group_refuses_new_members(make_world: Callable[..., GroupWorld]) -> None:
    world = make_world(group_share_max_size=1)
    first = ShareMember(world, "A", "orders")
    first.heartbeat()

    assert ShareMember(world, "B", "orders").heartbeat() is ErrorCode.GROUP_MAX_SIZE_REACHED
    assert first.heartbeat() is ErrorCode.NONE


def test_new_partitions_and_topics_are_assigned(world: GroupWorld) -> None:
    member = ShareMember(world, "A", "orders", "later")
    member.heartbeat()
    world.set_topic("orders", 6)
    world.set_topic("later", 1, b"\2" * 16)

    member.heartbeat()

    assert (member.partitions(), member.partitions("later")) == ([0, 1, 2, 3, 4, 5], [0])


def test_unsubscribed_partitions_are_taken_at_once(world: GroupWorld) -> None:
    world.set_topic("payments", 2, b"\2" * 16)
    member = ShareMember(world, "A", "orders", "payments")
    member.heartbeat()

    member.subscribe("payments")

    assert (member.partitions(), member.partitions("payments")) == ([], [0, 1])


def test_members_of_a_large_group_that_join_together_share_its_partitions(
    world: GroupWorld, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(AssignedGroup, "size_at_once", 0)
    members = [ShareMember(world, name, "orders") for name in "AB"]
    joining = [member.begin(topics=["orders"]) for member in members]

    world.loop.settle()
    assert [member.take(asked) for member, asked in zip(members, joining, strict=True)] == [ErrorCode.NONE] * 2
    for member in members:
        member.heartbeat()

    assert [len(member.partitions()) for member in members] == [2, 2]


# --- share states --------------------------------------------------------------------------------------------------


def test_member_joins_without_partitions_when_the_share_coordinator_fails(world: GroupWorld) -> None:
    member = ShareMember(world, "A", "orders")
    world.share_states.error = ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert (member.heartbeat(), member.partitions()) == (ErrorCode.NONE, [])
    world.share_states.error = ErrorCode.NONE

    member.heartbeat()

    assert member.partitions() == [0, 1, 2, 3]


@pytest.mark.parametrize("unavailable", range(6))
def test_only_added_partitions_begin_at_offset_0_when_one_share_coordinator_fails(
    world: GroupWorld, unavailable: int
) -> None:
    member = ShareMember(world, "A", "orders")

    for partitions in (4, 6):
        world.set_topic("orders", partitions)
        world.share_states.unavailable = {unavailable}
        member.heartbeat()
        world.share_states.unavailable = set()
        member.heartbeat()

    assert member.partitions() == [0, 1, 2, 3, 4, 5]
    assert [start for _, (_, start) in sorted(world.share_states.states.items())] == [-1, -1, -1, -1, 0, 0]


def test_added_partitions_get_their_state_without_members_when_the_coordinator_is_loading(world: GroupWorld) -> None:
    member = ShareMember(world, "A", "orders")
    member.heartbeat()
    member.leave()
    world.coordinator.on_resigned(world.partition.index)
    world.coordinator.on_elected(world.partition, 1)

    world.set_topic("orders", 6)
    world.coordinator.on_partitions_added({world.topics["orders"].topic_id})
    world.loop.settle()

    assert [start for _, (_, start) in sorted(world.share_states.states.items())] == [-1, -1, -1, -1, 0, 0]


def test_second_member_waits_for_the_share_states_of_the_first(world: GroupWorld) -> None:
    world.share_states.paused = asyncio.Event()
    first, second = ShareMember(world, "A", "orders"), ShareMember(world, "B", "orders")
    joining = [first.send(topics=["orders"]), second.send(topics=["orders"])]
    assert [asked.is_waiting for asked in joining] == [True, True]

    world.share_states.paused.set()
    world.loop.settle()

    assert [first.take(joining[0]), second.take(joining[1])] == [ErrorCode.NONE] * 2
    assert sorted(first.partitions() + second.partitions()) == [0, 1, 2, 3]


def test_share_states_are_created_again_when_the_coordinator_failed_before_it_knew_them(world: GroupWorld) -> None:
    world.share_states.paused = asyncio.Event()
    member = ShareMember(world, "A", "orders")
    member.send(topics=["orders"])
    world.reload()
    world.share_states.paused.set()
    world.loop.settle()

    member.heartbeat()

    assert member.partitions() == [0, 1, 2, 3]


# --- errors --------------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("group", "member_id", "epoch", "topics"),
    [
        ("", "A", JOIN, ["orders"]),
        ("g", "", JOIN, ["orders"]),
        ("g", "A" * 37, JOIN, ["orders"]),
        ("g", "A", -2, None),
        ("g", "A", JOIN, None),
        ("g", "A", JOIN, []),
    ],
)
def test_incomplete_request_is_invalid(
    world: GroupWorld, group: str, member_id: str, epoch: int, topics: list[str] | None
) -> None:
    member = ShareMember(world, member_id, group=group)

    assert member.send(epoch, topics).error is ErrorCode.INVALID_REQUEST


def test_only_a_join_creates_a_group(world: GroupWorld) -> None:
    assert ShareMember(world, "A", "orders").send(epoch=3).error is ErrorCode.GROUP_ID_NOT_FOUND
    assert ShareMember(world, "A", "orders").send(epoch=LEAVE).error is ErrorCode.GROUP_ID_NOT_FOUND


def test_groups_of_other_protocols_are_refused(world: GroupWorld) -> None:
    world.stable_group(group="classic")
    world.commit(5, group="offsets")

    for group in ("classic", "offsets"):
        assert ShareMember(world, "A", "orders", group=group).heartbeat() is ErrorCode.GROUP_ID_NOT_FOUND


def test_share_group_is_never_replaced(world: GroupWorld) -> None:
    """Its share states would be forgotten."""
    member = ShareMember(world, "A", "orders")
    member.heartbeat()
    member.leave()

    assert world.join().error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    assert world.commit(5).error is ErrorCode.GROUP_ID_NOT_FOUND
    world.advance(1_000_000)
    assert share_group(world).is_empty


def test_assignment_that_waits_for_its_interval_includes_new_partitions(world: GroupWorld) -> None:
    """The epochs are those of Kafka."""
    world.group_configs["g"] = {"share.assignment.interval.ms": "1000"}
    member = ShareMember(world, "A", "later")
    member.heartbeat()
    world.set_topic("later", 2, b"\x07" * 16)
    member.heartbeat()
    assert (member.epoch, member.partitions("later")) == (2, [])

    world.advance(1_000)
    member.heartbeat()

    assert (member.epoch, member.partitions("later")) == (3, [0, 1])


def test_member_loses_a_deleted_topic_before_the_next_assignment(world: GroupWorld) -> None:
    world.set_topic("jobs", 2, b"\x07" * 16)
    member = ShareMember(world, "A", "jobs")
    member.heartbeat()
    world.group_configs["g"] = {"share.assignment.interval.ms": "1000"}
    epoch = member.epoch

    world.set_topic("jobs", 0)
    member.heartbeat()

    assert (member.epoch, dict(share_group(world).members["A"].assigned)) == (epoch, {})
