"""The metadata log of one node: acknowledged changes survive restarts, crashes and snapshots."""

from __future__ import annotations

import asyncio
import errno
import random
import struct

import pytest
from simulation import SimulatedCrash, SimulatedFilesystem
from support.exhaustive import mostly_exhaustive
from support.processes.images import after
from support.processes.metadata_node import DATA_DIRECTORY, CountingUuids, MetadataNode, slices_of

from millstream.broker.controller import NewTopic
from millstream.broker.metadata import (
    EMPTY_IMAGE,
    METADATA_VERSION,
    NEWEST_LEVEL,
    ClusterIdRecord,
    ConfigRecord,
    FeatureLevelRecord,
    MetadataImage,
    MetadataPublisher,
    RemoveTopicRecord,
    UnknownMetadata,
)
from millstream.broker.metadata.records import RESOURCE_GROUP
from millstream.broker.metadata_log import QuorumSettings, RaftQuorum, log_storage
from millstream.broker.metadata_log.raft_quorum import ENTRY_BYTES_MAX
from millstream.broker.metadata_log.ready_loop import ENTRIES_PER_SNAPSHOT_MAX
from millstream.broker.metadata_log.snapshot_file import SnapshotFile, snapshot_of
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.raft import Configuration, EntryKind
from millstream.wal import CorruptionError, Journal, StorageError, make_directory_durably, read_checked, write_checked

METADATA = f"{DATA_DIRECTORY}/metadata"


def facts(image: MetadataImage) -> tuple[object, ...]:
    """The parts of the image that a restart must restore. Brokers register again at every start."""
    return (
        image.cluster_id,
        image.topics_by_name,
        image.topics_by_id,
        image.configs,
        image.names_by_collision_key,
        image.next_producer_id,
    )


def fill(node: MetadataNode, count: int) -> None:
    for i in range(count):
        node.run(node.controller.create_topics([NewTopic(f"topic.{i}", 2, 1, configs={"retention.ms": str(i)})]))


def test_image_is_restored_after_a_restart() -> None:
    with MetadataNode() as node:
        fill(node, 30)
        node.run(node.controller.delete_topics(names=["topic.3"]))
        node.run(node.controller.next_producer_id())
        before = facts(node.image)
        node.restart()
        assert facts(node.image) == before


def test_image_is_restored_from_a_snapshot_and_the_log_after_it() -> None:
    with MetadataNode(snapshot_interval_bytes=2000) as node:
        fill(node, 30)
        before = facts(node.image)
        assert node.filesystem.exists(f"{METADATA}/snapshot")
        node.restart()
        assert facts(node.image) == before
        assert len(node.applied_offsets) == 4, "the snapshot, what was committed for sure, the rest, the registration"


def test_no_snapshot_is_written_before_the_log_has_grown_enough() -> None:
    with MetadataNode() as node:
        fill(node, 3)
        assert not node.filesystem.exists(f"{METADATA}/snapshot")


@pytest.mark.exhaustive
def test_many_small_entries_lead_to_a_snapshot_before_they_fill_the_interval() -> None:
    with MetadataNode(snapshot_interval_bytes=4 << 20) as node:
        for _ in range(ENTRIES_PER_SNAPSHOT_MAX + 10):
            node.propose(FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL))
        assert node.filesystem.exists(f"{METADATA}/snapshot")


def test_node_continues_when_a_snapshot_cannot_be_written() -> None:
    disk = SimulatedFilesystem()
    with MetadataNode(disk, snapshot_interval_bytes=1000) as node:
        disk.fail("create", errno.ENOSPC, path_part="snapshot", times=-1)
        fill(node, 20)
        before = facts(node.image)
        assert not node.failures
        node.restart()
        assert facts(node.image) == before


def test_changes_are_refused_without_a_restart_while_the_disk_is_full() -> None:
    """The log could not be written, so the only controller ended, and the node soon stopped all reads."""
    disk = SimulatedFilesystem()
    with MetadataNode(disk) as node:
        disk.capacity_bytes = disk.names.used_bytes()
        with pytest.raises(KafkaError, match="is full") as refused:
            fill(node, 1)
        assert refused.value.code is ErrorCode.KAFKA_STORAGE_ERROR
        assert not node.failures

        disk.capacity_bytes = None
        fill(node, 1)
        assert "topic.0" in node.image.topics_by_name


