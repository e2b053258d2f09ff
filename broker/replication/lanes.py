"""Lanes: which partitions of one leader share a fetcher and its connection, and how that fetcher appends.

The next request of a fetcher waits until everything that it has got is on the disk. So partitions that no producer
waits for must not share one with the others:

| lane | partitions | appends |
|---|---|---|
| `num.replica.fetchers` ordinary ones | those that clients write, spread by a hash | in the next group commit |
| the bulk lane | mirrored ones | large ones are synced on a thread first, see `MirroredRecords` |
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, replace
from zlib import crc32

from millstream.broker.config import BrokerConfig
from millstream.broker.partition import MirroredRecords, Partition, PartitionTable
from millstream.broker.replication.fetch_session_handler import FetchBounds
from millstream.broker.replication.fetcher import Append, FetcherLimits
from millstream.protocol.errors import KafkaError

# Limit of one response in the bulk lane. The event loop appends all of it at once.
BULK_RESPONSE_BYTES_MAX = 4 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class Lane:
    """`name` is the end of the fetcher's client id."""

    name: str
    limits: Callable[[], FetcherLimits]
    append: Append


class Lanes:
    """The lanes of this broker. They are the same for every leader."""

    def __init__(self, config: Callable[[], BrokerConfig], bulk_appends: BulkAppends) -> None:
        self._config = config
        self._bulk = Lane("copies", self._bulk_limits, bulk_appends.append)

    def of(self, partition: Partition) -> Lane:
        if partition.mirror:
            return self._bulk
        number = crc32(partition.topic_id + partition.index.to_bytes(4)) % self._config().num_replica_fetchers
        return Lane(str(number), self._limits, Partition.append_as_follower)

    def _limits(self) -> FetcherLimits:
        config = self._config()
        return FetcherLimits(
            FetchBounds(
                max_wait_ms=config.replica_fetch_wait_max_ms,
                max_bytes=config.replica_fetch_response_max_bytes,
                partition_max_bytes=config.replica_fetch_max_bytes,
            ),
            timeout_ms=max(config.replica_socket_timeout_ms, 2 * config.replica_fetch_wait_max_ms),
            backoff_s_max=config.replica_fetch_backoff_ms / 1000,
        )

    def _bulk_limits(self) -> FetcherLimits:
        limits = self._limits()
        max_bytes = min(limits.bounds.max_bytes, BULK_RESPONSE_BYTES_MAX)
        return replace(limits, bounds=replace(limits.bounds, max_bytes=max_bytes))


class BulkAppends:
    """Appends the fetched records of the bulk lane, and owns their syncs."""

    def __init__(self, partitions: PartitionTable, loop: asyncio.AbstractEventLoop) -> None:
        self._partitions = partitions
        self._loop = loop
        self._syncing: set[asyncio.Task[None]] = set()

    def append(self, partition: Partition, records: bytes | memoryview) -> None:
        """Like `Partition.append_as_follower`. Raises KafkaError and StorageError."""
        mirrored = MirroredRecords(partition, self._partitions)
        try:
            mirrored.append(records)
        except KafkaError:
            # The batches before the invalid one were appended, and must still become durable.
            mirrored.journal()
            raise
        if mirrored.needs_sync:
            syncing = self._loop.create_task(_journal_synced(mirrored))
            self._syncing.add(syncing)
            syncing.add_done_callback(self._syncing.discard)
        else:
            mirrored.journal()

    async def finish(self) -> None:
        """Wait for the running syncs. Call it when the fetchers have stopped."""
        await asyncio.gather(*self._syncing, return_exceptions=True)


async def _journal_synced(mirrored: MirroredRecords) -> None:
    try:
        await mirrored.sync()
    finally:
        mirrored.journal()
