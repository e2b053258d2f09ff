"""The share coordinator: errors, updates and snapshots in its log, and pruning."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator

import pytest
from support.log.batches import NOW_MS, records_of
from support.processes.images import TOPIC, TOPIC_ID, after
from support.share_groups import StateWorld
from support.share_groups.states import GROUP, PARTITION

from millstream.broker.coordination.records import batches
from millstream.broker.event_loop.slices import SLICE_MS
from millstream.broker.metadata import MetadataPublisher, RemoveTopicRecord
from millstream.broker.share_coordinator.coordinator import (
    PARTITIONS_PER_DECISION,
    STATE_BATCHES_PER_DECISION,
    UNCOMMITTED_DECISIONS_MAX,
)
from millstream.broker.share_coordinator.records import (
    SharePartitionId,
    ShareSnapshot,
    ShareState,
    ShareUpdate,
    decode_record,
    encode_record,
)
from millstream.broker.share_coordinator.shard import BATCHES_AT_ONCE_MAX
from millstream.broker.share_coordinator.state_batches import StateBatch
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import share_group_state as messages


@pytest.fixture
def world() -> Iterator[StateWorld]:
    world = StateWorld({"share.coordinator.snapshot.update.records.per.snapshot": "3"})
    yield world
    world.close()


def log_of(world: StateWorld) -> str:
    """The types of the records in the log: snapshot, update or deletion."""
    letters = []
    for each in world.partition.log.records():
        assert each.key is not None
        record = decode_record(each.key, each.value)
        is_deletion = isinstance(record, ShareSnapshot) and record.state is None
        letters.append("d" if is_deletion else "u" if isinstance(record, ShareUpdate) else "s")
    return "".join(letters)


def test_written_state_is_read_by_the_next_coordinator(world: StateWorld) -> None:
    assert world.initialize(start_offset=0) is ErrorCode.NONE
    assert world.write([(0, 4, 2, 1)]) is ErrorCode.NONE
    assert world.write([(5, 5, 0, 1), (6, 6, 4, 1)], start_offset=5) is ErrorCode.NONE

    world.fail_over(leader_epoch=1)

    assert world.stored() == (5, [(5, 5, 0, 1), (6, 6, 4, 1)])


def test_state_of_many_scattered_records_fits_into_a_record() -> None:
    """With delayed jobs, every second record may be finished. Uncompressed, this state takes 1.2 MB."""
    scattered = tuple(StateBatch(offset, offset, 2, 1) for offset in range(0, 120_000, 2))
    state = ShareState(0, 1, 0, 0, 0, NOW_MS, NOW_MS, scattered)
    snapshot = ShareSnapshot(SharePartitionId(GROUP, *PARTITION), state)

    [(batch, _)] = batches([snapshot], encode_record, NOW_MS, producer=None, may_be_split=True)

    assert len(batch) < 1_000_000
    [record] = records_of(batch)
    assert record.key is not None
    assert decode_record(record.key, record.value) == snapshot


def test_start_offset_never_moves_back(world: StateWorld) -> None:
    world.initialize()
    world.write([(9, 9, 2, 1)], start_offset=8)

    assert world.write([(3, 9, 0, 2)], start_offset=2) is ErrorCode.NONE

    assert world.stored() == (8, [(8, 9, 0, 2)])


def test_every_fourth_record_is_a_snapshot(world: StateWorld) -> None:
    world.initialize()
    for offset in range(6):
        world.write([(offset, offset, 2, 1)])

    assert log_of(world) == "suuusuu"
    world.fail_over(leader_epoch=1)
    assert world.stored() == (0, [(0, 5, 2, 1)])


def test_requests_are_refused_when_nothing_was_initialized(world: StateWorld) -> None:
    assert world.write([(0, 4, 2, 1)]) is ErrorCode.INVALID_REQUEST
    assert world.read().error_code == ErrorCode.INVALID_REQUEST
    [summary] = world.run(world.client.summarize(GROUP, [PARTITION])).values()
    assert (summary.error, summary.start_offset) == (ErrorCode.NONE, -1)
    assert world.run(world.client.delete(GROUP, [PARTITION])) == {PARTITION: ErrorCode.NONE}


def test_earlier_leaders_and_state_epochs_are_fenced(world: StateWorld) -> None:
    world.initialize(state_epoch=3)
    assert world.read(leader_epoch=7).error_code == ErrorCode.NONE
    world.fail_over(leader_epoch=1)

    assert world.read(leader_epoch=6).error_code == ErrorCode.FENCED_LEADER_EPOCH
    assert world.write([], leader_epoch=6, state_epoch=3) is ErrorCode.FENCED_LEADER_EPOCH
    assert world.write([], leader_epoch=7, state_epoch=2) is ErrorCode.FENCED_STATE_EPOCH
    assert world.initialize(state_epoch=2) is ErrorCode.FENCED_STATE_EPOCH
    assert world.write([], leader_epoch=7, state_epoch=3) is ErrorCode.NONE


def test_initializing_again_begins_a_new_state(world: StateWorld) -> None:
    world.initialize()
    world.write([(0, 4, 2, 1)], start_offset=5)

    assert world.initialize(start_offset=2, state_epoch=2) is ErrorCode.NONE

    assert world.stored() == (2, [])


def test_unknown_partitions_are_refused(world: StateWorld) -> None:
    unknown = [(TOPIC_ID, 2), (b"some other topic", 0)]

    codes = world.run(world.client.initialize(GROUP, dict.fromkeys(unknown, 0), 1))

    assert codes == dict.fromkeys(unknown, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)


def test_share_partitions_of_one_request_are_committed_together(world: StateWorld) -> None:
    start_offsets = {(TOPIC_ID, 0): 5, (b"some other topic", 0): 6, (TOPIC_ID, 1): 7}

    codes = world.run(world.client.initialize(GROUP, start_offsets, 1))

    assert list(codes.values()) == [ErrorCode.NONE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, ErrorCode.NONE]
    assert len(world.partition.log.batches) == 1
    summaries = world.run(world.client.summarize(GROUP, [(TOPIC_ID, 0), (TOPIC_ID, 1)]))
    assert [summary.start_offset for summary in summaries.values()] == [5, 7]


def test_large_requests_get_the_result_of_each_share_partition(world: StateWorld) -> None:
    """Two partitions, many that do not exist, and one that is named again."""
    indexes = [0, 1, *range(2, PARTITIONS_PER_DECISION * (UNCOMMITTED_DECISIONS_MAX + 2)), 0]
    partitions = [messages.InitializeShareGroupStateRequestPartitionData(partition=index) for index in indexes]
    topics = [messages.InitializeStateData(topic_id=TOPIC_ID, partitions=partitions)]

    response = world.run(
        world.coordinator.answer(messages.InitializeShareGroupStateRequest(group_id=GROUP, topics=topics))
    )

    assert isinstance(response, messages.InitializeShareGroupStateResponse)
    [topic] = response.results
    assert [result.partition for result in topic.partitions] == indexes
    assert [result.error_code for result in topic.partitions] == [
        ErrorCode.NONE,
        ErrorCode.NONE,
        *[ErrorCode.UNKNOWN_TOPIC_OR_PARTITION] * (len(indexes) - 3),
        ErrorCode.INVALID_REQUEST,
    ]


def test_large_write_is_divided_between_decisions(world: StateWorld) -> None:
    world.initialize()
    batches = [(offset, offset, 2 * (offset % 2), 1) for offset in range(2 * STATE_BATCHES_PER_DECISION + 1)]

    assert world.write(batches) is ErrorCode.NONE

    assert log_of(world) == "suuu"
    assert world.stored() == (0, batches)


def test_large_write_gets_an_error_when_it_is_refused(world: StateWorld) -> None:
    world.initialize(state_epoch=2)
    batches = [(offset, offset, 2 * (offset % 2), 1) for offset in range(2 * STATE_BATCHES_PER_DECISION)]

    assert world.write(batches, state_epoch=1) is ErrorCode.FENCED_STATE_EPOCH


def test_requests_wait_while_the_coordinator_is_loading(world: StateWorld) -> None:
    world.initialize()
    world.partition.hold()
    world.coordinator.on_resigned(0)
    task = world.loop.create_task(world.client.read(GROUP, {PARTITION: 0}))
    world.loop.settle()
    assert not task.done()

    world.partition.release()
    world.coordinator.on_elected(world.partition, 1)
    world.loop.advance(1000)

    assert task.result()[PARTITION].error_code == ErrorCode.NONE


def test_requests_fail_when_there_is_no_coordinator_for_several_seconds(world: StateWorld) -> None:
    world.coordinator.on_resigned(0)

    assert world.initialize() is ErrorCode.NOT_COORDINATOR


def test_records_before_the_oldest_snapshot_are_deleted(world: StateWorld) -> None:
    other = (TOPIC_ID, 1)
    world.run(world.client.initialize(GROUP, {other: 7}, 1))
    world.initialize()
    for offset in range(10):
        world.write([(offset, offset, 2, 1)])

    world.loop.advance(world.config.share_coordinator_state_topic_prune_interval_ms)

    assert world.partition.log.log_start_offset > 8, "the snapshot of the idle partition must have been repeated"
    world.fail_over(leader_epoch=1)
    assert world.stored() == (0, [(0, 9, 2, 1)])
    [summary] = world.run(world.client.summarize(GROUP, [other])).values()
    assert summary.start_offset == 7


def test_busy_log_is_pruned_before_the_interval_is_over(world, monkeypatch):
    monkeypatch.setattr("millstream.broker.share_coordinator.shard.WRITES_PER_PRUNING", 10)
    world.initialize()

    for offset in range(40):
        world.write([(offset, offset, 2, 1)])
        world.loop.advance(10)

    assert world.partition.log.log_start_offset > 20
    world.fail_over(leader_epoch=1)
    assert world.stored() == (0, [(0, 39, 2, 1)])


class BusyWorld(StateWorld):
    """Each step of long work nearly fills a slice, so the work needs many."""

    worked_ms = 0

    def working_ms(self) -> int:
        self.worked_ms += SLICE_MS - 1
        return self.worked_ms


def test_long_state_can_change_while_its_snapshot_is_encoded() -> None:
    world = BusyWorld()
    world.initialize()
    count = 2 * BATCHES_AT_ONCE_MAX
    world.write([(offset, offset, 2, 1) for offset in range(0, count + 100, 2)])
    interval_ms = world.config.share_coordinator_state_topic_prune_interval_ms

    async def finish_others() -> None:
        await asyncio.sleep(interval_ms / 1000)
        for offset in range(1, count, 50):
            batch = messages.StateBatch(first_offset=offset, last_offset=offset, delivery_state=2, delivery_count=1)
            change = messages.WriteShareGroupStateRequestPartitionData(
                state_epoch=1, start_offset=offset // 3, state_batches=[batch]
            )
            assert await world.client.write(GROUP, PARTITION, change) is ErrorCode.NONE

    finishing = world.loop.create_task(finish_others())
    world.loop.advance(interval_ms)

    finishing.result()
    types = log_of(world)
    place = types.rindex("s")
    record = world.partition.log.records()[place + 1]
    assert record.key is not None
    repeated = decode_record(record.key, record.value)
    assert isinstance(repeated, ShareUpdate)
    assert len(repeated.batches) > 1, "the state did not change while the snapshot was encoded"
    expected = world.stored()
    world.loop.advance(interval_ms)
    assert log_of(world)[0] == "s", "records before the snapshot must have been deleted"
    world.fail_over(leader_epoch=1)
    assert world.stored() == expected
    world.close()


def test_the_state_of_deleted_topics_is_deleted(world: StateWorld) -> None:
    world.initialize()

    world.coordinator.on_topics_deleted({TOPIC: TOPIC_ID})
    world.loop.settle()

    assert log_of(world) == "sd"


def test_the_state_of_topics_that_were_deleted_meanwhile_is_deleted_after_loading(world: StateWorld) -> None:
    world.initialize()
    world.publisher = MetadataPublisher(after(world.publisher.image, [RemoveTopicRecord(TOPIC_ID)]))

    world.fail_over(leader_epoch=1)

    assert log_of(world) == "sd"
