"""The partition table: lookups, metadata updates, offline partitions and deleted topics."""

from __future__ import annotations

import asyncio
import errno
import itertools

import pytest
from simulation import SimulatedFilesystem
from support.log.batches import NOW_MS, batch, records_of
from support.log.logs import DIRECTORY, TOPIC, TOPIC_ID, LogOnDisk
from support.processes.data_node import DataNode, data_node, partition_table
from support.processes.metadata_node import NODE_ID, MetadataNode, registration

from millstream.broker.controller import NewTopic
from millstream.broker.controller.used_epochs import decide_used_epochs
from millstream.broker.event_loop.slices import SLICE_MS, finish
from millstream.broker.log import LogConfig, LogManager
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    METADATA_VERSION,
    BrokerChangeRecord,
    MetadataDelta,
    MetadataRecord,
    MirrorRecord,
    MirrorState,
    MirrorTopicRecord,
    PartitionChangeRecord,
    PartitionRecord,
    RemoteSegment,
    RemoteSegmentRecord,
    RemoteState,
    RemoveTopicRecord,
    TopicRecord,
)
from millstream.broker.metadata.features import NEWEST_LEVEL
from millstream.broker.metadata.records import FeatureLevelRecord
from millstream.broker.partition import Partition, PartitionTable
from millstream.protocol.errors import ErrorCode


def table_of(node: MetadataNode, logs: LogManager | None = None, *, min_insync_replicas: int = 1) -> PartitionTable:
    if logs is None:
        logs = LogManager(SimulatedFilesystem(seed=1), "data/logs")
        logs.load_all()
    table = partition_table(node, logs, log_config_of=lambda topic: LogConfig(min_insync_replicas=min_insync_replicas))
    node.run(node.slices.run(table.on_metadata_update(MetadataDelta.between(EMPTY_IMAGE, node.image), node.image)))
    node.publisher.subscribe(table.on_metadata_update)
    table.set_aside_strays(node.image)
    return table


def test_partition_is_found_by_name_id_and_their_encoded_bytes() -> None:
    """Without the encoded bytes, every produce request would take the slow path."""
    with MetadataNode() as node:
        table = table_of(node)
        node.run(node.auto_create_topic("orders"))
        topic_id = node.image.topics_by_name["orders"].topic_id

        partition = table.find("orders", 0)

        assert partition is not None
        assert table.find_by_id(topic_id, 0) is partition
        assert table.by_encoded_topic.get(b"orders") == {0: partition}
        assert table.by_encoded_topic.get(topic_id) == {0: partition}


def test_partition_is_announced_when_it_becomes_an_ordinary_one_and_its_replicas_change_at_the_same_time() -> None:
    """Otherwise its follower would stay with the fetcher for copies, which waits longer."""
    with MetadataNode() as node:
        table, announced = table_of(node), list[str]()
        topic_id = bytes(range(16))
        node.propose(registration(2), registration(3))
        node.propose(TopicRecord("orders", topic_id), PartitionRecord(topic_id, 0, [2, NODE_ID, 3], [2, NODE_ID], 2))
        node.propose(MirrorRecord("main", "", {}), MirrorTopicRecord(topic_id, "main", b"", MirrorState.STOPPING))
        table.on_role(lambda partition: announced.append(partition.mirror))

        node.propose(
            PartitionChangeRecord(topic_id, 0, isr=[2, NODE_ID, 3]),
            MirrorTopicRecord(topic_id, "main", b"", MirrorState.STOPPED),
        )

        assert announced == [""]


def test_leader_refuses_writes_when_its_in_sync_replicas_turn_out_to_be_on_one_machine() -> None:
    with MetadataNode() as node:
        table = table_of(node, min_insync_replicas=2)
        topic_id = bytes(range(16))
        node.propose(registration(2), registration(3))
        node.propose(
            TopicRecord("orders", topic_id), PartitionRecord(topic_id, 0, [NODE_ID, 2, 3], [NODE_ID, 2], NODE_ID)
        )
        partition = table.find("orders", 0)
        assert partition is not None and partition.leading is not None and not partition.leading.under_min_isr

        epochs = {node_id: node.image.brokers[node_id].broker_epoch for node_id in (NODE_ID, 2)}
        node.propose(*[BrokerChangeRecord(node_id, epoch, machine="a") for node_id, epoch in epochs.items()])

        assert partition.leading.under_min_isr


