"""Fetches records that are only in object storage (KIP-405).

The response is sent when all of these reads are complete, or after `remote.fetch.max.wait.ms`. Reads that take longer
continue, and the client's next fetch gets their records.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import dataclass

from millstream.broker.partition import IsolationLevel, Partition, RemoteRecords
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import AbortedTransaction, FetchPartition, PartitionData

logger = logging.getLogger(__name__)

# The most bytes from object storage in one response. Unlike records in segment files, they stay in memory until the
# client has read the response.
REMOTE_BYTES_MAX = 4 * 1024 * 1024
# The most partitions that one fetch reads from object storage. Further partitions get their records in a later fetch.
REMOTE_READS_MAX = 50


@dataclass(slots=True)
class RemoteRead:
    """One partition of a fetch. `data` is its part of the response, which has no records yet."""

    partition: Partition
    request: FetchPartition
    data: PartitionData


async def read_remote(
    reads: Sequence[RemoteRead],
    records: RemoteRecords,
    *,
    isolation: IsolationLevel,
    max_bytes: int,
    is_first: bool,
    max_wait_ms: int,
) -> None:
    """Complete the `data` of the reads. `is_first`: the response has no other records, so the first read may exceed
    `max_bytes`."""
    max_bytes = min(max_bytes, REMOTE_BYTES_MAX)
    reading: dict[asyncio.Task[None], RemoteRead] = {}
    for read in reads[:REMOTE_READS_MAX]:
        size = min(max_bytes, read.request.partition_max_bytes)
        if size > 0 or is_first:
            reading[asyncio.ensure_future(_read(read, records, isolation, size, is_first))] = read
        max_bytes, is_first = max_bytes - size, False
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
    read: RemoteRead, records: RemoteRecords, isolation: IsolationLevel, max_bytes: int, at_least_one_batch: bool
) -> None:
    found = await records.read(
        read.partition,
        read.request.fetch_offset,
        max_bytes=max_bytes,
        isolation=isolation,
        at_least_one_batch=at_least_one_batch,
    )
    read.data.records = found.records
    if isolation is IsolationLevel.READ_COMMITTED:
        read.data.aborted_transactions = [
            AbortedTransaction(producer_id=aborted.producer_id, first_offset=aborted.first_offset)
            for aborted in found.aborted
        ]


def _report(read: RemoteRead, error: BaseException | None) -> None:
    if isinstance(error, KafkaError):
        read.data.error_code = error.code
    elif error is not None:
        logger.error("cannot fetch from %s", read.partition, exc_info=error)
        read.data.error_code = ErrorCode.UNKNOWN_SERVER_ERROR
