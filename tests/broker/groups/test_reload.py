"""The state of a group after the coordinator is loaded again from the log."""

from __future__ import annotations

from support.groups import GroupWorld

from millstream.protocol.errors import ErrorCode


def test_stable_group_continues_after_a_reload(world: GroupWorld) -> None:
    leader, follower = world.stable_group(2)
    leader.commit(5)
    world.reload()
    assert leader.heartbeat() is follower.heartbeat() is ErrorCode.NONE
    assert world.sync(follower.member_id, follower.generation).response.assignment == follower.member_id.encode()
    assert leader.commit(6) is ErrorCode.NONE
    assert world.committed() == {("orders", 0): 6}


def test_sessions_restart_after_a_reload(world: GroupWorld) -> None:
    (only,) = world.stable_group()
    world.advance(9_000)
    world.reload()
    world.advance(9_999)
    assert only.heartbeat() is ErrorCode.NONE
    world.advance(10_000)
    assert world.state() == "Empty"


def test_empty_group_stays_empty_after_a_reload(world: GroupWorld) -> None:
    (only,) = world.stable_group()
    world.leave(only.member_id)
    world.reload()
    assert world.state() == "Empty"
    assert world.stable_group()[0].generation == only.generation + 2


def test_group_returns_to_its_last_generation_when_a_reload_interrupts_joining(world: GroupWorld) -> None:
    leader, follower = world.stable_group(2)
    leader.join()
    world.reload()
    assert leader.joining is not None
    assert leader.joining.error is ErrorCode.NOT_COORDINATOR
    assert world.state() == "Stable"
    assert follower.heartbeat() is ErrorCode.NONE


def test_generation_without_assignment_is_lost_in_a_reload(world: GroupWorld) -> None:
    leader, follower = world.stable_group(2)
    leader.join()
    follower.join()
    leader.take_join()
    follower.take_join()
    waiting = world.sync(follower.member_id, follower.generation)
    world.reload()
    assert waiting.error is ErrorCode.NOT_COORDINATOR
    assert world.state() == "Stable"
    assert leader.heartbeat() is ErrorCode.ILLEGAL_GENERATION, "members rejoin"
    for consumer in (leader, follower):
        consumer.join()
    world.settle_group([leader, follower])
    assert leader.heartbeat() is ErrorCode.NONE


def test_pending_members_are_lost_in_a_reload(world: GroupWorld) -> None:
    world.stable_group()
    pending = world.join().response.member_id
    world.reload()
    assert world.join(pending).error is ErrorCode.UNKNOWN_MEMBER_ID


def test_deleted_group_stays_deleted_after_a_reload(world: GroupWorld) -> None:
    world.commit(5)
    world.ask(world.coordinator.administration.delete_groups(["g"]))
    world.reload()
    assert world.state() == "Dead"


def test_compacted_log_loads_the_same_state(world: GroupWorld) -> None:
    leader, _ = world.stable_group(2)
    for offset in range(20):
        leader.commit(offset, partitions=[offset % 3])
    world.commit(1, group="gone")
    world.ask(world.coordinator.administration.delete_groups(["gone"]))
    before = (world.committed(), world.described())
    world.partition.log.compact()
    world.reload()
    assert (world.committed(), world.described()) == before


def test_reload_restores_the_members_of_the_last_generation(world: GroupWorld) -> None:
    first, second = world.stable_group(2)
    world.leave(first.member_id)
    second.join()
    world.settle_group([second])
    newcomer, third = world.stable_group(0), second
    assert newcomer == []
    world.reload()
    assert [member.member_id for member in world.described().members] == [third.member_id]
    assert third.heartbeat() is ErrorCode.NONE


def test_group_shrinks_after_a_reload_with_a_lower_size_limit(world: GroupWorld) -> None:
    consumers = world.stable_group(3)
    world.settings["group.max.size"] = "2"
    world.reload()
    assert world.state() == "PreparingRebalance"
    answers = [world.join(consumer.member_id) for consumer in consumers]
    assert answers[2].error is ErrorCode.GROUP_MAX_SIZE_REACHED
    assert [asked.error for asked in answers[:2]] == [ErrorCode.NONE, ErrorCode.NONE]


def test_only_heartbeats_succeed_while_the_coordinator_is_loading(world: GroupWorld) -> None:
    (only,) = world.stable_group()
    world.coordinator.close()
    world.partition.hold()
    world.partition.high_watermark = 0
    world.coordinator = world._new_coordinator()
    assert only.heartbeat() is ErrorCode.NONE
    assert only.commit(1) is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    assert world.join().error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    assert world.sync(only.member_id, 1).error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    assert world.leave(only.member_id).error is ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    assert world.described().error_code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
    world.coordinator.on_topics_deleted({"orders": b"o" * 16})
    world.partition.release()
    world.loop.settle()
    assert only.heartbeat() is ErrorCode.NONE
    assert only.commit(1) is ErrorCode.NONE
