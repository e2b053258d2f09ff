"""Each commit chooses the partitions whose records are only in their segments."""

import asyncio
import errno
import itertools
from contextlib import closing

import pytest
from simulation import SimulatedFilesystem
from support.groups.loop import VirtualTimeLoop
from support.log import batch
from support.log.batches import NOW_MS, records_of
from support.processes.partition_host import StandaloneHost, single_replica_partition

from millstream.broker.durability import SEGMENT_ONLY_BYTES_MIN, Committer
from millstream.broker.durability.committer import COLLECTED_BYTES_MAX
from millstream.broker.event_loop.loop_iteration import EndOfIteration
from millstream.broker.log import LogManager
from millstream.broker.log.files.journal_entries import APPEND, LOG_START, SYNCED, decode, encode_log_start
from millstream.broker.partition import Partition
from millstream.wal import Journal

TOPIC_ID = bytes(range(16))
PIECE = bytes(SEGMENT_ONLY_BYTES_MIN // 4)


class Node:
    """Leads some partitions. No commit begins before `commit`."""

    def __init__(self, disk=None, count=2):
        self.disk, loop = disk or SimulatedFilesystem(seed=1), asyncio.get_running_loop()
        self.logs = LogManager(self.disk, "data", new_creation_id=itertools.count(1).__next__)
        self.journal = Journal.open(self.disk, "journal")
        self.logs.find_synced(self.journal)
        self.logs.load_all()
        self.logs.replay_journal(self.journal)
        self.committer = Committer(self.journal, loop=loop, end_of_iteration=EndOfIteration(loop), on_failure=print)
        host = StandaloneHost(self.committer, lambda partition: None)
        self.partitions = [Partition(self.logs.get_or_create("t", TOPIC_ID, index), host) for index in range(count)]
        for partition in self.partitions:
            partition.lead(single_replica_partition())

    def write(self, index, *values):
        for value in values:
            self.partitions[index].append(batch(value), now_ms=NOW_MS)
            self.partitions[index].write_and_journal()

    async def commit(self):
        """Returns kind and partition of each entry in the journal."""
        self.committer.start()
        await self.committer.catch_up()
        self.committer.stop()
        return [(entry.kind, decode(entry.kind, entry.payload).partition) for entry in self.journal.replay()]

    def values(self, index):
        log = self.partitions[index].log
        read = log.read(0, max_bytes=1 << 22, max_offset=log.log_end_offset)
        return [record.value for record in records_of(read.records)]


def test_many_small_appends_are_written_once_and_the_others_of_their_commit_are_copied():
    async def scenario():
        node = Node()
        node.write(1, b"before")
        node.write(0, *[PIECE] * 4)
        node.write(1, b"after")

        assert await node.commit() == [(SYNCED, 0), (APPEND, 1), (APPEND, 1)]
        assert [partition.high_watermark for partition in node.partitions] == [4, 2]
        restarted = Node(node.disk.power_loss())
        assert (restarted.values(0), restarted.values(1)) == ([PIECE] * 4, [b"before", b"after"])

    asyncio.run(scenario())


def test_records_are_copied_when_only_all_partitions_together_have_many():
    async def scenario():
        node = Node(count=6)
        for index in range(6):
            node.write(index, PIECE)
        assert await node.commit() == [(APPEND, index) for index in range(6)]

    asyncio.run(scenario())


def test_journal_gets_no_records_when_the_logs_grow_large_one_after_the_other():
    async def scenario():
        node = Node(count=8)
        for value in (bytes(16_000), 4 * PIECE):
            for index in range(8):
                node.write(index, value)
        await node.commit()

        assert sum(len(entry.payload) for entry in node.journal.replay()) < 1000
        restarted = Node(node.disk.power_loss(), count=8)
        assert all(restarted.values(index) == [bytes(16_000), 4 * PIECE] for index in range(8))

    asyncio.run(scenario())


def test_large_records_do_not_pile_up_in_memory_while_no_commit_begins():
    async def scenario():
        node, value = Node(), 15 * PIECE
        count = COLLECTED_BYTES_MAX // len(value) + 2
        for _ in range(count):
            node.write(0, value)
            assert node.committer.pending_bytes() < COLLECTED_BYTES_MAX

        assert node.partitions[0].high_watermark == 0
        assert await node.commit() == [(SYNCED, 0)] * 2
        assert node.partitions[0].high_watermark == count

    asyncio.run(scenario())


LOCAL_DISK = {"latency_s": 0.0002, "bytes_per_s": 400e6}


@pytest.mark.parametrize(
    ("disk", "sizes_kb", "begins", "synced_count"),
    [
        pytest.param(LOCAL_DISK, [128] * 8, True, 8, id="full"),
        pytest.param(LOCAL_DISK, [200, 60] * 4 + [1], True, 8, id="uneven"),
        pytest.param(LOCAL_DISK, [900, 900] + [30] * 12, True, 2, id="two large logs"),
        pytest.param(LOCAL_DISK, [128] * 2, False, 2, id="few bytes"),
        pytest.param(LOCAL_DISK, [40] * 32, False, 0, id="many small logs"),
        pytest.param({**LOCAL_DISK, "latency_s": 0.0007}, [128] * 8, False, 0, id="network volume"),
        pytest.param({**LOCAL_DISK, "sync_s": 0.002}, [128] * 8, False, 0, id="few IOPS"),
        pytest.param({}, [128] * 8, False, 0, id="not measured yet"),
    ],
)
def test_commit_begins_while_records_arrive_only_when_it_is_full(disk, sizes_kb, begins, synced_count):
    async def scenario():
        node = Node(count=len(sizes_kb))
        vars(node.committer._disk).update(disk)
        for index, size_kb in enumerate(sizes_kb):
            node.write(index, bytes(1000 * size_kb))
        node.committer._end_of_iteration.mark_busy()
        node.committer.start()

        node.committer.wake()

        assert (node.journal.begun_sequence > 0) == begins
        node.committer.stop()
        assert [entry.kind for entry in node.journal.replay()].count(SYNCED) == synced_count

    with closing(VirtualTimeLoop()) as loop:
        loop.run(scenario())


@pytest.mark.parametrize(("pieces", "expected"), [(1, [(APPEND, 0), (APPEND, 1)]), (2, [(SYNCED, 0), (SYNCED, 1)])])
def test_saturated_disk_writes_fewer_bytes_once_but_only_in_a_large_commit(pieces, expected):
    async def scenario():
        node = Node()
        for took_s in (0.0007, 0.1, 0.1, 0.1):
            node.committer._disk.commit_ended(10**6, 10**6, True, took_s, now_s=0)
        node.write(0, *[PIECE] * pieces)
        node.write(1, *[PIECE] * pieces)
        assert await node.commit() == expected

    asyncio.run(scenario())


def test_another_entry_keeps_its_place_between_the_records():
    async def scenario():
        node = Node()
        node.write(0, *[PIECE] * 4)
        node.committer.append(LOG_START, [encode_log_start(TOPIC_ID, 0, 0)], lambda: None)
        node.write(0, PIECE)
        assert await node.commit() == [(SYNCED, 0), (LOG_START, 0), (APPEND, 0)]

    asyncio.run(scenario())


def test_reference_omits_written_records_that_a_failed_write_drops_later():
    async def scenario():
        node = Node()
        node.write(0, *[PIECE] * 4)
        node.partitions[0].append(batch(b"written for a checkpoint"), now_ms=NOW_MS)
        node.partitions[0].log.write_pending()
        await node.commit()
        node.disk.fail("write", errno.ENOSPC, path_part=".log")
        node.write(0, b"refused")

        assert Node(node.disk.power_loss()).values(0) == [PIECE] * 4

    asyncio.run(scenario())


def test_records_are_copied_when_their_log_fails_before_the_commit():
    async def scenario():
        node = Node()
        node.write(0, *[PIECE] * 4)
        node.partitions[0].log.fail("its files were removed")
        assert await node.commit() == [(APPEND, 0)] * 4

    asyncio.run(scenario())


def test_stop_commits_the_collected_records():
    async def scenario():
        node = Node()
        node.committer.start()
        node.write(1, b"last")
        node.committer.stop()
        assert Node(node.disk.power_loss()).values(1) == [b"last"]

    asyncio.run(scenario())
