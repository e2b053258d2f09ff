"""After a restart, background work and extensions leave reads from the disk to threads. The files are real."""

from __future__ import annotations

import threading
from contextlib import closing
from random import Random

import pytest
from support.log.batches import NOW_MS, batch, records_of
from support.log.cold_files import WatchedFiles, evict
from support.processes.data_node import DataNode
from support.processes.metadata_node import MetadataNode
from support.tiering.copied_log import copy_segments
from support.tiering.memory_store import MemoryStore

from millstream.broker.extensions.mirrors.incoming.mirrored_partition import MirroredPartition
from millstream.broker.extensions.tiering.failures import Failures
from millstream.broker.extensions.tiering.lost_segments import LostSegments
from millstream.broker.extensions.tiering.maintenance import RemoteLogMaintenance
from millstream.broker.extensions.tiering.ownership import Ownership
from millstream.broker.extensions.tiering.remote_log_requests import Leadership
from millstream.broker.extensions.tiering.remote_reader import RemoteReader
from millstream.broker.extensions.tiering.uploader import Uploader
from millstream.broker.handlers import fetch, list_offsets
from millstream.broker.log import AppendOrigin, LogConfig, awaited
from millstream.broker.metadata import EMPTY_REMOTE_LOG, RemoteState
from millstream.broker.partition import IsolationLevel
from millstream.broker.share_partitions.dead_letters import DeadLetters
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.list_offsets import LATEST, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic
from millstream.protocol.records import ControlType, end_transaction_marker
from millstream.wal import Journal

PRODUCER = {"producer_id": 7, "producer_epoch": 0}
FIFTY_YEARS_MS = 50 * 365 * 86_400_000


@pytest.fixture
def node(tmp_path, monkeypatch):
    """A restarted node. Three segments have one batch each: a transaction, its abort marker, and a later record."""
    monkeypatch.chdir(tmp_path)
    with MetadataNode() as metadata:
        before = DataNode(metadata, filesystem=WatchedFiles(), has_journal=False)
        partition, store = before.create("orders"), MemoryStore()
        partition.log.producer_states.begin_verification(7, 0, 0, has_own_epoch=False).is_confirmed = True
        marker = end_transaction_marker(ControlType.ABORT, coordinator_epoch=1, timestamp_ms=NOW_MS, **PRODUCER)
        for data in batch(b"aborted", base_sequence=0, transactional=True, **PRODUCER), marker:
            partition.append(data, now_ms=NOW_MS, origin=AppendOrigin.COORDINATOR)
            partition.log.roll()
        partition.append(batch(b"last", timestamp=NOW_MS + 1), now_ms=NOW_MS)
        before.run_loop()
        copies = copy_segments(partition.log, store, 2)
        before.services.logs.close()

        node = DataNode(metadata, filesystem=WatchedFiles(), has_journal=False)
        node.partition, node.store, node.copies = node.partitions.find("orders", 0), store, copies
        node.log = node.partition.log
        evict(node.log.directory)
        yield node
        assert node.disk.misses
        assert threading.current_thread() not in node.disk.misses


@pytest.fixture
def housekeeping(node):
    with closing(Journal.open(node.disk, "data/other-journal")) as journal:
        yield node.housekeeping(journal, is_backup=lambda: True)


def test_first_fetch_reads_the_producers(node) -> None:
    topic = FetchTopic(topic="orders", partitions=[FetchPartition(fetch_offset=3)])
    response = node.begin(fetch.handle, FetchRequest(replica_id=-1, topics=[topic]), version=12)
    assert response.responses[0].partitions[0].last_stable_offset == 3


def test_first_request_for_the_stable_end_reads_the_producers(node) -> None:
    topic = ListOffsetsTopic(name="orders", partitions=[ListOffsetsPartition(timestamp=LATEST)])
    request = ListOffsetsRequest(replica_id=-1, isolation_level=1, topics=[topic])
    assert node.begin(list_offsets.handle, request, version=7).topics[0].partitions[0].offset == 3


def test_retention_deletes_old_segments(node, housekeeping) -> None:
    node.metadata.run(housekeeping.apply_retention())
    assert node.log.log_start_offset == 3