def test_start_is_refused_when_the_snapshot_is_damaged() -> None:
    disk = SimulatedFilesystem()
    with MetadataNode(disk, snapshot_interval_bytes=1000) as node:
        fill(node, 20)
    disk.damage(f"{METADATA}/snapshot", 40, b"\xff\xff\xff")
    with pytest.raises(CorruptionError, match="metadata/snapshot"):
        MetadataNode(disk)


def test_start_is_refused_when_the_log_ends_before_its_snapshot() -> None:
    """New entries would otherwise get indexes that the snapshot already covers."""
    disk = SimulatedFilesystem()
    with MetadataNode(disk, snapshot_interval_bytes=1000) as node:
        fill(node, 20)
    for name in disk.list(METADATA):
        if name.endswith(".wal"):
            disk.remove(f"{METADATA}/{name}")
    with pytest.raises(CorruptionError, match="files are missing"):
        MetadataNode(disk)


def test_start_is_refused_when_the_log_has_a_newer_format() -> None:
    disk = SimulatedFilesystem()
    with MetadataNode(disk) as node:
        last, term = node.quorum.status().last_index, node.quorum.term
    journal = Journal.open(disk, METADATA)
    entry = struct.pack(">qqB", term, last + 1, EntryKind.NORMAL) + b"\x92\x63\x90"  # [format version 99, []]
    journal.enqueue(log_storage.ENTRY, [entry])
    journal.commit()
    journal.close()
    with pytest.raises(UnknownMetadata, match="format 99"):
        MetadataNode(disk)


def test_proposal_is_refused_when_the_log_is_not_running() -> None:
    record = ConfigRecord(RESOURCE_GROUP, "g", "k", "v")

    async def propose() -> None:
        quorum = RaftQuorum(SimulatedFilesystem(), METADATA, node_id=1, slices=slices_of(asyncio.get_running_loop()))
        with pytest.raises(KafkaError) as before:
            await quorum.propose([record])
        assert before.value.code is ErrorCode.NOT_CONTROLLER
        await quorum.start(MetadataPublisher())
        assert (quorum.is_leader, quorum.leader_id) == (True, 1)
        await quorum.stop()
        assert (quorum.is_leader, quorum.leader_id) == (False, None)
        with pytest.raises(KafkaError) as after:
            await quorum.propose([record])
        assert after.value.code is ErrorCode.NOT_CONTROLLER

    asyncio.run(propose())


def test_pending_proposals_complete_when_the_node_stops() -> None:
    disk = SimulatedFilesystem()

    async def propose_and_stop() -> None:
        quorum = RaftQuorum(disk, METADATA, node_id=1, slices=slices_of(asyncio.get_running_loop()))
        await quorum.start(MetadataPublisher())
        future = quorum.propose([ConfigRecord(RESOURCE_GROUP, "g", "k", "v")])
        await quorum.stop()
        assert future.done()
        future.result()

    asyncio.run(propose_and_stop())


def test_proposal_is_refused_when_too_many_are_pending() -> None:
    settings = QuorumSettings(Configuration.of(1), proposals_max=3)

    async def overfill() -> None:
        quorum = RaftQuorum(
            SimulatedFilesystem(), METADATA, node_id=1, slices=slices_of(asyncio.get_running_loop()), settings=settings
        )
        await quorum.start(MetadataPublisher())
        record = ConfigRecord(RESOURCE_GROUP, "g", "k", "v")
        accepted = [quorum.propose([record]) for _ in range(3)]
        with pytest.raises(KafkaError) as refused:
            quorum.propose([record])
        assert refused.value.code is ErrorCode.REQUEST_TIMED_OUT
        await asyncio.gather(*accepted)
        await quorum.propose([record])
        await quorum.stop()

    asyncio.run(overfill())


def test_record_is_refused_when_it_is_too_large() -> None:
    """It would delay the heartbeats of the leader, and the quorum would elect another one."""
    with MetadataNode() as node:
        with pytest.raises(KafkaError) as refused:
            node.controller.proposals.submit([ConfigRecord(RESOURCE_GROUP, "g", "k", "v" * ENTRY_BYTES_MAX)])
        assert refused.value.code is ErrorCode.RECORD_LIST_TOO_LARGE
        node.run(node.auto_create_topic("a"))
        assert not node.image.configs


