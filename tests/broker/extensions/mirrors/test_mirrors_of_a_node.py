"""The mirrors of one node, with a simulated disk."""

from __future__ import annotations

import asyncio
import errno
import sys
import time
from collections.abc import Coroutine, Iterator
from functools import partial
from types import FrameType
from typing import Any

import pytest
from support.processes.data_node import DataNode, data_node
from support.processes.metadata_node import NODE_ID
from support.processes.ports import free_ports

from millstream.broker.client.errors import ClientError
from millstream.broker.client.mirrors import Totals
from millstream.broker.cluster import ControllerChannel
from millstream.broker.config import BrokerConfig
from millstream.broker.controller.mirrors import (
    AddMirroredTopics,
    Change,
    RemoveMirror,
    SetMirror,
    SetTopicState,
    SourceTopic,
    decide_mirror_change,
)
from millstream.broker.extensions.mirrors.commands.status import describe
from millstream.broker.extensions.mirrors.incoming.due_partitions import PARTITIONS_PER_STEP
from millstream.broker.extensions.mirrors.incoming.link import Link
from millstream.broker.extensions.mirrors.incoming.mirrored_partition import MirroredPartition
from millstream.broker.extensions.mirrors.incoming.partition_states import PartitionStates
from millstream.broker.extensions.mirrors.mirrors import Mirrors
from millstream.broker.extensions.mirrors.source import Source
from millstream.broker.handlers import serve_here
from millstream.broker.metadata import METADATA_VERSION, MirrorState
from millstream.broker.metadata.features import NEWEST_LEVEL
from millstream.broker.metadata.records import FeatureLevelRecord
from millstream.broker.operations.mirror_settings import parse_settings
from millstream.broker.wire.mirror_commands import DescribeMirrors
from millstream.protocol import KafkaError
from millstream.protocol.records import Record, build_batch
from millstream.wal import StorageError

# The default of mirror.failed.retry.max.backoff.ms.
RETRY_S_MAX = 300


@pytest.fixture
def node() -> Iterator[DataNode]:
    with data_node() as opened:
        opened.metadata.propose(FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL))  # as in every new cluster
        yield opened


def run(node: DataNode, work: Coroutine[Any, Any, Any]) -> Any:
    return node.metadata.run(work)


async def change(node: DataNode, wanted: Change) -> None:
    controller = node.metadata.controller
    config = BrokerConfig.from_properties({})
    records, _ = decide_mirror_change(controller.image, config, wanted, controller.make_uuid)
    await controller.proposals.submit(records)


async def create_copies(node: DataNode, partitions: int = 2) -> None:
    """Of five topics. The source does not respond, and a copy waits for a minute before it tries again."""
    settings = {"bootstrap.servers": f"127.0.0.1:{free_ports(1)[0]}", "fetch.backoff.ms": "60000"}
    topics = [SourceTopic(f"orders-{number}", bytes([number + 1]) * 16, [0] * partitions) for number in range(5)]
    await change(node, SetMirror("main", "", settings, is_new=True))
    await change(node, AddMirroredTopics("main", topics))


async def settled(link: Link) -> None:
    """Return when each copy is being read, works, or waits for its next attempt."""
    await link._attention._examining.settled()
    await link._assigning.settled()


def channel_of(node: DataNode) -> ControllerChannel:
    absent: Any = None
    return ControllerChannel(
        node_id=NODE_ID,
        leadership=node.metadata.quorum,
        address_of=absent,
        serve_here=partial(serve_here, node.services),
        loop=node.metadata.loop,
        connector=absent,
    )


def test_error_of_a_mirror_is_forgotten_when_it_is_deleted(node: DataNode) -> None:
    async def scenario() -> None:
        absent: Any = None
        mirrors = Mirrors(node.services, absent, absent)
        await change(node, SetMirror("broken", "", {"setting.of.a.later.release": "1"}, is_new=True))
        assert "setting.of.a.later.release" in mirrors.problems["broken"]
        await change(node, RemoveMirror("broken"))
        assert not mirrors.problems

    run(node, scenario())