def test_deleted_topic_is_not_found() -> None:
    with MetadataNode() as node:
        table = table_of(node)
        node.run(node.auto_create_topic("orders"))
        topic_id = node.image.topics_by_name["orders"].topic_id

        node.run(node.controller.delete_topics(topic_ids=[topic_id]))

        assert table.find("orders", 0) is None
        assert table.find_by_id(topic_id, 0) is None
        assert table.by_encoded_topic.get(b"orders") is None
        assert table.by_encoded_topic.get(topic_id) is None


def test_partition_is_offline_when_its_epoch_file_cannot_be_opened() -> None:
    """The error concerns one partition. As a failure of the metadata log, it would stop all writes of the node."""
    with data_node() as node:
        node.disk.fail("open", errno.EIO, path_part="broken-0/leader-epoch", times=-1)
        node.metadata.run(node.metadata.auto_create_topic("broken"))

        assert node.partitions.find("broken", 0) is None
        assert node.partitions.absence("broken", 0) is ErrorCode.KAFKA_STORAGE_ERROR
        assert node.create("orders").is_leader
        assert node.metadata.failures == []


def test_partition_is_opened_when_the_disk_has_space_again(caplog: pytest.LogCaptureFixture) -> None:
    """It needs no restart."""
    with data_node() as node:
        node.disk.fail("write", errno.ENOSPC, path_part="logs/orders-0", times=-1)
        node.metadata.run(node.metadata.auto_create_topic("orders"))
        node.partitions.reopen_offline()
        assert node.partitions.absence("orders", 0) is ErrorCode.KAFKA_STORAGE_ERROR
        assert caplog.text.count("partition orders-0 is offline") == 1

        node.disk.forget_faults()
        node.partitions.reopen_offline()

        partition = node.partitions.find("orders", 0)
        assert partition is not None and partition.is_leader
        partition.append(batch(b"a"), now_ms=NOW_MS)
        node.commit()
        assert partition.high_watermark == 1
        assert "partition orders-0 is online again" in caplog.text


def test_lost_log_continues_after_its_copies_although_the_disk_was_full() -> None:
    """Object storage has the first 100 records. New ones must not get their offsets."""
    disk = SimulatedFilesystem(seed=1)
    logs = LogManager(disk, DIRECTORY)
    logs.load_all()
    segment = RemoteSegment(bytes(16), 1, 0, 0, 100, 1000, NOW_MS, NOW_MS, ((1, 0),))
    with MetadataNode() as node:
        node.propose(TopicRecord(TOPIC, TOPIC_ID), PartitionRecord(TOPIC_ID, 0, [NODE_ID], [NODE_ID], NODE_ID))
        node.propose(RemoteSegmentRecord(TOPIC_ID, 0, segment, RemoteState.COPIED))
        disk.fail("create", errno.ENOSPC, path_part="100.log")
        table = table_of(node, logs)
        assert table.absence(TOPIC, 0) is ErrorCode.KAFKA_STORAGE_ERROR

        table.reopen_offline()

        partition = table.find(TOPIC, 0)
        assert partition is not None and partition.log.log_end_offset == 100


def test_offline_partition_is_not_opened_when_its_topic_was_deleted() -> None:
    with data_node() as node:
        node.disk.fail("write", errno.ENOSPC, path_part="logs/orders-0", times=-1)
        node.metadata.run(node.metadata.auto_create_topic("orders"))
        topic_id = node.metadata.image.topics_by_name["orders"].topic_id
        node.metadata.run(node.metadata.controller.delete_topics(topic_ids=[topic_id]))
        node.disk.forget_faults()

        node.partitions.reopen_offline()

        assert node.partitions.absence("orders", 0) is ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def test_offline_partition_is_opened_later_although_the_others_of_its_topic_were_moved() -> None:
    with data_node() as node:
        node.disk.fail("write", errno.ENOSPC, path_part="logs/orders-1", times=-1)
        node.metadata.run(node.metadata.controller.create_topics([NewTopic("orders", 2, 1)]))
        topic_id = node.metadata.image.topics_by_name["orders"].topic_id
        other = NODE_ID + 1
        node.metadata.propose(registration(other))
        node.metadata.propose(PartitionChangeRecord(topic_id, 0, replicas=[other], isr=[other], leader=other))
        assert node.partitions.absence("orders", 1) is ErrorCode.KAFKA_STORAGE_ERROR

        node.disk.forget_faults()
        node.partitions.reopen_offline()

        assert node.partitions.find("orders", 0) is None
        assert node.partitions.find("orders", 1) is not None


