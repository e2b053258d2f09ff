"""DescribeGroups, ListGroups and DeleteGroups."""

from __future__ import annotations

from support.groups import GroupWorld, subscription

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.groups import ListGroupsRequest


def listed(world: GroupWorld, *, states: list[str] | None = None, types: list[str] | None = None) -> dict[str, str]:
    request = ListGroupsRequest(states_filter=states or [], types_filter=types or [])
    asked = world.ask(world.coordinator.administration.list_groups(request))
    assert asked.error is ErrorCode.NONE
    return {group.group_id: group.group_state for group in asked.response.groups}


def delete(world: GroupWorld, *groups: str) -> dict[str, ErrorCode]:
    results = world.ask(world.coordinator.administration.delete_groups(groups)).response
    return {result.group_id: ErrorCode(result.error_code) for result in results}


def test_describe_returns_members_and_protocol_of_a_stable_group(world: GroupWorld) -> None:
    (only,) = world.stable_group(1, client="reader")
    described = world.described()
    assert (described.group_state, described.protocol_type, described.protocol_data) == ("Stable", "consumer", "range")
    (member,) = described.members
    assert (member.client_id, member.client_host) == ("reader", "/10.0.0.1")
    assert (member.member_metadata, member.member_assignment) == (subscription("orders"), only.member_id.encode())


def test_describe_returns_no_metadata_before_the_group_is_stable(world: GroupWorld) -> None:
    joined = world.join(version=3).response
    described = world.described()
    assert (described.group_state, described.protocol_data) == ("CompletingRebalance", "")
    assert [(m.member_id, m.member_metadata) for m in described.members] == [(joined.member_id, b"")]


def test_describe_returns_dead_for_an_unknown_group(world: GroupWorld) -> None:
    described = world.described("nobody")
    assert (described.group_id, described.group_state, described.error_code) == ("nobody", "Dead", ErrorCode.NONE)


def test_list_groups_filters_by_state_and_type(world: GroupWorld) -> None:
    world.stable_group(1, group="busy")
    world.commit(1, group="simple")
    assert listed(world) == {"busy": "Stable", "simple": "Empty"}
    assert listed(world, states=["stable"]) == {"busy": "Stable"}
    assert listed(world, states=[" EMPTY ", "Dead"]) == {"simple": "Empty"}
    assert listed(world, types=["Classic"]) == {"busy": "Stable", "simple": "Empty"}
    assert listed(world, types=["consumer"]) == {}


def test_deleting_an_empty_group_deletes_its_offsets(world: GroupWorld) -> None:
    (only,) = world.stable_group()
    only.commit(5)
    world.leave(only.member_id)
    assert delete(world, "g") == {"g": ErrorCode.NONE}
    assert (world.state(), world.committed()) == ("Dead", {})
    world.reload()
    assert (world.state(), world.committed()) == ("Dead", {})


def test_delete_groups_refuses_groups_with_members(world: GroupWorld) -> None:
    world.stable_group(1, group="busy")
    world.commit(1, group="simple")
    assert delete(world, "busy", "simple", "nobody", "simple") == {
        "busy": ErrorCode.NON_EMPTY_GROUP,
        "simple": ErrorCode.NONE,
        "nobody": ErrorCode.GROUP_ID_NOT_FOUND,
    }
    assert listed(world) == {"busy": "Stable"}


def test_delete_groups_deletes_nothing_when_the_append_fails(world: GroupWorld) -> None:
    world.commit(1)
    world.partition.refuse_with = ErrorCode.NOT_ENOUGH_REPLICAS
    assert delete(world, "g") == {"g": ErrorCode.COORDINATOR_NOT_AVAILABLE}
    assert world.committed() == {("orders", 0): 1}


def test_deleted_group_can_be_created_again(world: GroupWorld) -> None:
    world.commit(1)
    delete(world, "g")
    assert world.stable_group()[0].generation == 1


def test_group_apis_return_not_coordinator_after_the_partition_moved(world: GroupWorld) -> None:
    world.coordinator.on_resigned(0)
    assert world.described().error_code == ErrorCode.NOT_COORDINATOR
    assert delete(world, "g") == {"g": ErrorCode.NOT_COORDINATOR}
    assert listed(world) == {}


def test_groups_stay_loaded_when_their_coordinator_enters_a_new_epoch(world: GroupWorld) -> None:
    world.commit(1)
    world.partition.log.read_error = ErrorCode.KAFKA_STORAGE_ERROR
    world.coordinator.on_elected(world.partition, 7)
    assert list(listed(world)) == ["g"]


def test_list_groups_returns_an_error_while_a_partition_is_not_loaded(world: GroupWorld) -> None:
    world.partition.hold()
    world.commit(1)
    world.partition.log.read_error = ErrorCode.KAFKA_STORAGE_ERROR
    world.coordinator.on_resigned(world.partition.index)
    world.coordinator.on_elected(world.partition, 7)
    for code in (ErrorCode.COORDINATOR_LOAD_IN_PROGRESS, ErrorCode.COORDINATOR_NOT_AVAILABLE):
        asked = world.ask(world.coordinator.administration.list_groups(ListGroupsRequest()))
        assert asked.error is code
        world.partition.release()
        world.loop.settle()
