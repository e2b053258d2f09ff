"""Collects the records of a fetch request, within its size limits. If they are too few, delayed_fetch.py waits."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import cast

from millstream.broker.event_loop.background import in_worker
from millstream.broker.event_loop.slices import Steps
from millstream.broker.fetching.remote_fetch import RemoteRead
from millstream.broker.fetching.sessions import FetchTarget
from millstream.broker.log import NEVER_STORED
from millstream.broker.partition import IsolationLevel, Partition, RemoteRecords
from millstream.broker.partition.truncation import diverging_epoch
from millstream.protocol.encoding import DETACHED_BYTES_MIN
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import AbortedTransaction, PartitionData
from millstream.protocol.records import convert_down, iterate_batches
from millstream.wal import StorageError

logger = logging.getLogger(__name__)

# Fetch v0–1 return message sets of magic 0, v2–3 of magic 1, later versions record batches.
_MAGIC_BY_VERSION = (0, 0, 1, 1)
RECORD_BATCH_MIN_VERSION = 4
# Limit of the uncompressed size when records are converted for an old client.
DECOMPRESSED_BYTES_MAX = 256 * 1024 * 1024
# A batch with more records or bytes than this is converted to an old message format on a worker thread, instead of on
# the event loop.
CONVERTED_RECORDS_MAX = 500
CONVERTED_BYTES_MAX = 64 * 1024
# Minimum size for sending records from the segment file with `sendfile`. For less, copying them through memory is
# cheaper.
STORED_BYTES_MIN = 512 * 1024
# Once a response has reached `LONG_RESPONSE_BYTES`, the minimum size for `sendfile` drops to
# `LONG_RESPONSE_STORED_BYTES_MIN`. A long response then holds few records in memory.
LONG_RESPONSE_BYTES = 1024 * 1024
LONG_RESPONSE_STORED_BYTES_MIN = 64 * 1024
assert STORED_BYTES_MIN >= LONG_RESPONSE_STORED_BYTES_MIN >= DETACHED_BYTES_MIN, "the encoder copies shorter records"
# From this version on, a batch above the size limit is returned anyway, so that the consumer can make progress
# (KIP-74).
AT_LEAST_ONE_BATCH_MIN_VERSION = 3

# KIP-392: from this version on, a consumer may read from a follower and may be redirected to one.
FOLLOWER_READS_MIN_VERSION = 11

FindPartition = Callable[[FetchTarget], Partition]
# (partition, fetch offset) -> the node id of a replica to read from instead, or -1.
ChooseReplica = Callable[[Partition, int], int]


@dataclass(slots=True)
class FetchLimits:
    """Limits of one request, already reduced to the broker's own limits."""

    version: int
    isolation: IsolationLevel
    min_bytes: int
    max_bytes: int
    max_wait_ms: int