@pytest.mark.parametrize("is_deleted", [True, False])
def test_journal_does_not_wait_for_an_offline_replica_that_was_deleted_or_moved(is_deleted: bool) -> None:
    """Otherwise the journal would grow until the next start, and the node would report an offline replica."""
    on_disk = LogOnDisk()
    on_disk.append(batch(b"a"))
    on_disk.logs.checkpoint(0)
    disk = on_disk.disk.kill()
    disk.remove(on_disk.log.active.log_path)
    logs = LogManager(disk, on_disk.logs.data_directory)
    logs.load_all()
    logs.replay(on_disk.entries)
    with MetadataNode() as node:
        other = NODE_ID + 1
        node.propose(registration(other))
        node.propose(TopicRecord(TOPIC, TOPIC_ID), PartitionRecord(TOPIC_ID, 0, [NODE_ID], [NODE_ID], NODE_ID))
        table = table_of(node, logs)
        assert len(table.offline) == 1
        assert logs.checkpoint(9) == 0, "the journal keeps its entries"

        moved = PartitionChangeRecord(TOPIC_ID, 0, replicas=[other], isr=[other], leader=other)
        node.propose(RemoveTopicRecord(TOPIC_ID) if is_deleted else moved)

        assert len(table.offline) == 0
        assert logs.checkpoint(9) == 9
        [renamed] = [name for name in disk.list(logs.data_directory) if name.startswith(TOPIC)]
        assert renamed.endswith("-delete" if is_deleted else "-stray")


def test_nothing_is_kept_of_deleted_topics():
    """Otherwise a node would need more memory with each topic that it ever had."""
    with data_node() as node:
        for _ in range(3):
            topic_id = node.create("orders").topic_id
            node.metadata.run(node.metadata.controller.delete_topics(topic_ids=[topic_id]))
        assert not node.services.logs.journalled_without_log


@pytest.mark.parametrize(
    ("is_deleted", "error"), [(True, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION), (False, ErrorCode.NOT_LEADER_OR_FOLLOWER)]
)
def test_waiting_request_learns_whether_its_replica_was_deleted_or_moved(is_deleted: bool, error: ErrorCode) -> None:
    """Other brokers have the records of a moved replica, so the producer must retry there instead of failing."""
    with MetadataNode() as node:
        table = table_of(node)
        node.run(node.auto_create_topic("orders"))
        partition, image = table.find("orders", 0), node.image
        assert partition is not None
        errors: list[ErrorCode] = []
        partition.append(batch(b"a"), now_ms=NOW_MS)
        partition.when_committed(1, errors.append, timeout_ms=1000)

        other = NODE_ID + 1
        moved = PartitionChangeRecord(partition.topic_id, 0, replicas=[other], isr=[other], leader=other)
        delta = MetadataDelta(image)
        delta.replay(RemoveTopicRecord(partition.topic_id) if is_deleted else moved)
        finish(table.on_metadata_update(delta, delta.complete(image.metadata_offset + 1)))

        assert errors == [error]


def test_event_loop_keeps_running_while_a_large_topic_is_created_and_deleted() -> None:
    # Each reading of this clock advances it by a millisecond, and each partition takes one reading.
    with MetadataNode(now_ms=itertools.count().__next__) as node:
        table = table_of(node)

        async def most_partitions_between_iterations(change: asyncio.Task[object]) -> int:
            most, former = 0, len(list(table))
            while not change.done():
                await asyncio.sleep(0)
                most, former = max(most, abs(len(list(table)) - former)), len(list(table))
            return most

        async def scenario() -> None:
            create = node.controller.create_topics([NewTopic("large", 500, 1)])
            assert await most_partitions_between_iterations(asyncio.ensure_future(create)) <= 2 * SLICE_MS
            assert len(table.of_topic("large")) == 500

            delete = asyncio.ensure_future(node.controller.delete_topics(names=["large"]))
            iterations = 0
            while not delete.done():
                await asyncio.sleep(0)
                iterations += 1
                # A topic that the metadata does not contain must not be found.
                assert ("large" in node.image.topics_by_name) == (table.find("large", 499) is not None)
            assert iterations > 500 / (2 * SLICE_MS)

        node.run(scenario())