def test_record_is_not_written_when_it_does_not_fit_the_image() -> None:
    with MetadataNode() as node:
        before = node.image.metadata_offset
        with pytest.raises(AssertionError):
            node.controller.proposals.submit([RemoveTopicRecord(b"x" * 16)])
        node.run(node.auto_create_topic("a"))
        assert node.image.metadata_offset == before + 1


class TopicHistory:
    """Creates and deletes topics until the simulated crash, and records which changes were acknowledged."""

    def __init__(self, rng: random.Random) -> None:
        self.rng = rng
        self.acknowledged: set[str] = set()
        # Proposed, but neither acknowledged nor refused before the crash.
        self.uncertain: set[str] = set()
        self.counter = 0

    def work(self, node: MetadataNode) -> None:
        while True:
            self.counter += 1
            if self.acknowledged and self.rng.random() < 0.3:
                name = self.rng.choice(sorted(self.acknowledged))
                self.acknowledged.discard(name)
                self.uncertain.add(name)
                node.run(node.controller.delete_topics(names=[name]))
                self.uncertain.discard(name)
            else:
                name = f"t.{self.counter}"
                self.uncertain.add(name)
                node.run(node.controller.create_topics([NewTopic(name, self.rng.randint(1, 5), 1)]))
                self.uncertain.discard(name)
                self.acknowledged.add(name)

    def check(self, image: MetadataImage) -> None:
        names = set(image.topics_by_name)
        assert self.acknowledged <= names, f"acknowledged, but missing: {self.acknowledged - names}"
        assert names <= self.acknowledged | self.uncertain, "a deleted topic exists"
        assert {t.name for t in image.topics_by_id.values()} == names
        self.acknowledged, self.uncertain = names, set()


@pytest.mark.parametrize("seed", mostly_exhaustive(range(40), by_default=8))
def test_acknowledged_topics_survive_a_crash_at_any_operation(seed: int) -> None:
    rng = random.Random(seed)
    disk = SimulatedFilesystem(seed)
    history = TopicHistory(rng)
    uuids = CountingUuids()
    for _ in range(4):
        disk.crash_at = rng.randrange(5, 120)
        node: MetadataNode | None = None
        try:
            node = MetadataNode(disk, snapshot_interval_bytes=600, make_uuid=uuids)
            history.check(node.image)
            history.work(node)
        except (SimulatedCrash, StorageError, KafkaError):
            pass
        if node is not None:
            with pytest.raises(SimulatedCrash):
                node.close()
        disk = disk.power_loss() if rng.random() < 0.8 else disk.kill()
    with MetadataNode(disk, make_uuid=uuids) as node:
        history.check(node.image)


@pytest.mark.parametrize("header", [b"", b"MSMS\0\1", b"MSMS\0\2"])
def test_snapshot_file_of_each_version_is_read(header):
    filesystem, image = SimulatedFilesystem(), after(EMPTY_IMAGE, [ClusterIdRecord("cluster")])
    snapshot = snapshot_of(image, index=5, term=1, configuration=Configuration.of(1))
    make_directory_durably(filesystem, METADATA)
    file = SnapshotFile(filesystem, METADATA)
    file.write(snapshot)
    write_checked(filesystem, file.path, header + read_checked(filesystem, file.path).removeprefix(b"MSMS\0\2"))

    assert file.read() == snapshot


def test_start_is_refused_when_the_snapshot_file_has_a_newer_version() -> None:
    filesystem = SimulatedFilesystem()
    make_directory_durably(filesystem, METADATA)
    write_checked(filesystem, f"{METADATA}/snapshot", b"MSMS\0\3whatever")
    with pytest.raises(CorruptionError, match=r"has format 3, .*start the version that wrote it"):
        MetadataNode(filesystem)


def test_node_leaves_the_quorum_when_the_cluster_finalizes_an_unsupported_level() -> None:
    with MetadataNode() as node:
        node.run(outcome(node, FeatureLevelRecord(METADATA_VERSION, NEWEST_LEVEL + 1)))
        (failure,) = node.failures
        assert isinstance(failure, UnknownMetadata)
        assert "start the version that the other nodes run" in str(failure)
        assert not node.quorum.is_leader


async def outcome(node: MetadataNode, record: FeatureLevelRecord) -> None:
    with pytest.raises(KafkaError):
        await node.quorum.propose([record])
