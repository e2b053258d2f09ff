"""Divides the partitions that follow one leader among its fetchers.

A replica is *catching up* while it is outside the ISR and lacks committed records. Such replicas and mirrored
partitions have no window: they are fetched as in Kafka, one request at a time.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from zlib import crc32

from millstream.broker.config import BrokerConfig
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.partition import BulkRecords, Partition, PartitionTable
from millstream.broker.platform.volume_budget import Work
from millstream.broker.replication.fetch_session_handler import FetchBounds
from millstream.broker.replication.fetcher import FetcherLimits
from millstream.broker.replication.followed import Append
from millstream.protocol.errors import KafkaError

# The size limit of a fetch response for mirrored partitions. It limits how long other clients wait, because the event
# loop appends a whole response without a pause.
BULK_RESPONSE_BYTES_MAX = 4 * 1024 * 1024


@dataclass(frozen=True, slots=True)
class FetcherKind:
    """The limits and the append function of a fetcher. `name` is the end of its client id."""

    name: str
    limits: Callable[[], FetcherLimits]
    append: Append


class FetcherAssignment:
    """Mirrored partitions have a fetcher of their own. The others are spread over `num.replica.fetchers` fetchers.

    Those that catch up have as many again, so that their large responses do not delay records for which producers wait.
    Only the fetchers for which producers wait have a window. The others fetch again when their records are durable."""

    def __init__(
        self, config: Callable[[], BrokerConfig], bulk_appends: BulkAppends, is_in_sync: Callable[[Partition], bool]
    ) -> None:
        self._is_in_sync = is_in_sync
        self._config = config
        self._known_limits: dict[bool, tuple[BrokerConfig, FetcherLimits]] = {}
        self._bulk = FetcherKind("copies", self._bulk_limits, partial(bulk_appends.append, Work.MIRROR))
        self._append_catching_up = partial(bulk_appends.append, Work.CATCH_UP)

    def of(self, partition: Partition) -> FetcherKind:
        if partition.mirror:
            return self._bulk
        number = crc32(partition.topic_id + partition.index.to_bytes(4)) % self._config().num_replica_fetchers
        has_all = partition.following is not None and partition.following.has_all
        if has_all or self._is_in_sync(partition):
            return FetcherKind(str(number), partial(self._limits, wants_window=True), Partition.append_as_follower)
        return FetcherKind(f"{number}-catch-up", self._limits, self._append_catching_up)

    def _limits(self, *, wants_window: bool = False) -> FetcherLimits:
        config = self._config()
        known = self._known_limits.get(wants_window)
        if known is not None and known[0] is config:
            return known[1]
        limits = FetcherLimits(
            FetchBounds(
                max_wait_ms=config.replica_fetch_wait_max_ms,
                max_bytes=config.replica_fetch_response_max_bytes,
                partition_max_bytes=config.replica_fetch_max_bytes,
                wants_window=wants_window,
            ),
            timeout_ms=max(config.replica_socket_timeout_ms, 2 * config.replica_fetch_wait_max_ms),
            backoff_s_max=config.replica_fetch_backoff_ms / 1000,
        )
        self._known_limits[wants_window] = config, limits
        return limits

    def _bulk_limits(self) -> FetcherLimits:
        limits = self._limits()
        max_bytes = min(limits.bounds.max_bytes, BULK_RESPONSE_BYTES_MAX)
        return replace(limits, bounds=replace(limits.bounds, max_bytes=max_bytes))


class BulkAppends:
    """Appends what a follower fetches while no producer waits for it, and owns the tasks that sync large appends."""

    def __init__(self, partitions: PartitionTable, loop: asyncio.AbstractEventLoop) -> None:
        self._partitions = partitions
        self._loop = loop
        self._syncing: set[asyncio.Task[None]] = set()

    def append(self, work: Work, partition: Partition, records: bytes | memoryview) -> None:
        """Like `Partition.append_as_follower`. Raises KafkaError and StorageError."""
        bulk = BulkRecords(partition, self._partitions, work)
        try:
            bulk.append(records)
        except KafkaError:
            # The batches before the invalid one were appended, and must still become durable.
            bulk.journal()
            raise
        if bulk.needs_sync:
            start_task(self._journal_synced(bulk), TaskKind.ROUTINE, loop=self._loop, kept_in=self._syncing)
        else:
            bulk.journal()

    async def finish(self) -> None:
        """Wait for the running syncs. Call it when the fetchers have stopped."""
        await asyncio.gather(*self._syncing, return_exceptions=True)

    async def _journal_synced(self, bulk: BulkRecords) -> None:
        try:
            await bulk.sync()
        finally:
            bulk.journal()