def test_retention_keeps_segments_when_it_is_turned_off_during_the_read(node, housekeeping) -> None:
    async def retain():
        node.metadata.loop.call_soon(node.log.update_config, LogConfig(retention_ms=-1))
        await housekeeping.apply_retention()

    node.metadata.run(retain())
    assert node.log.log_start_offset == 0


def test_cleaner_reads_the_age_of_segments(node, housekeeping) -> None:
    node.log.update_config(LogConfig(cleanup_policy=("compact",), max_compaction_lag_ms=FIFTY_YEARS_MS))
    node.metadata.run(housekeeping.compactions.run())
    assert [work.is_overdue for work in housekeeping.compactions.candidates()] == [False]


@pytest.mark.parametrize("lag_ms", [0, 1])
def test_upload_is_chosen_with_the_timestamp_of_its_segment(node, lag_ms) -> None:
    node.log.update_config(LogConfig(remote_storage_enable=True, remote_copy_lag_ms=lag_ms))
    clock = node.services.clock
    leadership = Leadership(node.partition, node.partition.leader_epoch)
    maintenance = RemoteLogMaintenance(
        leadership,
        store=node.store,
        requests=None,
        uploader=Uploader(
            node.store, None, config=lambda: node.metadata.config, clock=clock, rng=Random(1), owner=lambda: 1
        ),
        ownership=Ownership(
            node.store, None, publisher=node.metadata.publisher, config=lambda: node.metadata.config, clock=clock
        ),
        read_failures=Failures(1),
        lost=LostSegments(leadership, node.store, None, None, None, node.metadata.publisher, None),
        cleanup=None,
        remote_log=lambda: EMPTY_REMOTE_LOG,
        clock=clock,
        check_interval_ms=1,
    )
    assert node.metadata.run(maintenance.next_step()) is not None
    assert node.log.segments[0].max_timestamp == NOW_MS


@pytest.mark.parametrize("moves", [False, True], ids=["stays", "moves to the object store meanwhile"])
@pytest.mark.parametrize("offset", [0, 1], ids=["transaction index", "records"])
def test_remote_read_continues_in_the_local_log(node, offset, moves) -> None:
    node.metadata.run(awaited(node.log.load_producers()))  # as the fetch has done
    evict(node.log.directory)
    remote = [EMPTY_REMOTE_LOG.with_segment(node.copies[0], RemoteState.COPIED)]
    reader = RemoteReader(node.store, config=lambda: node.metadata.config, remote_log_of=lambda _: remote[-1])

    def move():
        remote.append(remote[0].with_segment(node.copies[1], RemoteState.COPIED))
        node.log.delete_oldest_segments(2)

    if moves:
        node.disk.on_miss = lambda: node.metadata.loop.call_soon_threadsafe(move)
    isolation = IsolationLevel.READ_COMMITTED
    reading = reader.read(node.partition, offset, max_bytes=1, isolation=isolation, at_least_one_batch=True)
    read = node.metadata.run(reading)
    node.metadata.run(reader.close())
    assert [record.offset for record in records_of(read.records)] == [offset]
    assert [each.producer_id for each in read.aborted] == [7]


def test_mirror_reads_its_last_batch(node) -> None:
    mirrored = MirroredPartition(node.partition, node.partition.leader_epoch, node.partitions)
    assert [record.value for record in records_of(node.metadata.run(mirrored.last_batch()))] == [b"last"]


def test_mirror_has_no_last_checksum_when_its_records_are_deleted_during_the_read(node) -> None:
    node.metadata.run(awaited(node.log.load_producers()))
    evict(node.log.directory)
    mirrored = MirroredPartition(node.partition, node.partition.leader_epoch, node.partitions)
    node.disk.on_miss = lambda: node.metadata.loop.call_soon_threadsafe(node.log.advance_log_start, 3)
    assert node.metadata.run(mirrored.last_checksum()) is None


def test_dead_letters_find_records_from_the_future(node) -> None:
    unused = dict.fromkeys(["queues", "config", "clock", "loop", "confirm", "on_written", "on_idle", "remote_records"])
    letters = DeadLetters(None, node.partition, **unused)
    assert node.metadata.run(letters._has_records_after(NOW_MS))
    assert not node.metadata.run(letters._has_records_after(NOW_MS + 1))
