"""Fetches records that are only in object storage (KIP-405).

The response is sent when all of these reads are complete, or after `remote.fetch.max.wait.ms`. Reads that take longer
continue, and the client's next fetch gets their records.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import dataclass

from millstream.broker.event_loop.slices import Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.fetching.first_record import Batches, RecordSearch, shows_record
from millstream.broker.partition import IsolationLevel, Partition, RemoteRecords
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import AbortedTransaction, FetchPartition, PartitionData

logger = logging.getLogger(__name__)

# The most partitions that one fetch reads from object storage. Further partitions get their records in a later fetch.
REMOTE_READS_MAX = 50


@dataclass(slots=True)
class RemoteRead:
    """One partition of a fetch. `data` is its part of the response, which has no records yet.

    `free_bytes` is the space that the local partitions before it have left. `is_first`: none before it has records, so
    its first batch may exceed the limits."""

    partition: Partition
    request: FetchPartition
    data: PartitionData
    free_bytes: int
    is_first: bool
    # See `RecordSearch.lacks_space`.
    lacks_space: bool = False


async def read_remote(
    reads: Sequence[RemoteRead],
    records: RemoteRecords,
    *,
    isolation: IsolationLevel,
    keeps_blanks: bool,
    max_wait_ms: int,
    bytes_max: int,
) -> None:
    """Complete the `data` of the reads, as far as the limits allow. `bytes_max` is the memory for their records."""
    reading: dict[asyncio.Task[None], RemoteRead] = {}
    planned_bytes = 0
    for read in reads[:REMOTE_READS_MAX]:
        size = max(0, min(min(read.free_bytes, bytes_max) - planned_bytes, read.request.partition_max_bytes))
        if size or read.is_first:
            reading[start_task(_read(read, records, isolation, size, keeps_blanks), TaskKind.AWAITED)] = read
        planned_bytes += size
    if not reading:
        return
    try:
        done, _ = await asyncio.wait(reading, timeout=max_wait_ms / 1000)
    finally:
        for task in reading:
            task.cancel()
    for task in done:
        if not task.cancelled():  # a finished read is cancelled only if the node is stopping
            _report(reading[task], task.exception())


async def _read(
    read: RemoteRead, records: RemoteRecords, isolation: IsolationLevel, max_bytes: int, keeps_blanks: bool
) -> None:
    async def batches_at(offset: int, size_bytes: int, at_least_one_batch: bool) -> Batches:
        found = await records.read(
            read.partition, offset, max_bytes=size_bytes, isolation=isolation, at_least_one_batch=at_least_one_batch
        )
        aborted = [
            AbortedTransaction(producer_id=each.producer_id, first_offset=each.first_offset) for each in found.aborted
        ]
        return Batches(found.records, aborted, found.end_offset)

    def read_further(offset: int, size_bytes: int, at_least_one_batch: bool) -> Steps[Batches]:
        reading = start_task(batches_at(offset, size_bytes, at_least_one_batch), TaskKind.AWAITED)
        yield reading
        return reading.result()

    def answer_with(batches: Batches) -> None:
        read.data.records = batches.records
        if isolation is IsolationLevel.READ_COMMITTED:
            read.data.aborted_transactions = batches.aborted

    offset, end_offset = read.request.fetch_offset, read.partition.end_offset(isolation)
    batches = await batches_at(offset, max_bytes, read.is_first)
    # Also before a search: it may outlast the wait of every fetch, and blank batches move most clients on.
    answer_with(batches)
    if batches.records and not shows_record(batches.records, offset):
        search = RecordSearch(read_further, offset, end_offset, max_bytes, read.free_bytes, read.is_first, keeps_blanks)
        answer_with(await _awaited(search.complete(batches)))
        read.lacks_space = search.lacks_space


async def _awaited(steps: Steps[Batches]) -> Batches:
    """Unlike `Slices.run`, this passes a cancellation on to the read that it waits for."""
    try:
        while True:
            await (next(steps) or asyncio.sleep(0))
    except StopIteration as end:
        batches: Batches = end.value
        return batches


def _report(read: RemoteRead, error: BaseException | None) -> None:
    if error is None:
        return
    read.data.records = b""
    if isinstance(error, KafkaError):
        read.data.error_code = error.code
    else:
        logger.error("cannot fetch from %s", read.partition, exc_info=error)
        read.data.error_code = ErrorCode.UNKNOWN_SERVER_ERROR
