"""The bytes and requests that a replay of tiered records costs, with the cache of a node that has 256 MiB."""

from __future__ import annotations

import asyncio
from collections import deque
from contextlib import closing, suppress
from itertools import cycle

import msgspec
import pytest
from support.exhaustive import mostly_exhaustive
from support.groups.loop import VirtualTimeLoop
from support.log import batch
from support.tiering.memory_store import MemoryStore

from millstream.broker.extensions.tiering.object_store import ObjectStoreError, SegmentIndexes
from millstream.broker.extensions.tiering.segment_objects import CHUNK_BYTES, SegmentObjectReader, SegmentObjects
from millstream.broker.fetching.collector import COPIED_BYTES_MAX
from millstream.broker.fetching.remote_fetch import REMOTE_READS_MAX
from millstream.broker.log import OFFSET_ENTRY
from millstream.broker.metadata import RemoteSegment
from millstream.wal import CorruptionError

KIB, MIB = 1024, 1024 * 1024
UNEVEN = (10, 700_000, 10, 30_000, 450_000, 200_000, 10, 950_000)


class Archive:
    """Partitions with the same segment. Its batches have one record each, with the sizes `values` in turn."""

    def __init__(self, partitions, size_bytes, values):
        content, index, batches = bytearray(), bytearray(), cycle([bytes(batch(bytes(size))) for size in values])
        self.positions, indexed = [0], 0
        while len(content) < size_bytes:
            offset = len(self.positions) - 1
            if len(content) > indexed + 4096:
                index += OFFSET_ENTRY.pack(offset, indexed := len(content))
            content += offset.to_bytes(8) + next(batches)[8:]
            self.positions.append(len(content))
        self.content, self.end_offset = bytes(content), len(self.positions) - 1
        segment = RemoteSegment(
            segment_id=bytes(16), writer=0, base_offset=0, start_offset=0, end_offset=self.end_offset,
            size_bytes=len(content), max_timestamp=0, copied_ms=0, epochs=(),
        )  # fmt: skip
        self.segments = [SegmentObjects.of(bytes(16), partition, segment) for partition in range(partitions)]
        self.store, indexes = MemoryStore(), msgspec.msgpack.encode(SegmentIndexes(bytes(index), b"", b"", b"", b""))
        self.store.latency_s = 0.03
        for each in self.segments:
            self.store.objects |= {each.log_path: self.content, each.indexes_path: indexes}
        self.reader = SegmentObjectReader(
            self.store,
            at_once_max=lambda: 10,
            index_bytes_max=lambda: MIB,
            cache_bytes=12 * MIB,
            chunk_bytes=CHUNK_BYTES,
        )
        self.delivered_bytes = 0

    @property
    def factor(self):
        return sum(end - start for _, start, end in self.store.reads) / self.delivered_bytes

    async def read(self, remote, offset, max_bytes, is_first=True):
        """Returns the next offset. Like a fetch, it waits for half a second."""
        with suppress(TimeoutError):
            async with asyncio.timeout(0.5):
                records, end = await self.reader.read(
                    remote, offset, max_bytes, self.end_offset, at_least_one_batch=is_first
                )
            assert len(records) == self.positions[end] - self.positions[offset]
            assert self.content.startswith(records, self.positions[offset])
            self.delivered_bytes += len(records)
            return end
        return offset

    async def replay(self, max_bytes, start=0.0, end=1.0, pause_s=0.0):
        """Read this part of each partition. Those that got nothing are first in the next fetch."""
        waiting = deque((each, int(start * self.end_offset)) for each in self.segments)
        while waiting:
            count = min(len(waiting), REMOTE_READS_MAX, COPIED_BYTES_MAX // max_bytes)
            asked = [waiting.popleft() for _ in range(count)]
            ends = await asyncio.gather(*[self.read(*each, max_bytes, each is asked[0]) for each in asked])
            for (remote, offset), next_offset in reversed(list(zip(asked, ends, strict=True))):
                if next_offset < end * self.end_offset:
                    (waiting.appendleft if next_offset == offset else waiting.append)((remote, next_offset))
            await asyncio.sleep(pause_s)

    def run(self, *clients):
        async def together():
            await asyncio.gather(*clients)
            await self.reader.close()

        with closing(VirtualTimeLoop()) as loop:
            loop.run(together())


# Partitions, the bytes of each, the sizes of batches, max.partition.fetch.bytes, and the most requests for one MiB.
REPLAYS = [
    (32, 4 * MIB, (100_000,), MIB, 2.5),
    (1, 4 * MIB, (1000,), 4 * KIB, 20),
    (1, 40 * MIB, (100_000,), MIB, 1.5),
    (8, 20 * MIB, UNEVEN, 4 * MIB, 2),
    (100, 500 * KIB, (170_000,), 160 * KIB, 9),
    (100, MIB, (4000,), 32 * KIB, 36),
    (100, 4 * MIB, UNEVEN, MIB, 4),
    (500, 2 * MIB, (600_000,), MIB, 3),
    (500, 2 * MIB, (16_000,), MIB, 3),
    (500, 64 * KIB, (1000,), 8 * KIB, 150),
]


@pytest.mark.parametrize("replay", mostly_exhaustive(list(map(list, REPLAYS))), ids=str)
@pytest.mark.parametrize("starts", mostly_exhaustive([[0], [0.3, 0.55, 0.8]]), ids=str)
def test_replay_downloads_little_more_than_it_delivers(replay, starts):
    *layout, max_bytes, requests_max = replay
    archive = Archive(*layout)
    archive.run(*[archive.replay(max_bytes, start) for start in starts])
    # To find an offset, a reader loads the index, and scans from there.
    requests = len(archive.store.reads) - 2 * len(archive.segments) * sum(map(bool, starts))
    assert archive.factor <= 1.3
    assert requests <= requests_max * archive.delivered_bytes / MIB


@pytest.mark.parametrize("end", [0.05, 0.5])
def test_replay_that_ends_early_wastes_little(end):
    archive = Archive(4, 10 * MIB, (20_000,))
    archive.run(archive.replay(64 * KIB, end=end))
    assert archive.factor <= 1.3


@pytest.mark.exhaustive
def test_slow_consumer_wastes_little():
    archive = Archive(64, 6 * MIB, (600_000,))
    archive.run(archive.replay(MIB, pause_s=10))
    assert archive.factor <= 1.3


def test_consumers_of_the_same_records_share_their_downloads():
    archive = Archive(2, 4 * MIB, (100_000,))
    archive.run(*[archive.replay(size) for size in (MIB, MIB, 300_000, 200_000)])
    assert archive.factor == 0.25


def test_batch_above_the_size_of_the_cache_arrives_from_a_slow_store():
    archive = Archive(1, 20 * MIB, (20 * MIB,))
    archive.store.latency_s = 2
    archive.run(archive.replay(MIB, pause_s=1))
    assert archive.factor <= 1.3


def test_store_that_refuses_reads_is_probed_rarely_and_reported():
    archive = Archive(10, KIB, (100,))

    async def ask_each_second(seconds):
        for _ in range(seconds):
            await asyncio.gather(*[archive.read(each, 0, MIB) for each in archive.segments], return_exceptions=True)
            await asyncio.sleep(1)

    async def outage():
        archive.store.error = "403 Forbidden"
        await ask_each_second(2)
        assert not archive.reader.unreadable()
        await ask_each_second(100)
        assert len(archive.reader.unreadable()) == 10
        assert len(archive.store.reads) < 40
        archive.store.error = ""
        await ask_each_second(12)
        assert not archive.reader.unreadable()
        assert archive.delivered_bytes

    archive.run(outage())


def test_lost_object_holds_up_no_other():
    archive = Archive(2, KIB, (100,))
    lost, other = archive.segments
    del archive.store.objects[lost.log_path]

    async def clients():
        for _ in range(20):
            await asyncio.sleep(1)
            with pytest.raises(ObjectStoreError):
                await archive.read(lost, 0, MIB)
        assert await archive.read(other, 0, MIB) == archive.end_offset
        assert archive.reader.unreadable() == [lost.log_path]

    archive.run(clients())


@pytest.mark.parametrize("offset", [0, 2])
def test_damaged_object_is_reported_and_read_again_when_it_is_restored(offset):
    archive = Archive(1, KIB, (100,))
    (remote,) = archive.segments

    async def ask_each_second(seconds):
        for _ in range(seconds):
            with suppress(CorruptionError):
                await archive.read(remote, offset, MIB)
            await asyncio.sleep(1)

    async def client():
        archive.store.objects[remote.log_path] = bytes(len(archive.content))
        await ask_each_second(10)
        for _ in range(90):
            await ask_each_second(1)
            assert archive.reader.unreadable() == [remote.log_path]
        assert len(archive.store.reads) < 20
        archive.store.objects[remote.log_path] = archive.content
        await ask_each_second(12)
        assert archive.delivered_bytes
        assert not archive.reader.unreadable()

    archive.run(client())
