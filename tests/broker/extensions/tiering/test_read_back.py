"""What a leader learns from the objects of a segment before it deletes the file, or takes the segment back."""

from __future__ import annotations

import asyncio

import pytest
from msgspec.structs import replace
from support.log import batch
from support.processes.data_node import data_node
from support.tiering import MemoryStore, copy_segments

from millstream.broker.extensions.tiering.cloud_store import CloudStore
from millstream.broker.extensions.tiering.object_store import one_part, segment_of_key
from millstream.broker.extensions.tiering.segment_objects import (
    SegmentObjects,
    check_objects,
    describe_objects,
    download_producers,
)
from millstream.broker.log import LogConfig
from millstream.wal import CorruptionError


class StoreThatIgnoresRangeStarts(MemoryStore):
    async def get_range(self, key, start, end):
        return await super().get_range(key, 0, end - start)


def uploaded(store, batches=3, value_bytes=10_000):
    with data_node() as node:
        partition = node.create("orders")
        partition.log.update_config(LogConfig(remote_storage_enable=True))
        for timestamp in (7, 9, 8)[:batches]:
            partition.append(batch(bytes(value_bytes), timestamp=timestamp), now_ms=10)
        node.commit()
        partition.log.roll()
        [segment] = copy_segments(partition.log, store, batches)
        return partition.topic_id, SegmentObjects.of(partition.topic_id, 0, segment)


@pytest.mark.parametrize(("batches", "value_bytes"), [(1, 1), (3, 1), (1, 10_000), (3, 10_000)])
def test_intact_objects_pass_and_describe_their_segment(batches, value_bytes):
    store = MemoryStore()
    topic_id, remote = uploaded(store, batches, value_bytes)

    asyncio.run(check_objects(store, remote))

    named = SegmentObjects.of(topic_id, 0, segment_of_key(remote.log_path))
    assert asyncio.run(describe_objects(store, named)) == remote.segment


def test_object_without_its_last_byte_fails():
    store = MemoryStore()
    _, remote = uploaded(store)
    store.objects[remote.log_path] = store.objects[remote.log_path][:-1]

    with pytest.raises(CorruptionError, match="has only"):
        asyncio.run(check_objects(store, remote))


def test_store_that_ignores_the_start_of_a_range_fails():
    store = StoreThatIgnoresRangeStarts()
    _, remote = uploaded(store)

    with pytest.raises(CorruptionError, match="unlike its index"):
        asyncio.run(check_objects(store, remote))


@pytest.mark.parametrize(("end_offset", "producers"), [(3, (3, b"")), (2, None)])
def test_producers_of_a_segment_are_used_unless_it_was_shortened(end_offset, producers):
    store = MemoryStore()
    topic_id, remote = uploaded(store)
    listed = SegmentObjects.of(topic_id, 0, replace(remote.segment, end_offset=end_offset))

    assert asyncio.run(download_producers(store, listed)) == producers


@pytest.mark.parametrize("kept_bytes", [0, 100, -1])
def test_truncated_object_in_a_bucket_is_damage_and_no_outage(kept_bytes):
    store, bucket = MemoryStore(), CloudStore("memory:///", {})
    _, remote = uploaded(store)
    store.objects[remote.log_path] = store.objects[remote.log_path][:kept_bytes]

    async def download():
        for key, data in store.objects.items():
            await bucket.put(key, one_part(data))
        await download_producers(bucket, remote)

    with pytest.raises(CorruptionError, match="has only"):
        asyncio.run(download())
