"""A node whose handlers serve a topic with old records in object storage."""

from __future__ import annotations

import asyncio
import dataclasses
import random
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from millstream.broker.extensions.tiering.lineage_checkpoint import LineageCheckpoint
from millstream.broker.extensions.tiering.remote_log_requests import RemoteLogRequests
from millstream.broker.extensions.tiering.tiering import Tiering
from millstream.broker.handlers.node_requests import _remote_log_records
from millstream.broker.log import LogConfig
from millstream.broker.metadata import MetadataRecord, RemoteSegmentRecord, RemoteState
from millstream.broker.partition import Partition
from millstream.protocol.messages.internal import RemoteLogResponse
from support.log import batch
from support.processes.data_node import DataNode, data_node
from support.tiering.copied_log import copy_segments
from support.tiering.memory_store import MemoryStore

TOPIC = "orders"
RECORDS = 30
FIRST_TIMESTAMP = 1_700_000_000_000


class TieredNode:
    """The topic has `RECORDS` records, each in a batch of its own, one second after the other.

    Those before `local_start` are only in `store`."""

    def __init__(self, node: DataNode, *, keeps_committing: bool = False) -> None:
        self._keeps_committing = keeps_committing
        self.node = node
        self.store = MemoryStore()
        metadata = node.metadata
        self.tiering = Tiering(
            self.store,
            RemoteLogRequests(self, lambda offset: asyncio.sleep(0), node_id=metadata.config.node_id),
            node_id=metadata.config.node_id,
            config=lambda: node.services.config,
            clock=node.services.clock,
            rng=random.Random(1),
            publisher=metadata.publisher,
            partitions=node.partitions,
            lineage=LineageCheckpoint(node.disk, "/", metadata.publisher, node.partitions, metadata.loop),
        )
        node.services.tiering = self.tiering
        self.partition = self._create()
        self.local_start = self.partition.log.log_start_offset

    def _create(self) -> Partition:
        partition = self.node.create(TOPIC)
        log = partition.log
        log.update_config(LogConfig(segment_bytes=400, remote_storage_enable=True))
        for number in range(RECORDS):
            partition.append(batch(b"%d" % number, timestamp=FIRST_TIMESTAMP + 1000 * number), now_ms=FIRST_TIMESTAMP)
        if self._keeps_committing:
            self.node.committer.start()
            self.wait_until_committed(partition)
        else:
            self.node.commit()
        segments = copy_segments(log, self.store, partition.high_watermark)
        records = [RemoteSegmentRecord(log.topic_id, 0, segment, RemoteState.COPIED) for segment in segments]
        self.node.metadata.run(self._propose(records))
        log.advance_log_start(segments[-1].end_offset)
        return partition

    def wait_until_committed(self, partition: Partition) -> None:
        while partition.high_watermark < partition.pending.end_offset:
            self.node.run_loop()

    async def _propose(self, records: Sequence[MetadataRecord]) -> None:
        await self.node.metadata.quorum.propose(records)

    async def send(self, request, *_, **__):
        """The channel to the controller, which is this node. The change is applied before it returns."""
        await self.node.services.controller.proposals.submit(_remote_log_records(self.node.services, request))
        return RemoteLogResponse()

    def set(self, **settings: Any) -> None:
        self.node.services.config = dataclasses.replace(self.node.services.config, **settings)

    def ask(self, handle: Callable[..., Any], request: Any, *, version: int) -> Any:
        """Returns the response of a handler, also if it is complete only later."""
        self.node.answers.clear()
        response = self.node.begin(handle, request, version=version)
        if not hasattr(response, "deliver_to"):
            return response
        while not self.node.answers:
            self.node.run_loop()
        return self.node.answers.pop()


@contextmanager
def tiered_node(*, keeps_committing: bool = False) -> Iterator[TieredNode]:
    with data_node() as node:
        tiered = TieredNode(node, keeps_committing=keeps_committing)
        yield tiered
        if keeps_committing:
            node.committer.stop()
        node.metadata.run(tiered.tiering.reader.close())