def test_commits_of_other_clients_do_not_sync_copied_records(node: DataNode) -> None:
    node.services.logs.new_creation_id = lambda: 1  # large records are then written once, as in every node
    partition = node.create("copied")
    copy = MirroredPartition(partition, partition.leader_epoch, node.partitions)
    records = build_batch([Record(0, 1, None, bytes(300_000))], base_offset=0)

    async def append() -> None:
        copy.append(memoryview(records))
        assert copy.records.needs_sync
        await copy.records.sync()
        copy.journal()

    run(node, append())
    synced_before = len(node.disk.trace)
    node.commit()
    node.run_loop()
    assert partition.high_watermark == 1
    synced = {path for operation, path in node.disk.trace[synced_before:] if operation == "datasync"}
    assert synced and not [path for path in synced if "copied-0" in path]


def test_first_append_syncs_nothing_when_the_copy_has_waited_for_its_directory(node: DataNode) -> None:
    partition = node.create("copied")
    partition.log.new_files.add(partition.log.active.log_path)
    copy = MirroredPartition(partition, partition.leader_epoch, node.partitions)
    assert partition.log.new_files.paths
    synced: list[str] = []

    run(node, copy.directory_synced())
    node.disk.on_sync = synced.append
    copy.append(memoryview(build_batch([Record(0, 1, None, b"value")], base_offset=0)))

    assert not synced


def test_status_ends_where_the_copy_is_durable(node: DataNode) -> None:
    """Somebody may switch off the source because of this number."""

    async def end_offset(mirrors: Mirrors) -> int:
        [mirror] = await describe(mirrors, DescribeMirrors("main"))
        return mirror.topics[0].partitions[0].end_offset

    async def scenario() -> None:
        absent: Any = None
        await create_copies(node, partitions=1)
        mirrors = Mirrors(node.services, absent, absent)
        copy = next(iter(mirrors.links["main"].mirrored_partitions.values()))
        copy.append(memoryview(build_batch([Record(0, 1, None, b"value")], base_offset=0)))
        assert await end_offset(mirrors) == 0
        copy.journal()
        await asyncio.sleep(0)
        await node.committer.catch_up()
        assert await end_offset(mirrors) == 1
        await mirrors.stop()

    node.committer.start()
    run(node, scenario())
    node.committer.stop()


def test_copy_goes_on_when_the_disk_has_space_again(node: DataNode) -> None:
    partition = node.create("copied")
    copy = MirroredPartition(partition, partition.leader_epoch, node.partitions)

    async def append(offset: int) -> None:
        copy.append(memoryview(build_batch([Record(offset, 1, None, b"value")], base_offset=offset)))

    run(node, append(0))
    node.disk.fail("write", errno.ENOSPC, path_part="copied-0")
    with pytest.raises(StorageError):
        run(node, append(1))
    node.run_loop()
    run(node, append(0))
    assert copy.end_offset == 1


def test_copy_has_no_gap_when_the_disk_refuses_a_new_segment(node: DataNode) -> None:
    """The log then drops what the journal lacks. Later records were fetched already."""
    partition = node.create("copied")
    copy = MirroredPartition(partition, partition.leader_epoch, node.partitions)

    async def append(offset: int) -> None:
        copy.append(memoryview(build_batch([Record(offset, 1, None, b"value")], base_offset=offset)))

    async def fail() -> None:
        await append(0)
        copy.journal()
        node.disk.fail("create", errno.ENOSPC, path_part="copied-0")
        with pytest.raises(StorageError):
            partition.log.roll()

    run(node, fail())
    node.run_loop()
    with pytest.raises(KafkaError):
        run(node, append(1))
    run(node, append(0))
    assert copy.end_offset == 1


def test_copy_does_not_grow_with_too_few_replicas_in_sync(scripted_node):
    node = scripted_node()
    copy = node.create("copied", isr=[1])
    table = node._broker.table
    mirrored = MirroredPartition(table.find("copied", 0), copy.assigned.leader_epoch, table)

    with pytest.raises(KafkaError, match="fewer replicas"):
        mirrored.append(memoryview(build_batch([Record(0, 1, None, b"a")])))

    assert copy.stored() == []


