"""OffsetCommit, OffsetFetch and OffsetDelete."""

from __future__ import annotations

from typing import Any

import pytest
from support.groups import GroupWorld, subscription

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.committed_offsets import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)

TOPIC_ID, OTHER_ID = b"\x01" * 16, b"\x02" * 16


def fetch(world: GroupWorld, *partitions: int, topic_id: bytes = bytes(16), group: str = "g") -> list[Any]:
    topics = [OffsetFetchRequestTopics(name="orders", topic_id=topic_id, partition_indexes=list(partitions))]
    asked = world.ask(world.fetch_offsets(OffsetFetchRequestGroup(group_id=group, topics=topics)))
    assert asked.error is ErrorCode.NONE
    return list(asked.response.topics[0].partitions)


def test_member_fetches_the_offset_that_it_committed(world: GroupWorld) -> None:
    (only,) = world.stable_group()
    assert only.commit(42, metadata="checkpoint 7", leader_epoch=3) is ErrorCode.NONE
    (fetched,) = fetch(world, 0)
    assert (fetched.committed_offset, fetched.metadata, fetched.committed_leader_epoch) == (42, "checkpoint 7", 3)


def test_fetch_returns_no_error_for_partitions_without_an_offset(world: GroupWorld) -> None:
    world.commit(5)
    for fetched in (*fetch(world, 1), *fetch(world, 0, group="other")):
        assert (fetched.committed_offset, fetched.committed_leader_epoch) == (-1, -1)
        assert (fetched.metadata, fetched.error_code) == ("", ErrorCode.NONE)
    assert world.committed("other") == {}


def test_fetch_without_topics_returns_all_offsets_of_the_group(world: GroupWorld) -> None:
    world.commit(5, partitions=[0, 2])
    world.commit(6, topic="payments")
    world.commit(7, group="other")
    assert world.committed() == {("orders", 0): 5, ("orders", 2): 5, ("payments", 0): 6}


def test_commit_without_a_member_creates_the_group(world: GroupWorld) -> None:
    assert world.commit(5).error is ErrorCode.NONE
    assert (world.state(), world.described().protocol_type) == ("Empty", "")
    assert world.stable_group()[0].generation == 1, "the group can get members later"


def test_commit_with_a_generation_fails_when_the_group_is_unknown(world: GroupWorld) -> None:
    assert world.commit(5, member_id="m", generation=3).error is ErrorCode.GROUP_ID_NOT_FOUND


def test_only_members_can_commit_when_the_group_has_members(world: GroupWorld) -> None:
    (only,) = world.stable_group()
    assert world.commit(5).error is ErrorCode.UNKNOWN_MEMBER_ID
    assert world.commit(5, member_id="stranger", generation=only.generation).error is ErrorCode.UNKNOWN_MEMBER_ID
    stale = world.commit(5, member_id=only.member_id, generation=only.generation - 1)
    assert stale.error is ErrorCode.ILLEGAL_GENERATION
    assert world.commit(5, member_id=only.member_id, generation=-1).error is ErrorCode.ILLEGAL_GENERATION
    assert world.committed() == {}


def test_members_can_commit_while_others_are_joining(world: GroupWorld) -> None:
    """Members finish their current records before they rejoin."""
    leader, follower = world.stable_group(2)
    world.join(leader.member_id)
    assert follower.commit(9) is ErrorCode.NONE


def test_commit_fails_while_the_group_waits_for_its_assignment(world: GroupWorld) -> None:
    (only,) = world.stable_group()
    only.join()
    only.take_join()
    assert only.commit(9) is ErrorCode.REBALANCE_IN_PROGRESS


def test_commit_without_a_member_succeeds_when_the_group_is_empty(world: GroupWorld) -> None:
    (only,) = world.stable_group()
    world.leave(only.member_id)
    assert world.commit(3).error is ErrorCode.NONE
    stale = world.commit(4, member_id=only.member_id, generation=only.generation)
    assert stale.error is ErrorCode.UNKNOWN_MEMBER_ID


def test_commit_extends_the_session_of_the_member(world: GroupWorld) -> None:
    (only,) = world.stable_group()
    for offset in range(5):
        world.advance(9_999)
        assert only.commit(offset) is ErrorCode.NONE


def test_commit_fails_only_for_partitions_with_too_long_metadata(make_world: Any) -> None:
    world = make_world(offset_metadata_max_bytes=8)
    assert world.commit(1, metadata="123456789").error is ErrorCode.OFFSET_METADATA_TOO_LARGE
    assert world.commit(1, partitions=[1], metadata="12345678").error is ErrorCode.NONE
    assert world.committed() == {("orders", 1): 1}


def test_commit_accepts_null_metadata(world: GroupWorld) -> None:
    world.commit(1, metadata=None)
    assert fetch(world, 0)[0].metadata == ""


def test_offsets_are_visible_only_when_their_record_is_committed(world: GroupWorld) -> None:
    world.partition.hold()
    asked = world.commit(5)
    assert asked.is_waiting
    reading = world.ask(world.fetch_offsets(OffsetFetchRequestGroup(group_id="g", topics=None)))
    assert reading.is_waiting, "an uncommitted offset must not be visible"
    world.partition.release()
    world.loop.settle()
    assert asked.error is ErrorCode.NONE
    assert reading.response.topics[0].partitions[0].committed_offset == 5


