"""Offsets that are committed in a transaction (KIP-98, KIP-447)."""

from __future__ import annotations

from typing import Any

import pytest
from support.groups import Asked, GroupWorld

from millstream.broker.coordination import TransactionalProducer
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.committed_offsets import (
    OffsetDeleteRequest,
    OffsetDeleteRequestPartition,
    OffsetDeleteRequestTopic,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
)
from millstream.protocol.records import ControlType

PRODUCER, OTHER_PRODUCER = TransactionalProducer(4000, 3), TransactionalProducer(4001, 0)
MINUTE_MS = 60_000
UNSTABLE = (ErrorCode.UNSTABLE_OFFSET_COMMIT, -1)


def add(
    world: GroupWorld,
    offset: int,
    *,
    producer: TransactionalProducer = PRODUCER,
    member_id: str = "",
    generation: int = -1,
    instance: str | None = None,
    metadata: str = "",
    partition: int = 0,
) -> Asked:
    """Send TxnOffsetCommit for one partition of `orders`. The response has an error code for it."""
    committed = TxnOffsetCommitRequestPartition(
        partition_index=partition, committed_offset=offset, committed_metadata=metadata
    )
    request = TxnOffsetCommitRequest(
        transactional_id="payments",
        group_id="g",
        producer_id=producer.producer_id,
        producer_epoch=producer.producer_epoch,
        generation_id_or_member_epoch=generation,
        member_id=member_id,
        group_instance_id=instance,
        topics=[TxnOffsetCommitRequestTopic(name="orders", partitions=[committed])],
    )
    return world.ask(world.commit_request(request, 4))


def add_error(world: GroupWorld, offset: int, **options: Any) -> ErrorCode:
    """The error code of TxnOffsetCommit, for the partition or for the whole request."""
    try:
        codes: dict[tuple[str, int], ErrorCode] = add(world, offset, **options).response
    except KafkaError as error:
        return error.code
    return codes["orders", options.get("partition", 0)]


def end(world: GroupWorld, control_type: ControlType, producer: TransactionalProducer = PRODUCER) -> None:
    """Write the marker of the transaction."""
    ended = world.coordinator.end_transaction(0, producer, control_type, 0)
    world.loop.settle()
    assert ended.result() is None


def stable_offset(world: GroupWorld) -> tuple[ErrorCode, int]:
    """Error code and offset of `orders` 0, as a consumer with require_stable gets them."""
    topics = [OffsetFetchRequestTopics(name="orders", partition_indexes=[0])]
    request = OffsetFetchRequestGroup(group_id="g", topics=topics)
    response = world.ask(world.fetch_offsets(request, require_stable=True)).response
    [partition] = response.topics[0].partitions
    return ErrorCode(partition.error_code), partition.committed_offset


def test_offset_is_unstable_until_the_transaction_commits(world: GroupWorld) -> None:
    world.commit(10)
    assert add_error(world, 20) is ErrorCode.NONE
    assert stable_offset(world) == UNSTABLE
    assert world.committed() == {("orders", 0): 10}

    end(world, ControlType.COMMIT)

    assert stable_offset(world) == (ErrorCode.NONE, 20)


def test_offset_stays_when_the_transaction_aborts(world: GroupWorld) -> None:
    world.commit(10)
    add(world, 20)
    end(world, ControlType.ABORT)
    assert stable_offset(world) == (ErrorCode.NONE, 10)


def test_offset_that_was_committed_outside_of_the_transaction_later_stays(world: GroupWorld) -> None:
    add(world, 20)
    world.commit(15)
    end(world, ControlType.COMMIT)
    assert stable_offset(world) == (ErrorCode.NONE, 15)


def test_offset_is_unstable_until_all_transactions_have_ended(world: GroupWorld) -> None:
    add(world, 20)
    add(world, 30, producer=OTHER_PRODUCER)
    end(world, ControlType.COMMIT, OTHER_PRODUCER)
    assert stable_offset(world) == UNSTABLE
    end(world, ControlType.COMMIT)
    assert stable_offset(world) == (ErrorCode.NONE, 30)


def test_last_offset_of_a_transaction_is_committed(world: GroupWorld) -> None:
    add(world, 20)
    add(world, 25)
    end(world, ControlType.COMMIT)
    assert stable_offset(world) == (ErrorCode.NONE, 25)


