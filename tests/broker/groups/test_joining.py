"""JoinGroup: accepted and rejected members, and their member ids."""

from __future__ import annotations

import pytest
from support.groups import GroupWorld, subscription

from millstream.broker.groups.classic.joining import PROTOCOLS_BYTES_MAX, PROTOCOLS_MAX
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.groups import JoinGroupRequest, JoinGroupRequestProtocol


def test_new_member_gets_its_member_id_before_it_joins(world: GroupWorld) -> None:
    """KIP-394: otherwise every retry of a client that got no response would add another member."""
    asked = world.join(client="reader")
    assert asked.error is ErrorCode.MEMBER_ID_REQUIRED
    assert asked.response.member_id == "reader-id1"
    assert world.described().members == []


def test_new_member_joins_with_one_request_before_v4(world: GroupWorld) -> None:
    joined = world.join(version=3)
    assert joined.error is ErrorCode.NONE
    assert joined.response.generation_id == 1
    assert world.state() == "CompletingRebalance"


def test_unused_member_id_expires_after_the_session_timeout(world: GroupWorld) -> None:
    member_id = world.join(session_ms=7000).response.member_id
    world.advance(6999)
    assert member_id in world.group().pending_members
    world.advance(1)
    assert world.join(member_id).error is ErrorCode.UNKNOWN_MEMBER_ID


def test_join_returns_an_error_when_the_group_id_is_empty(world: GroupWorld) -> None:
    assert world.join(group="").error is ErrorCode.INVALID_GROUP_ID


@pytest.mark.parametrize("session_ms", [5999, 1_800_001])
def test_join_returns_an_error_when_the_session_timeout_is_out_of_range(world: GroupWorld, session_ms: int) -> None:
    assert world.join(session_ms=session_ms).error is ErrorCode.INVALID_SESSION_TIMEOUT


@pytest.mark.parametrize(
    "protocols",
    [{"range": b"x" * PROTOCOLS_BYTES_MAX, "sticky": b"x"}, {str(n): b"" for n in range(PROTOCOLS_MAX + 1)}],
)
def test_join_fails_when_the_metadata_of_the_member_is_too_large(
    world: GroupWorld, protocols: dict[str, bytes]
) -> None:
    """Members stay in memory until their session timeout, also if they disconnect."""
    assert world.join(protocols=protocols, version=3).error is ErrorCode.INVALID_REQUEST
    assert not world.shard.groups


def test_join_with_a_member_id_fails_when_the_group_is_unknown(world: GroupWorld) -> None:
    asked = world.join("somebody")
    assert asked.error is ErrorCode.UNKNOWN_MEMBER_ID
    assert asked.response.member_id == "somebody"
    assert not world.shard.groups


def test_join_with_an_unknown_member_id_fails(world: GroupWorld) -> None:
    world.stable_group()
    assert world.join("somebody").error is ErrorCode.UNKNOWN_MEMBER_ID


@pytest.mark.parametrize(("protocol_type", "protocols"), [("", {"range": b""}), ("consumer", {})])
def test_first_member_must_have_a_protocol(world: GroupWorld, protocol_type: str, protocols: dict[str, bytes]) -> None:
    asked = world.join(protocol_type=protocol_type, protocols=protocols)
    assert asked.error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL
    assert not world.shard.groups


def test_join_fails_when_the_protocol_type_differs_from_the_groups(world: GroupWorld) -> None:
    world.stable_group()
    assert world.join(protocol_type="connect").error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL


def test_join_fails_without_a_protocol_that_all_members_support(world: GroupWorld) -> None:
    world.stable_group(2)
    asked = world.join(protocols={"sticky": b""})
    assert asked.error is ErrorCode.INCONSISTENT_GROUP_PROTOCOL


def test_group_chooses_the_protocol_that_most_members_prefer(world: GroupWorld) -> None:
    first = world.join(version=3, protocols={"range": b"r", "sticky": b"s"}).response
    second = world.join(version=3, protocols={"sticky": b"s", "range": b"r"})
    third = world.join(version=3, protocols={"sticky": b"s", "range": b"r", "own": b"o"})
    rejoined = world.join(first.member_id, version=3, protocols={"range": b"r", "sticky": b"s"})
    assert {asked.response.protocol_name for asked in (rejoined, second, third)} == {"sticky"}


