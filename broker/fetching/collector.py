"""Reads the partitions with news for a fetch, within its limits. If they have too little, delayed_fetch.py waits."""

from __future__ import annotations

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Protocol, TypeVar, cast

from millstream.broker.event_loop.background import in_worker
from millstream.broker.event_loop.slices import Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.fetching.first_record import Batches, RecordSearch, shows_record
from millstream.broker.fetching.remote_fetch import RemoteRead, read_remote
from millstream.broker.fetching.session import Counted, FetchSession, FetchTarget, Found, PartitionKey, is_urgent
from millstream.broker.log import NEVER_STORED, ColdRead, NotCached
from millstream.broker.partition import IsolationLevel, Partition, RemoteRecords
from millstream.broker.partition.truncation import diverging_epoch
from millstream.protocol.encoding import DETACHED_BYTES_MIN
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.fetch_bytes import plain_partition
from millstream.protocol.messages.fetch import AbortedTransaction, FetchPartition, PartitionData
from millstream.protocol.records import convert_down, iterate_batches
from millstream.wal import StorageError

T = TypeVar("T")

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
# A response is complete when it has this many bytes of records in memory, whatever the limits of the request.
COPIED_BYTES_MAX = 4 * 1024 * 1024
# From this version on, a batch above the size limit is returned anyway, so that the consumer can make progress
# (KIP-74).
AT_LEAST_ONE_BATCH_MIN_VERSION = 3

# KIP-392: from this version on, a consumer may read from a follower and may be redirected to one.
FOLLOWER_READS_MIN_VERSION = 11

# (partition, fetch offset) -> the node id of a replica to read from instead. -1 if one may qualify as it
# progresses, about which nobody is notified. None if none can until the partition or the choice itself changes.
ChooseReplica = Callable[[Partition, int], int | None]


@dataclass(slots=True)
class FetchLimits:
    """Limits of one request, already reduced to the broker's own limits."""

    version: int
    is_committed: bool
    min_bytes: int
    max_bytes: int
    remote_wait_ms: int = 0
    copied_bytes_max: int = COPIED_BYTES_MAX

    @property
    def has_batches(self) -> bool:
        return self.version >= RECORD_BATCH_MIN_VERSION

    @property
    def isolation(self) -> IsolationLevel:
        return IsolationLevel.READ_COMMITTED if self.is_committed else IsolationLevel.READ_UNCOMMITTED


class Consumer(Protocol):
    """The client of a fetch."""

    def find(self, target: FetchTarget) -> Partition:
        """Raises KafkaError if the partition is not here, or if the client may not read it."""
        ...

    def permissions(self) -> object:
        """A value that stays equal as long as the client's permissions need no further check."""
        ...


