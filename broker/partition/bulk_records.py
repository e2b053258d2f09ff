"""Appends to mirrored partitions, and to replicas that catch up.

No client waits for these records. So a worker thread syncs them in their segment before the journal refers to them.
Otherwise the journal would do this large sync, and delay the commits of other clients:

    append ──> sync ──> journal ──> durable
"""

from __future__ import annotations

import asyncio
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import cache

from millstream.broker.durability import SEGMENT_ONLY_BYTES_MIN
from millstream.broker.event_loop.background import result_of_thread
from millstream.broker.partition.partition import Partition
from millstream.broker.partition.table import PartitionTable
from millstream.broker.platform.cores import run_on_any_core
from millstream.broker.platform.disk_estimate import CONCURRENT_SYNCS
from millstream.broker.platform.volume_budget import Work
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.wal import StorageError


class BulkRecords:
    __slots__ = ("_appended_end", "_host", "_partition", "_unjournalled_bytes", "_work")

    def __init__(self, partition: Partition, host: PartitionTable, work: Work) -> None:
        self._partition = partition
        self._host = host
        self._work = work
        self._unjournalled_bytes = 0
        # The log end offset after the last `append`. -1 before the first append, and after an error.
        self._appended_end = -1

    def append(self, records: bytes | memoryview) -> None:
        """Append whole batches with their offsets. To make them durable, call the method `journal`.

        Raises KafkaError or StorageError."""
        log, appended_end, self._appended_end = self._partition.log, self._appended_end, -1
        self._partition.require_journal()
        if appended_end not in (-1, log.log_end_offset):
            # The log has dropped the records of the last append, so these would follow after a gap.
            raise KafkaError(ErrorCode.KAFKA_STORAGE_ERROR, "the disk refused records, so they are fetched again")
        try:
            log.appender.append_as_follower(records)
            log.write_pending()
        except StorageError as error:
            self._partition.append_failed(error)
            raise
        self._appended_end = log.log_end_offset
        self._unjournalled_bytes += len(records)
        self._partition.forget_replicated_transactions()

    @property
    def needs_sync(self) -> bool:
        """Whether the caller should `sync` before `journal`.

        That is so for large appends: the journal then only refers to the records in the segment, instead of copying
        them."""
        return self._unjournalled_bytes >= SEGMENT_ONLY_BYTES_MIN and self._host.references() is not None

    async def sync(self) -> None:
        """Sync the appended records on a worker thread, so that the journal only needs to refer to them."""
        sync = self._partition.log.begin_sync()
        if sync is not None:
            with suppress(StorageError):  # after a failure, the journal gets a copy of the records instead
                loop = asyncio.get_running_loop()
                await result_of_thread(loop.run_in_executor(_threads(), sync.run_in_steps, self._work))

    def journal(self) -> None:
        """Schedule the journal entry of the appended records for the end of this event-loop iteration."""
        self._unjournalled_bytes = 0
        if self._partition.log.has_pending:
            self._host.schedule_write(self._partition)


@cache
def _threads() -> ThreadPoolExecutor:
    """Many, to hide the latency of the disk. They wait for its budget, so no other work may depend on them."""
    return ThreadPoolExecutor(CONCURRENT_SYNCS, "bulk-sync", initializer=run_on_any_core)