def test_topic_creation_is_answered_before_later_changes_are_applied() -> None:
    with MetadataNode(now_ms=itertools.count().__next__) as node:
        table = table_of(node)

        async def scenario() -> None:
            small = asyncio.ensure_future(node.controller.create_topics([NewTopic("small", 1, 1)]))
            await asyncio.sleep(0)
            large = asyncio.ensure_future(node.controller.create_topics([NewTopic("large", 500, 1)]))
            await small
            assert table.find("small", 0) is not None
            assert len(table.of_topic("large")) < 500
            await large

        node.run(scenario())


def apply_at_once(node: DataNode, *records: MetadataRecord) -> None:
    """Apply the records as one delta, as a node that lags behind does."""
    image = node.metadata.image
    delta = MetadataDelta(image)
    for record in records:
        delta.replay(record)
    finish(node.partitions.on_metadata_update(delta, delta.complete(image.metadata_offset + 1)))


def created_again(old: Partition) -> tuple[MetadataRecord, ...]:
    new_id = b"n" * 16
    return (
        RemoveTopicRecord(old.topic_id),
        TopicRecord(old.topic, new_id),
        PartitionRecord(new_id, 0, replicas=[NODE_ID], isr=[NODE_ID], leader=NODE_ID),
    )


def test_new_topic_has_no_records_of_a_deleted_topic_with_the_same_name(caplog: pytest.LogCaptureFixture) -> None:
    """Appended records are written at the end of the iteration. By then, the directory belongs to the new topic."""
    with data_node() as node:
        old = node.create("orders")
        old.append(batch(b"old"), now_ms=NOW_MS)
        apply_at_once(node, *created_again(old))
        node.run_loop()

        new = node.partitions.find("orders", 0)
        assert new is not None and new is not old
        new.append(batch(b"new"), now_ms=NOW_MS)
        node.commit()

        found = records_of(new.log.read(0, max_bytes=1 << 20, max_offset=1).records)
        assert [record.value for record in found] == [b"new"]
        assert new.high_watermark == 1
        assert caplog.text == ""


def test_no_storage_error_is_logged_when_a_topic_is_deleted_during_a_write(caplog: pytest.LogCaptureFixture) -> None:
    """A missing file is expected here, so the log must not ask for a restart."""
    with data_node() as node:
        old = node.create("orders")
        old.append(batch(b"old"), now_ms=NOW_MS)
        errors: list[ErrorCode] = []
        old.when_committed(1, errors.append)

        apply_at_once(node, RemoveTopicRecord(old.topic_id))
        node.run_loop()

        assert errors == [ErrorCode.UNKNOWN_TOPIC_OR_PARTITION]
        assert caplog.text == ""


def test_journal_gets_the_records_when_the_lock_against_backups_is_not_available() -> None:
    def refuse():
        raise OSError(errno.ENOLCK, "No locks available")

    with data_node() as node:
        node.metadata.propose(FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL))
        assert node.partitions.references() is node.committer
        node.changing_files = refuse
        assert node.partitions.references() is None


@pytest.mark.parametrize(("log_epoch", "waits"), [(2, False), (3, False), (4, True), (2**31 - 1, False)])
def test_elected_replica_waits_for_a_higher_epoch_when_its_log_has_a_later_one(log_epoch, waits):
    """Crash recovery would truncate the log at a batch whose epoch is lower than the one before it."""
    with MetadataNode() as node:
        table = table_of(node)
        node.propose(registration(2), FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL))
        node.propose(TopicRecord(TOPIC, TOPIC_ID), PartitionRecord(TOPIC_ID, 0, [2, NODE_ID], [2, NODE_ID], 2, 2))
        partition = table.find(TOPIC, 0)
        partition.log.leader_epochs.assign(log_epoch, 0)

        node.propose(PartitionChangeRecord(TOPIC_ID, 0, leader=NODE_ID))

        assert partition.is_leader is not waits
        if waits:
            table.files.report_used_epoch(partition.key, 1, 2)  # a late answer of a share coordinator
            node.propose(*decide_used_epochs(node.image, NODE_ID, table.files.reports(node.image)))
            assert partition.is_leader and partition.leader_epoch > log_epoch
        assert not table.files.reports(node.image)