class Collector:
    """Collects the records for one fetch request. `remote_records` is None without tiered storage."""

    def __init__(
        self,
        session: FetchSession,
        limits: FetchLimits,
        consumer: Consumer,
        choose_replica: ChooseReplica | None = None,
        remote_records: RemoteRecords | None = None,
    ) -> None:
        self.session = session
        self.limits = limits
        self.has_errors = False
        self._consumer = consumer
        self._choose_replica = choose_replica
        self._remote_records = remote_records
        self._is_committed = limits.is_committed
        # The state of the current or last `read`.
        self.passed_over: Sequence[PartitionKey] = ()
        self._passed_over: set[FetchTarget] = set()
        self.size_bytes = 0
        self._copied_bytes = 0
        self._missing_bytes = 0
        self._is_filled = False
        self._must_answer = False
        self._remote_reads: dict[FetchTarget, RemoteRead] = {}
        self._search: tuple[RecordSearch, Batches] | None = None
        self._cold: ColdRead | None = None

    def read(self, first: Sequence[PartitionKey] = (), *, may_wait: bool) -> Steps[Found | None]:
        """Read the partitions with news. Returns None if the fetch must wait for more.

        `passed_over` then has the partitions that got no record for a reason that the client cannot know, such as
        the broker's limit on memory. Pass those partitions to the next fetch as `first`."""
        limits, session = self.limits, self.session
        self.size_bytes, self._copied_bytes, self._missing_bytes = 0, 0, limits.min_bytes
        self._is_filled, self._must_answer = False, not may_wait
        self._passed_over.clear()
        found: Found = {}
        view = limits.version, self._is_committed, self._choose_replica, self._consumer.permissions()
        targets = session.to_read(view)
        for target in _beginning_with(first, targets) if first else targets:
            try:
                data = self._read_one(target)
            except NotCached:
                data = yield from self._read_from_disk(target)
            self._cold = None
            if data is not None:
                if self._search is not None:
                    data = yield from self._finish_search(target, data)
                found[target] = data
                if data.records and limits.version < RECORD_BATCH_MIN_VERSION:
                    yield from self._convert_within_limit(target, data)
                if data.records:
                    self.size_bytes += len(data.records)
                elif is_urgent(data):
                    self._must_answer = True
            yield
        if self._remote_reads:
            yield from self._read_remote(found)
        if self._remote_reads or self._copied_bytes >= limits.copied_bytes_max:
            # Also those whose next batch exceeds the client's limits: its own order no longer makes them the first.
            self._passed_over.update(
                [target for target, data in found.items() if not (data.records or data.error_code)]
            )
        if self._passed_over:
            self.passed_over = [target.key for target in found if target in self._passed_over]
        if first:
            found = {target: found[target] for target in targets if target in found}
        return found if self._must_answer or self._missing_bytes <= 0 else None

    def may_have_enough(self, target: FetchTarget, partition: Partition) -> bool:
        """Count the new bytes of a partition without reading them. Returns whether it is time for another `read`."""
        before, high_watermark = target.counted, partition.high_watermark
        if before is None or high_watermark <= before.high_watermark:
            return True
        end_offset = partition.end_offset(self.limits.isolation)
        if end_offset > before.readable_end_offset:
            if before.readable_end_offset < before.high_watermark:
                return True  # a transaction has ended, and only a read shows how much it has held back
            self._missing_bytes -= max(1, partition.committed_bytes - before.committed_bytes)
        target.watch(partition)
        target.counted = Counted(partition.committed_bytes, high_watermark, end_offset)
        return self._missing_bytes <= 0

    def _read_from_disk(self, target: FetchTarget) -> Steps[PartitionData | None]:
        """As in Kafka, a fetch waits for its records from the disk, whatever its `max_wait_ms`."""
        assert self._cold is not None, "its attempt has failed"
        while True:
            yield self._cold.load(len(self.session.news))
            with suppress(NotCached):
                return self._read_one(target)

    def _read_one(self, target: FetchTarget) -> PartitionData | None:
        """Returns None for a quiet partition. Raises NotCached."""
        if target not in self.session.news:
            return None  # another request has changed or closed the session during a pause
        if self._is_filled and target.behind is not None:
            return plain_partition(target.request.partition, target.behind, self._is_committed)
        partition = None
        try:
            partition = self._consumer.find(target)
            return self._read_partition(target, partition)
        except (KafkaError, StorageError) as error:
            if partition is not None and partition.following is not None and not partition.log.is_open:
                return self._failed(target, KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER))
            return self._failed(target, error)

    def _failed(self, target: FetchTarget, error: KafkaError | StorageError) -> PartitionData:
        if isinstance(error, KafkaError):
            code = error.code
        else:
            logger.error("cannot read %s-%d for a fetch: %s", target.topic, target.request.partition, error)
            code = ErrorCode.KAFKA_STORAGE_ERROR
        target.unwatch()
        self.has_errors = True
        return PartitionData(
            partition_index=target.request.partition,
            error_code=code,
            high_watermark=-1,
            aborted_transactions=None,
            records=b"",
        )

    def _read_partition(self, target: FetchTarget, partition: Partition) -> PartitionData | None:
        request, limits = target.request, self.limits
        require_readable(partition, limits.version, request)
        target.watch(partition)
        log, offset, high_watermark = partition.log, request.fetch_offset, partition.high_watermark
        if log.producer_snapshots.states is None:  # the first use of the log reads its producers
            self._attempt(partition, partial(log.last_stable_offset, high_watermark))
        last_stable_offset, log_start_offset = log.last_stable_offset(high_watermark), partition.log_start_offset
        end_offset = last_stable_offset if self._is_committed else high_watermark
        divergence = diverging_epoch(partition, request.last_fetched_epoch, offset)
        is_quiet = end_offset <= offset <= high_watermark and offset >= log.log_start_offset and divergence.epoch == -1
        replica = -1
        if self._choose_replica is not None and (chosen := self._choose_replica(partition, offset)) is not None:
            replica, is_quiet = chosen, False
        if limits.min_bytes > 1:
            target.counted = Counted(partition.committed_bytes, high_watermark, end_offset)
        offsets = high_watermark, last_stable_offset, log_start_offset
        if is_quiet:
            self.session.became_quiet(target, offsets)
            return None
        data = plain_partition(request.partition, offsets, self._is_committed)
        data.diverging_epoch, data.preferred_read_replica = divergence, replica
        if divergence.epoch != -1:
            # Report the divergence without reading. The fetch offset may be beyond the log end, and
            # OFFSET_OUT_OF_RANGE would make the consumer reset its position.
            return data
        if offset < log.log_start_offset and self._remote_records and self._remote_records.covers(partition, offset):
            free_bytes, is_first = limits.max_bytes - self.size_bytes, not (self.size_bytes or self._remote_reads)
            self._remote_reads[target] = RemoteRead(partition, request, data, free_bytes, is_first)
        else:
            if self._is_filled and self._choose_replica is None and log.log_start_offset <= offset < end_offset:
                target.behind = offsets
            self._add_records(data, partition, target, end_offset)
        return data

    def _add_records(self, data: PartitionData, partition: Partition, target: FetchTarget, end_offset: int) -> None:
        """Read batches into `data`. If they may have no record, this sets `_search` instead.

        A client that is behind does not wait for `min_bytes`: new records would not get into its response."""
        limits, request, log = self.limits, target.request, partition.log
        offset, remaining = request.fetch_offset, 0 if self._is_filled else limits.max_bytes - self.size_bytes
        max_bytes = request.partition_max_bytes if request.partition_max_bytes < remaining else max(0, remaining)
        at_least_one = not self.size_bytes if limits.version >= AT_LEAST_ONE_BATCH_MIN_VERSION else remaining > 0
        if data.preferred_read_replica >= 0:
            max_bytes, at_least_one = 0, False
        elif self._copied_bytes >= limits.copied_bytes_max:
            max_bytes, at_least_one, self._must_answer = 0, False, True
        if max_bytes <= 0 and not at_least_one and log.log_start_offset <= offset < end_offset:
            self._must_answer = True
            return
        newest_bytes_max = max_bytes if max_bytes < limits.copied_bytes_max else limits.copied_bytes_max
        if (records := log.read_newest(offset, end_offset, newest_bytes_max)) is not None:
            data.records, size = records, len(records)
            if self._is_committed:
                data.aborted_transactions = _aborted(partition, offset, end_offset)
            self._copied_bytes += size
            self._missing_bytes -= size
            return
        read = partial(self._read_or_search, partition, offset, end_offset, max_bytes, at_least_one)
        if (batches := self._attempt(partition, read)) is not None:
            self._add_batches(data, batches)
            if batches.next_offset < end_offset and (batches.records or self.size_bytes):
                self._must_answer = True
                # After a long read up to the limit of the response, it is not worth looking into each other partition.
                self._is_filled |= max_bytes == remaining and len(batches.records) >= STORED_BYTES_MIN

    def _add_batches(self, data: PartitionData, batches: Batches) -> None:
        data.records, size = batches.records, len(batches.records)
        if self._is_committed:
            data.aborted_transactions = batches.aborted
        if type(batches.records) in (bytes, memoryview):
            self._copied_bytes += size
        self._missing_bytes -= size

    def _attempt(self, partition: Partition, read: Callable[[], T]) -> T:
        self._cold = self._cold or ColdRead()
        return self._cold.attempt(partition.log.disk, read)

    def _read_or_search(
        self, partition: Partition, offset: int, end_offset: int, max_bytes: int, at_least_one: bool
    ) -> Batches | None:
        if self.limits.version < RECORD_BATCH_MIN_VERSION:
            stored_bytes_min = NEVER_STORED  # no `sendfile`: converting to the old format needs the records in memory
        else:
            is_long = self.size_bytes >= LONG_RESPONSE_BYTES or self.limits.copied_bytes_max < LONG_RESPONSE_BYTES
            stored_bytes_min = LONG_RESPONSE_STORED_BYTES_MIN if is_long else STORED_BYTES_MIN
        batches = self._read_segments(partition, offset, end_offset, max_bytes, at_least_one, stored_bytes_min)
        if not offset < batches.next_offset < end_offset or shows_record(batches.records, offset):
            return batches
        read = partial(self._read_further, partition, partition.log.segments.truncations, end_offset)
        limits = self.limits
        search = RecordSearch(read, offset, end_offset, max_bytes, limits.max_bytes, at_least_one, limits.has_batches)
        self._search = search, batches
        return None

    def _read_segments(
        self, partition: Partition, offset: int, end_offset: int, max_bytes: int, at_least_one: bool, stored_min: int
    ) -> Batches:
        if stored_min == NEVER_STORED:
            max_bytes = min(max_bytes, COPIED_BYTES_MAX)
        read = partition.read_below(offset, end_offset, max_bytes, at_least_one, stored_min)
        # `stored` is a range of a segment file, not bytes. The encoder passes it on unchanged, and the connection sends
        # it with `sendfile`.
        records = read.records if read.stored is None else cast("memoryview", read.stored)
        aborted = _aborted(partition, offset, read.end_offset) if self._is_committed and records else []
        return Batches(records, aborted, read.end_offset)

    def _finish_search(self, target: FetchTarget, data: PartitionData) -> Steps[PartitionData]:
        assert self._search is not None, "the read has begun one"
        (search, first), self._search = self._search, None
        try:
            batches = yield from search.complete(first)
        except (KafkaError, StorageError) as error:
            return self._failed(target, error)
        self._add_batches(data, batches)
        if search.lacks_space:
            self._passed_over.add(target)
        if batches.next_offset < search.end_offset and (batches.records or self.size_bytes):
            self._must_answer = True
        return data

    def _read_further(
        self, partition: Partition, truncations: int, end_offset: int, offset: int, max_bytes: int, at_least_one: bool
    ) -> Steps[Batches]:
        """A read of a search. It finds nothing if the log has lost these offsets since the search began."""
        log = partition.log

        def read() -> Batches:
            if not partition.has_role or log.segments.truncations != truncations or offset < log.log_start_offset:
                return Batches(b"", [], offset)
            return self._read_segments(partition, offset, end_offset, max_bytes, at_least_one, NEVER_STORED)

        return log.without_blocking(read)

    def _read_remote(self, found: Found) -> Steps[None]:
        """Add the records that are only in object storage. They take the space of partitions later in the order."""
        assert self._remote_records is not None, "it has these records"
        limits, self._must_answer = self.limits, True
        yield start_task(
            read_remote(
                list(self._remote_reads.values()),
                self._remote_records,
                isolation=limits.isolation,
                keeps_blanks=limits.has_batches,
                max_wait_ms=limits.remote_wait_ms,
                bytes_max=limits.copied_bytes_max,
            ),
            TaskKind.ROUTINE,
        )
        size_bytes = 0
        for target, data in found.items():
            if (read := self._remote_reads.get(target)) is not None:
                if data.records and limits.version < RECORD_BATCH_MIN_VERSION:
                    yield from self._convert(data, target.request.fetch_offset)
                if data.error_code:
                    self.has_errors = True
                elif read.lacks_space:
                    self._passed_over.add(target)
            if data.records and size_bytes and size_bytes + len(data.records) > limits.max_bytes:
                data.records, data.aborted_transactions = b"", [] if self._is_committed else None
            size_bytes += len(data.records or b"")
            yield

    def _convert_within_limit(self, target: FetchTarget, data: PartitionData) -> Steps[None]:
        yield from self._convert(data, target.request.fetch_offset)
        if not data.records:  # only transaction markers, which old formats lack and which must not end the wait
            self._missing_bytes = self.limits.min_bytes - self.size_bytes
        elif self.limits.version < AT_LEAST_ONE_BATCH_MIN_VERSION:
            # Before v3, cut the records at the size limit, even within a message. A partial message shows the consumer
            # that its fetch size is too small. An empty response would not.
            max_bytes = min(self.limits.max_bytes - self.size_bytes, target.request.partition_max_bytes)
            data.records = data.records[: max(0, max_bytes)]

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
                    converting = start_task(in_worker(convert), TaskKind.AWAITED)
                    yield converting
                    converted += converting.result()
        except KafkaError as error:
            data.error_code, converted = error.code, bytearray()
        data.records = bytes(converted)


