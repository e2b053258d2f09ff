"""A log whose closed segments are also in an object store."""

from __future__ import annotations

import asyncio

import msgspec

from millstream.broker.config import BrokerConfig
from millstream.broker.durability import PageCache
from millstream.broker.extensions.tiering.object_store import INDEXES, LOG, SegmentIndexes, object_key
from millstream.broker.extensions.tiering.remote_reader import RemoteReader
from millstream.broker.log import PartitionLog, closed_segments
from millstream.broker.metadata import EMPTY_REMOTE_LOG, RemoteLog, RemoteSegment, RemoteState
from millstream.broker.partition import Partition
from support.log.logs import LogOnDisk
from support.processes.partition_host import StandaloneHost
from support.tiering.memory_store import MemoryStore

# Much smaller than a segment, so that reads cross the borders of chunks.
CHUNK_BYTES = 150


class CopiedLog:
    """`reader` reads the copies of `on_disk`, and of no other log."""

    def __init__(self, on_disk: LogOnDisk, loop: asyncio.AbstractEventLoop, *, config: BrokerConfig) -> None:
        self.on_disk = on_disk
        self.log = on_disk.log
        self.store = MemoryStore()
        self.copies: RemoteLog = EMPTY_REMOTE_LOG
        host = StandaloneHost(PageCache(loop=loop), lambda partition: None)
        self.partition = Partition(on_disk.log, host, high_watermark=on_disk.log.log_end_offset)
        self.reader = RemoteReader(
            self.store, config=lambda: config, remote_log_of=lambda partition: self.copies, chunk_bytes=CHUNK_BYTES
        )

    def copy(self) -> None:
        """Copy all closed segments below the last stable offset."""
        for segment in copy_segments(self.log, self.store, self.partition.last_stable_offset):
            self.copies = self.copies.with_segment(segment, RemoteState.COPIED)

    def copy_rest(self, *, leader_epoch: int) -> None:
        """Copy the closed segments after the copies, as a new leader."""
        end_offset = self.copies.end_offset
        for segment in copy_segments(self.log, self.store, self.log.log_end_offset, end_offset, leader_epoch):
            self.copies = self.copies.with_segment(segment, RemoteState.COPIED)


def copy_segments(
    log: PartitionLog, store: MemoryStore, end_offset: int, start_offset: int = 0, leader_epoch: int = 1
) -> list[RemoteSegment]:
    """Copy all closed segments with records from `start_offset` on that end at or below `end_offset`."""
    copied = []
    for source in closed_segments(log, start_offset, end_offset):
        segment = RemoteSegment(
            segment_id=(source.base_offset + (leader_epoch << 64)).to_bytes(16),
            writer=leader_epoch,
            base_offset=source.base_offset,
            start_offset=max(source.base_offset, start_offset),
            end_offset=source.end_offset,
            size_bytes=source.size_bytes,
            max_timestamp=source.segment.max_timestamp,
            copied_ms=0,
            epochs=tuple(source.leader_epochs(max(source.base_offset, start_offset))),
        )
        opened = source.open()
        indexes = SegmentIndexes(*opened.read_indexes(), opened.leader_epochs)
        objects = {LOG: opened.read(opened.size_bytes, 0), INDEXES: msgspec.msgpack.encode(indexes)}
        opened.close()
        for suffix, content in objects.items():
            store.objects[object_key(log.topic_id, log.partition, segment, suffix)] = content
        copied.append(segment)
    return copied