def test_nobody_waits_for_a_source_whose_settings_were_changed(node: DataNode) -> None:
    async def scenario() -> None:
        source = Source("main", parse_settings({"bootstrap.servers": f"127.0.0.1:{free_ports(1)[0]}"}))
        source.stop()
        with pytest.raises(ClientError, match="stopping"):
            await asyncio.wait_for(source.metadata(), 10)

    run(node, scenario())


def test_failure_of_many_copies_does_not_look_at_all_of_them_for_each(node: DataNode) -> None:
    calls = 0

    def count(frame: FrameType, event: str, argument: object) -> None:
        nonlocal calls
        calls += event == "call"

    async def scenario() -> None:
        absent: Any = None
        await create_copies(node, partitions=60)
        mirrors = Mirrors(node.services, absent, absent)
        sys.setprofile(count)
        try:
            await settled(mirrors.links["main"])
        finally:
            sys.setprofile(None)
        assert {copy.failures for copy in mirrors.links["main"].mirrored_partitions.values()} == {1}
        await mirrors.stop()

    run(node, scenario())
    assert calls < 300 * 100


@pytest.mark.exhaustive
def test_promotion_of_many_copies_serves_other_clients_in_between(node: DataNode) -> None:
    """Each event-loop iteration examines only a few copies, however many there are."""
    examined, most = 0, 0

    def count(frame: FrameType, event: str, argument: object) -> None:
        nonlocal examined
        examined += event == "call" and frame.f_code is PartitionStates.state_of.__code__

    async def scenario() -> None:
        nonlocal examined, most
        await create_copies(node, partitions=150)
        mirrors = Mirrors(node.services, channel_of(node), node.metadata.quorum.wait_applied)
        await settled(mirrors.links["main"])
        metadata = node.services.metadata
        sys.setprofile(count)
        try:
            await mirrors.change(SetTopicState("main", list(metadata.image.mirror_topics), MirrorState.STOPPING))
            while any(topic.state != MirrorState.STOPPED for topic in metadata.image.mirror_topics.values()):
                examined = 0
                await asyncio.sleep(0)
                most = max(most, examined)
        finally:
            sys.setprofile(None)
        await mirrors.stop()

    node.committer.start()
    run(node, scenario())
    node.committer.stop()
    assert not any(partition.mirror for partition in node.partitions)
    assert 0 < most <= 2 * PARTITIONS_PER_STEP


def test_source_that_is_away_for_days_costs_neither_memory_nor_log(
    node: DataNode, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO", "millstream.broker.extensions.mirrors")

    async def scenario() -> None:
        absent: Any = None
        await create_copies(node)
        mirrors = Mirrors(node.services, absent, absent)
        link = mirrors.links["main"]
        copies, tasks = list(link.mirrored_partitions.values()), set()
        for attempt in range(1, 200):
            await settled(link)
            assert {copy.failures for copy in copies} == {attempt}
            tasks.add(len(asyncio.all_tasks()))
            for copy in copies:
                assert 0 < copy.retry_at_s - time.monotonic() <= RETRY_S_MAX
                copy.retry_at_s = 0.0  # the pause is over
            link.tend(copies)
        await mirrors.stop()
        assert len(copies) == 10
        assert max(tasks) <= 10

    run(node, scenario())
    assert len(caplog.records) == 1


def test_status_has_totals_and_pages_that_begin_with_failed_topics(node: DataNode) -> None:
    async def scenario() -> None:
        absent: Any = None
        await create_copies(node)
        await change(node, SetTopicState("main", [bytes([4]) * 16], MirrorState.FAILED, "lost"))
        mirrors = Mirrors(node.services, absent, absent)
        pages = []
        for skip in (0, 3, 9):
            [status] = await describe(mirrors, DescribeMirrors(skip=skip, rows_max=3))
            pages.append([(topic.name, each.partition) for topic in status.topics for each in topic.partitions])
            assert status.totals == Totals(topics=5, partitions=10, states={"MIRRORING": 4, "FAILED": 1})
        await mirrors.stop()
        assert pages == [
            [("orders-3", 0), ("orders-3", 1), ("orders-0", 0)],
            [("orders-0", 1), ("orders-1", 0), ("orders-1", 1)],
            [("orders-4", 1)],
        ]

    run(node, scenario())