@pytest.mark.parametrize(
    ("refusal", "code"),
    [
        (ErrorCode.NOT_ENOUGH_REPLICAS, ErrorCode.COORDINATOR_NOT_AVAILABLE),
        (ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.COORDINATOR_NOT_AVAILABLE),
        (ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.NOT_COORDINATOR),
        (ErrorCode.KAFKA_STORAGE_ERROR, ErrorCode.NOT_COORDINATOR),
        (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.UNKNOWN_SERVER_ERROR),
    ],
)
def test_offsets_stay_unchanged_when_the_append_fails(world: GroupWorld, refusal: ErrorCode, code: ErrorCode) -> None:
    world.commit(5)
    world.partition.refuse_with = refusal
    assert world.commit(6).error is code
    world.partition.refuse_with = None
    assert world.committed() == {("orders", 0): 5}


def test_offset_of_a_deleted_topic_is_not_returned_for_its_successor(world: GroupWorld) -> None:
    """KIP-516: the new topic has the same name but other records."""
    world.commit(5, topic_id=TOPIC_ID, version=10)
    assert fetch(world, 0, topic_id=TOPIC_ID)[0].committed_offset == 5
    assert fetch(world, 0)[0].committed_offset == 5
    assert fetch(world, 0, topic_id=OTHER_ID)[0].committed_offset == -1


def test_offsets_are_deleted_with_their_topic(world: GroupWorld) -> None:
    world.commit(5, partitions=[0, 1])
    world.commit(6, topic="payments")
    world.commit(7, group="other")
    world.coordinator.on_topics_deleted({"orders": TOPIC_ID})
    assert world.committed() == {("payments", 0): 6}
    assert world.committed("other") == {}
    world.reload()
    assert world.committed() == {("payments", 0): 6}


def test_offsets_of_a_recreated_topic_stay_when_the_old_topic_is_deleted(world: GroupWorld) -> None:
    world.commit(5, partitions=[0])
    world.commit(6, partitions=[1], topic_id=OTHER_ID, version=10)
    world.coordinator.on_topics_deleted({"orders": TOPIC_ID})
    assert world.committed() == {("orders", 1): 6}


def test_loading_deletes_offsets_whose_topic_was_deleted(world: GroupWorld) -> None:
    """Regression test: the previous coordinator crashed before it deleted them. Consumers of a new topic with the same
    name then started at the offsets of the old one."""
    world.commit(5, topic="gone")
    world.commit(6, topic="recreated", topic_id=TOPIC_ID, version=10)
    world.commit(7, topic="payments")
    world.set_topic("recreated", 1, OTHER_ID)
    world.reload()
    assert world.committed() == {("payments", 0): 7}


# --- OffsetDelete ------------------------------------------------------------------------------------------------


def delete(world: GroupWorld, *partitions: int, topic: str = "orders", group: str = "g") -> Any:
    request = OffsetDeleteRequest(
        group_id=group,
        topics=[
            OffsetDeleteRequestTopic(
                name=topic, partitions=[OffsetDeleteRequestPartition(partition_index=index) for index in partitions]
            )
        ],
    )
    return world.ask(world.coordinator.offsets.delete(request)).response


def test_offset_delete_deletes_single_partitions(world: GroupWorld) -> None:
    world.commit(5, partitions=[0, 1])
    response = delete(world, 0, 7)
    assert [p.error_code for p in response.topics[0].partitions] == [ErrorCode.NONE, ErrorCode.NONE]
    assert world.committed() == {("orders", 1): 5}
    world.reload()
    assert world.committed() == {("orders", 1): 5}


def test_offset_delete_fails_for_subscribed_topics(world: GroupWorld) -> None:
    (only,) = world.stable_group(1, protocols={"range": subscription("orders", version=3)})
    only.commit(5)
    only.commit(6, topic="payments")
    assert delete(world, 0).topics[0].partitions[0].error_code == ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
    assert delete(world, 0, topic="payments").topics[0].partitions[0].error_code == ErrorCode.NONE
    assert world.committed() == {("orders", 0): 5}


def test_offset_delete_fails_when_subscriptions_are_unreadable(world: GroupWorld) -> None:
    (only,) = world.stable_group(1, protocols={"range": b"\x00"})
    only.commit(5)
    assert delete(world, 0).topics[0].partitions[0].error_code == ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC


def test_offset_delete_fails_when_the_group_is_unknown_or_of_another_type(world: GroupWorld) -> None:
    assert delete(world, 0, group="").error_code == ErrorCode.INVALID_GROUP_ID
    assert delete(world, 0, group="nobody").error_code == ErrorCode.GROUP_ID_NOT_FOUND
    world.stable_group(1, group="workers", protocol_type="connect")
    assert delete(world, 0, group="workers").error_code == ErrorCode.NON_EMPTY_GROUP


def test_offset_can_be_kept_for_ever(world: GroupWorld) -> None:
    assert world.commit(5, retention_ms=2**63 - 1, version=4).error is ErrorCode.NONE

    world.reload()

    assert set(world.committed().values()) == {5}