def test_join_succeeds_when_a_member_sends_a_protocol_twice(world: GroupWorld) -> None:
    protocols = [JoinGroupRequestProtocol(name="range", metadata=data) for data in (b"first", b"second")]
    request = JoinGroupRequest(
        group_id="g", session_timeout_ms=10_000, protocol_type="consumer", protocols=protocols, member_id=""
    )
    joined = world.ask(world.coordinator.classic.join(world.context(3), request)).response
    assert (joined.generation_id, joined.members[0].metadata) == (1, b"first")


def test_only_the_leader_gets_the_members(world: GroupWorld) -> None:
    leader, follower = world.stable_group(2)
    leader.join()
    again = world.join(follower.member_id)
    assert leader.joining is not None
    members = leader.joining.response.members
    assert [(m.member_id, m.metadata) for m in members] == [
        (leader.member_id, subscription("orders")),
        (follower.member_id, subscription("orders")),
    ]
    assert again.response.members == []
    assert again.response.leader == leader.member_id


def test_join_fails_when_the_group_is_full(make_world: object) -> None:
    world = make_world(group_max_size=2)  # type: ignore[operator]
    world.stable_group(2)
    asked = world.join()
    assert asked.error is ErrorCode.GROUP_MAX_SIZE_REACHED
    assert asked.response.member_id == ""


def test_group_size_counts_joined_members_during_a_rebalance(make_world: object) -> None:
    world = make_world(group_max_size=1, group_initial_rebalance_delay_ms=1000)  # type: ignore[operator]
    first = world.join(version=3)
    assert first.is_waiting
    assert world.join(version=3).error is ErrorCode.GROUP_MAX_SIZE_REACHED
    world.advance(1000)
    assert first.error is ErrorCode.NONE


def test_pending_member_is_removed_when_the_group_is_full(make_world: object) -> None:
    world = make_world(group_max_size=1)  # type: ignore[operator]
    pending = world.join().response.member_id
    world.stable_group(1, version=3)
    assert world.join(pending).error is ErrorCode.GROUP_MAX_SIZE_REACHED
    assert world.group().pending_members == set()


def test_follower_gets_the_current_generation_when_it_rejoins_unchanged(world: GroupWorld) -> None:
    leader, follower = world.stable_group(2)
    asked = world.join(follower.member_id)
    assert asked.error is ErrorCode.NONE
    assert asked.response.generation_id == leader.generation
    assert asked.response.leader == leader.member_id
    assert world.state() == "Stable"


def test_follower_starts_a_rebalance_when_it_rejoins_with_new_metadata(world: GroupWorld) -> None:
    leader, follower = world.stable_group(2)
    assert world.join(follower.member_id, protocols={"range": subscription("payments")}).is_waiting
    assert leader.heartbeat() is ErrorCode.REBALANCE_IN_PROGRESS


def test_leader_starts_a_rebalance_when_it_rejoins_a_stable_group(world: GroupWorld) -> None:
    """Only the leader notices new partitions, and its metadata does not change with them."""
    leader, follower = world.stable_group(2)
    assert world.join(leader.member_id).is_waiting
    assert follower.heartbeat() is ErrorCode.REBALANCE_IN_PROGRESS


def test_repeated_join_gets_the_same_response(world: GroupWorld) -> None:
    joined = world.join(version=3).response
    again = world.join(joined.member_id)
    assert again.response == joined


def test_second_join_of_a_member_ends_its_first(world: GroupWorld) -> None:
    """The client timed out and joined again on another connection. Its first request must still get a response."""
    leader, follower = world.stable_group(2)
    first = world.join(leader.member_id)
    second = world.join(leader.member_id)
    assert first.error is ErrorCode.REBALANCE_IN_PROGRESS
    assert second.is_waiting
    world.join(follower.member_id)
    assert second.error is ErrorCode.NONE


def test_rejoin_fails_after_the_member_left_and_the_group_is_empty(world: GroupWorld) -> None:
    (only,) = world.stable_group()
    world.leave(only.member_id)
    assert world.state() == "Empty"
    assert world.join(only.member_id).error is ErrorCode.UNKNOWN_MEMBER_ID


def test_join_of_a_new_group_waits_until_the_group_is_committed(world: GroupWorld) -> None:
    world.partition.hold()
    asked = world.join()
    assert asked.is_waiting
    world.partition.release()
    world.loop.settle()
    assert asked.error is ErrorCode.MEMBER_ID_REQUIRED
    assert "g" in world.fresh_shard().groups


def test_group_is_not_created_when_the_append_fails(world: GroupWorld) -> None:
    world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    assert world.join().error is ErrorCode.COORDINATOR_NOT_AVAILABLE
    assert not world.shard.groups