@pytest.mark.parametrize("control_type", [ControlType.COMMIT, ControlType.ABORT])
def test_pending_offsets_survive_a_reload(world: GroupWorld, control_type: ControlType) -> None:
    world.commit(10)
    add(world, 20)

    world.reload()

    assert stable_offset(world) == UNSTABLE
    end(world, control_type)
    expected = (ErrorCode.NONE, 20 if control_type is ControlType.COMMIT else 10)
    assert stable_offset(world) == expected
    world.reload()
    assert stable_offset(world) == expected


def test_replaced_member_cannot_commit_offsets(world: GroupWorld) -> None:
    """KIP-447: the generation fences a consumer whose partitions were given to others."""
    (only,) = world.stable_group()
    identity = {"member_id": only.member_id, "generation": only.generation}
    assert add_error(world, 20, **identity) is ErrorCode.NONE
    assert add_error(world, 21, **{**identity, "generation": only.generation - 1}) is ErrorCode.ILLEGAL_GENERATION
    assert add_error(world, 21, **{**identity, "member_id": "other"}) is ErrorCode.UNKNOWN_MEMBER_ID


def test_replaced_static_member_is_fenced(world: GroupWorld) -> None:
    (only,) = world.stable_group(instance="i")
    code = add_error(world, 20, member_id="replaced", generation=only.generation, instance="i")
    assert code is ErrorCode.FENCED_INSTANCE_ID


def test_clients_that_do_not_name_the_member_can_commit_to_a_group_with_members(world: GroupWorld) -> None:
    world.stable_group()
    assert add_error(world, 20) is ErrorCode.NONE


def test_generation_of_an_unknown_group_is_refused(world: GroupWorld) -> None:
    assert add_error(world, 20, member_id="m", generation=1) is ErrorCode.GROUP_ID_NOT_FOUND


def test_commit_succeeds_during_a_rebalance(world: GroupWorld) -> None:
    (first,) = world.stable_group()
    second = world.join(world.join().response.member_id)
    assert second.is_waiting
    assert world.state() == "PreparingRebalance"
    assert add_error(world, 20, member_id=first.member_id, generation=first.generation) is ErrorCode.NONE


def test_long_metadata_is_refused_and_leaves_no_pending_offset(world: GroupWorld) -> None:
    """KAFKA-16371: consumers got UNSTABLE_OFFSET_COMMIT for ever."""
    assert add_error(world, 20, metadata="x" * 4097) is ErrorCode.OFFSET_METADATA_TOO_LARGE
    assert stable_offset(world) == (ErrorCode.NONE, -1)


def test_offsets_and_their_group_do_not_expire_while_a_transaction_is_open(make_world: Any) -> None:
    world = make_world(offsets_retention_minutes=1, offsets_retention_check_interval_ms=1000)
    world.commit(10)
    world.commit(10, partitions=[1])
    add(world, 20)

    world.advance(2 * MINUTE_MS)

    assert world.committed() == {("orders", 0): 10}
    end(world, ControlType.ABORT)
    world.advance(2 * MINUTE_MS)
    assert world.state() == "Dead"


def test_group_without_committed_offsets_does_not_expire_while_a_transaction_is_open(make_world: Any) -> None:
    world = make_world(offsets_retention_minutes=1, offsets_retention_check_interval_ms=1000)
    add(world, 20)
    world.advance(2 * MINUTE_MS)
    end(world, ControlType.COMMIT)
    assert stable_offset(world) == (ErrorCode.NONE, 20)


def delete_offset(world: GroupWorld) -> None:
    partitions = [OffsetDeleteRequestPartition(partition_index=0)]
    topics = [OffsetDeleteRequestTopic(name="orders", partitions=partitions)]
    world.ask(world.coordinator.offsets.delete(OffsetDeleteRequest(group_id="g", topics=topics)))


def delete_group(world: GroupWorld) -> None:
    world.ask(world.coordinator.administration.delete_groups(["g"]))


def delete_topic(world: GroupWorld) -> None:
    world.set_topic("orders", 0)
    world.coordinator.on_topics_deleted({"orders": b"\x01" * 16})
    world.loop.settle()


@pytest.mark.parametrize("delete", [delete_offset, delete_group, delete_topic])
@pytest.mark.parametrize("committed_before", [True, False])
def test_deletion_also_deletes_pending_offsets(world: GroupWorld, delete: Any, committed_before: bool) -> None:
    if committed_before:
        world.commit(10)
    add(world, 20)

    delete(world)

    assert stable_offset(world) == (ErrorCode.NONE, -1)
    end(world, ControlType.COMMIT)
    assert stable_offset(world) == (ErrorCode.NONE, -1)
    world.reload()
    assert stable_offset(world) == (ErrorCode.NONE, -1)