def require_readable(partition: Partition, version: int, request: FetchPartition) -> None:
    """Raises KafkaError unless this replica may answer a consumer's fetch.

    A follower that cannot follow, or is behind the consumer, answers NOT_LEADER_OR_FOLLOWER. Every client then keeps
    its position. After a storage error, some keep asking the same replica. See also `Referrals`.

    A leader that may have been replaced answers the same beyond its log end, where its successor may have records."""
    may_follow, leader_epoch = version >= FOLLOWER_READS_MIN_VERSION, request.current_leader_epoch
    if error := partition.check_replica(leader_epoch) if may_follow else partition.check_leader(leader_epoch):
        raise KafkaError(error)
    if (role := partition.following) is not None:
        log, epoch = partition.log, request.last_fetched_epoch
        # A member of the ISR still serves the records that it has, because the leader sends consumers of its rack here.
        is_at_end = not log.log_start_offset <= request.fetch_offset < partition.high_watermark
        if not role.is_in_sync or (is_at_end and (role.is_stalled or not log.is_open)):
            raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if request.fetch_offset > log.log_end_offset or (epoch >= 0 and epoch > log.leader_epochs.latest):
            raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)
    elif (led := partition.leading) and led.is_provisional and request.fetch_offset > partition.log.log_end_offset:
        raise KafkaError(ErrorCode.NOT_LEADER_OR_FOLLOWER)


def _beginning_with(first: Sequence[PartitionKey], targets: list[FetchTarget]) -> list[FetchTarget]:
    places = {key: place for place, key in enumerate(first)}
    return sorted(targets, key=lambda target: places.get(target.key, len(first)))


def _aborted(partition: Partition, offset: int, end_offset: int) -> list[AbortedTransaction]:
    aborted = partition.log.aborted_transactions(offset, end_offset)
    if not aborted:
        return []
    return [AbortedTransaction(producer_id=each.producer_id, first_offset=each.first_offset) for each in aborted]