class Collector:
    """Collects the records for one fetch request. Each call of `read` reads all requested partitions once."""

    def __init__(
        self,
        targets: list[FetchTarget],
        limits: FetchLimits,
        find: FindPartition,
        choose_replica: ChooseReplica | None = None,
    ) -> None:
        self.targets = targets
        self.limits = limits
        # Reads records from object storage. None without tiered storage.
        self.remote_records: RemoteRecords | None = None
        # The partitions whose requested records the last `read` found only in object storage.
        self.remote_reads: list[RemoteRead]
        self._find = find
        self._choose_replica = choose_replica

    def read(self) -> Steps[tuple[list[PartitionData], bool]]:
        """Read what is available now.

        Returns one PartitionData per target, and whether the response may be sent without waiting.
        """
        limits = self.limits
        remaining = limits.max_bytes
        total = 0
        must_answer = limits.max_wait_ms <= 0 or not self.targets
        found: list[PartitionData] = []
        self.remote_reads = []
        for target in self.targets:
            may_exceed = limits.version >= AT_LEAST_ONE_BATCH_MIN_VERSION
            data = self._read_one(target, remaining, total == 0 if may_exceed else remaining > 0)
            if data.records and limits.version < RECORD_BATCH_MIN_VERSION:
                yield from self._convert(data, target.request.fetch_offset)
            if not may_exceed and data.records:
                # Before v3, cut the records at the size limit, even within a message. A partial message shows the
                # consumer that its fetch size is too small. An empty response would not.
                data.records = data.records[: max(0, min(remaining, target.request.partition_max_bytes))]
            size = len(data.records) if data.records else 0
            total += size
            remaining = max(0, remaining - size)
            must_answer = must_answer or _ends_wait(data)
            found.append(data)
            yield
        return found, must_answer or total >= limits.min_bytes

    def _read_one(self, target: FetchTarget, remaining: int, at_least_one_batch: bool) -> PartitionData:
        request = target.request
        data = PartitionData(partition_index=request.partition, high_watermark=-1, records=b"")
        if self.limits.isolation is IsolationLevel.READ_UNCOMMITTED:
            data.aborted_transactions = None
        try:
            partition = self._find(target)
            self._check(partition, request.current_leader_epoch)
            if self._choose_replica is not None:
                data.preferred_read_replica = self._choose_replica(partition, request.fetch_offset)
                if data.preferred_read_replica >= 0:
                    remaining, at_least_one_batch = 0, False
            data.diverging_epoch = diverging_epoch(partition, request.last_fetched_epoch, request.fetch_offset)
            if data.diverging_epoch.epoch != -1:
                # Report the divergence without reading. The fetch offset may be beyond the log end, and
                # OFFSET_OUT_OF_RANGE would make the consumer reset its position.
                _set_offsets(data, partition)
                return data
            try:
                read = partition.read(
                    request.fetch_offset,
                    max_bytes=min(remaining, request.partition_max_bytes),
                    isolation=self.limits.isolation,
                    at_least_one_batch=at_least_one_batch,
                    stored_bytes_min=self._stored_bytes_min(remaining),
                )
            except KafkaError as error:
                if error.code is not ErrorCode.OFFSET_OUT_OF_RANGE or not self._is_remote(target, partition, data):
                    raise
                return data
            data.high_watermark = read.high_watermark
            data.last_stable_offset = read.last_stable_offset
            data.log_start_offset = read.log_start_offset
            stored = read.records.stored
            if stored is not None:
                # `stored` is a range of a segment file, not bytes. The encoder passes it on unchanged, and the
                # connection sends it with `sendfile`.
                data.records = cast("memoryview", stored)
            else:
                data.records = read.records.records
            if data.records and self.limits.isolation is IsolationLevel.READ_COMMITTED:
                data.aborted_transactions = [
                    AbortedTransaction(producer_id=aborted.producer_id, first_offset=aborted.first_offset)
                    for aborted in partition.log.aborted_transactions(request.fetch_offset, read.records.end_offset)
                ]
        except KafkaError as error:
            data.error_code = error.code
            data.records = b""
        except StorageError as error:
            # Turn the error into a code for this partition here: a fetch that resumes after a wait has no caller to
            # catch it.
            logger.error("cannot read %s-%d for a fetch: %s", target.topic, request.partition, error)
            data.error_code = ErrorCode.KAFKA_STORAGE_ERROR
            data.records = b""
        return data

    def _stored_bytes_min(self, remaining: int) -> int:
        if self.limits.version < RECORD_BATCH_MIN_VERSION:
            return NEVER_STORED  # no `sendfile`: converting to the old format needs the records in memory
        is_long = self.limits.max_bytes - remaining >= LONG_RESPONSE_BYTES
        return LONG_RESPONSE_STORED_BYTES_MIN if is_long else STORED_BYTES_MIN

    def _is_remote(self, target: FetchTarget, partition: Partition, data: PartitionData) -> bool:
        """Whether the records are only in object storage. If so, add them to `remote_reads`."""
        if self.remote_records is None or not self.remote_records.covers(partition, target.request.fetch_offset):
            return False
        _set_offsets(data, partition)
        self.remote_reads.append(RemoteRead(partition, target.request, data))
        return True

    def convert_remote(self) -> Steps[None]:
        """Convert the records of `remote_reads` if the client needs an old format."""
        if self.limits.version < RECORD_BATCH_MIN_VERSION:
            for read in self.remote_reads:
                if read.data.records:
                    yield from self._convert(read.data, read.request.fetch_offset)

    def _check(self, partition: Partition, current_leader_epoch: int) -> None:
        may_follow = self.limits.version >= FOLLOWER_READS_MIN_VERSION
        error = (partition.check_replica if may_follow else partition.check_leader)(current_leader_epoch)
        if error is not ErrorCode.NONE:
            raise KafkaError(error)

    def _convert(self, data: PartitionData, first_offset: int) -> Steps[None]:
        """Convert the records of `data` to the format of the request's version."""
        batches, converted = memoryview(data.records or b""), bytearray()
        try:
            for position, header in iterate_batches(batches):
                convert = partial(
                    convert_down,
                    batches[position : position + header.size_bytes],
                    _MAGIC_BY_VERSION[self.limits.version],
                    decompressed_bytes_max=DECOMPRESSED_BYTES_MAX,
                    first_offset=first_offset,
                )
                if header.record_count <= CONVERTED_RECORDS_MAX and header.size_bytes <= CONVERTED_BYTES_MAX:
                    converted += convert()
                    yield
                else:
                    converting = asyncio.ensure_future(in_worker(convert))
                    yield converting
                    converted += converting.result()
        except KafkaError as error:
            data.error_code, converted = error.code, bytearray()
        data.records = bytes(converted)


def _set_offsets(data: PartitionData, partition: Partition) -> None:
    data.high_watermark = partition.high_watermark
    data.last_stable_offset = partition.last_stable_offset
    data.log_start_offset = partition.log_start_offset


def _ends_wait(data: PartitionData) -> bool:
    """Whether `data` must be sent at once: it has an error, a divergence or a redirection to another replica."""
    return data.error_code != ErrorCode.NONE or data.diverging_epoch.epoch != -1 or data.preferred_read_replica >= 0
