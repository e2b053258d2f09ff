"""Fetches the records of partitions in order, up to an end offset or without end."""

from __future__ import annotations

import math
import sys
import time
from bisect import bisect_left
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from functools import partial

from millstream.broker.client.client import RETRY_BACKOFF_S, Client
from millstream.broker.client.connection import Connection
from millstream.broker.client.errors import check
from millstream.broker.platform.real_time import monotonic_s
from millstream.broker.wire.requests import CONSUMER_REPLICA
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.fetch import (
    AbortedTransaction,
    FetchPartition,
    FetchRequest,
    FetchResponse,
    FetchTopic,
    PartitionData,
)
from millstream.protocol.primitives import ZERO_UUID
from millstream.protocol.records import (
    LOG_OVERHEAD,
    BatchHeader,
    Buffer,
    ControlType,
    RecordColumns,
    is_legacy,
    read_batch_header,
    read_columns,
    read_control_type,
    read_message_set,
    read_record_block,
    verify_crc,
)

# The last Fetch version that names topics. Later ones identify them by id.
FETCH_BY_NAME_MAX_VERSION = 12
FETCH_BYTES = 50 * 1024 * 1024
PARTITION_BYTES = 4 * 1024 * 1024
DECOMPRESSED_BYTES_MAX = 1 << 30
# Consecutive batches of a partition are yielded together, until their records have this size.
BLOCK_BYTES = 128 * 1024
MAX_WAIT_MS = 500
# Other clients can use up a shared quota. Apache Kafka never sends a batch that exceeds ten seconds of the quota.
THROTTLED_S_MAX = 300.0
# A fetch that is held back uses up request_percentage, too. So the pauses between such fetches grow, until a broker's
# window for quotas can pass.
THROTTLED_PAUSE_S_MAX = 11.0
# The position of a batch's length field. The length counts only the bytes after this field.
_LENGTH_POSITION = 8


Batches = Iterator[tuple[TopicPartition, RecordColumns]]


@dataclass(slots=True)
class Progress:
    """The next offset to read in each partition, and the end offset. A partition without an end is read forever.

    With `read_committed`, records of open and aborted transactions are not read. A fetch returns up to
    `partition_bytes` from each partition, but at least one batch. A batch is skipped without decoding if `is_wanted`
    returns False for its header. A block has at most `block_records_max` records. `replica` is the node to read
    from, instead of the leaders. Without `with_headers`, records seem to have none, which is faster.

    Reading ends when it has waited for longer than `idle_s_max` for a batch. While a quota holds the answers back, that
    time does not count. Reading fails instead if this lasts for longer than `throttled_s_max`.
    """

    positions: dict[TopicPartition, int]
    ends: dict[TopicPartition, int] = field(default_factory=dict)
    read_committed: bool = False
    partition_bytes: int = PARTITION_BYTES
    is_wanted: Callable[[BatchHeader], bool] | None = None
    replica: int | None = None
    fetched_bytes: int = 0
    idle_s: float = 0.0
    idle_s_max: float = math.inf
    throttled_s: float = 0.0
    throttled_s_max: float = THROTTLED_S_MAX
    block_records_max: int = sys.maxsize
    with_headers: bool = True

    @property
    def has_timed_out(self) -> bool:
        return self.idle_s > self.idle_s_max

    def unfinished(self) -> list[TopicPartition]:
        return [one for one, position in self.positions.items() if one not in self.ends or position < self.ends[one]]

    def remaining(self) -> int | None:
        """How many offsets are left to read. None if a partition has no end."""
        if not self.positions.keys() <= self.ends.keys():
            return None
        return sum(max(0, self.ends[one] - position) for one, position in self.positions.items())


def consume(client: Client, progress: Progress) -> Batches:
    """Yields a partition and a block of its records, until all partitions are at their end.

    The position in `progress` moves past a block only when the caller asks for the next one.
    """
    while not progress.has_timed_out and (partitions := progress.unfinished()):
        yield from fetch_once(client, progress, partitions)


def fetch_once(client: Client, progress: Progress, partitions: list[TopicPartition]) -> Batches:
    """Like `consume`, but sends only one Fetch request to each leader."""
    started_s = monotonic_s()
    if progress.throttled_s:
        pause_for_quota(progress.throttled_s)
    fetched = client.retry(partial(_fetch, client, progress, partitions))
    if any(data.records for _, data in fetched):
        progress.idle_s = progress.throttled_s = 0.0
    elif len(fetched) >= len(partitions):
        progress.idle_s, progress.throttled_s = progress.idle_s + monotonic_s() - started_s, 0.0
    else:
        progress.throttled_s += monotonic_s() - started_s
        if progress.throttled_s > progress.throttled_s_max:
            raise _held_back(min(set(partitions) - {partition for partition, _ in fetched}))
    for partition, data in fetched:
        progress.fetched_bytes += len(data.records or b"")
        yield from _records(progress, partition, data)


def pause_for_quota(throttled_s: float) -> None:
    """Wait before the next fetch, after a quota has held all back for `throttled_s`."""
    time.sleep(min(throttled_s / 2, THROTTLED_PAUSE_S_MAX))


def _fetch(
    client: Client, progress: Progress, partitions: list[TopicPartition]
) -> list[tuple[TopicPartition, PartitionData]]:
    responses = []
    replica = progress.replica
    for connection, led in client.by_leader(partitions) if replica is None else [(client.broker(replica), partitions)]:
        positions = {one: progress.positions[one] for one in led}
        fetched = fetch(
            connection,
            positions,
            read_committed=progress.read_committed,
            partition_bytes=progress.partition_bytes,
        )
        for partition, data in fetched:
            _check(progress, partition, data)
            responses.append((partition, data))
    return responses


def fetch(
    connection: Connection,
    positions: Mapping[TopicPartition, int],
    *,
    read_committed: bool = False,
    partition_bytes: int = PARTITION_BYTES,
    max_bytes: int = FETCH_BYTES,
    max_wait_ms: int = MAX_WAIT_MS,
    last_epochs: Mapping[TopicPartition, int] | None = None,
) -> list[tuple[TopicPartition, PartitionData]]:
    """The batches from these offsets on, as the leader of the partitions stores them.

    The first batch can begin earlier, and the last one can be incomplete. `last_epochs`: the leader epochs of the
    records before the offsets. If the log has lost these records, the answer has `diverging_epoch` (KIP-595).

    The leader fills the answer in the order of `positions`. It has no partitions if the client exceeds a quota."""
    topics: list[FetchTopic] = []
    for (topic, partition), offset in positions.items():
        wanted = FetchPartition(partition=partition, fetch_offset=offset, partition_max_bytes=partition_bytes)
        if last_epochs is not None:
            wanted.last_fetched_epoch = last_epochs[topic, partition]
        add_in_order(topics, wanted, topic)
    request = FetchRequest(
        replica_id=CONSUMER_REPLICA,
        max_wait_ms=max_wait_ms,
        min_bytes=1,
        max_bytes=max_bytes,
        isolation_level=int(read_committed),
        topics=topics,
    )
    response = connection.send(request, FetchResponse, max_version=FETCH_BY_NAME_MAX_VERSION)
    check(response.error_code, None, about="fetch failed")
    return [((topic.topic, data.partition_index), data) for topic in response.responses for data in topic.partitions]


def add_in_order(topics: list[FetchTopic], wanted: FetchPartition, name: str, topic_id: bytes = ZERO_UUID) -> None:
    """Append a partition to a Fetch request, repeating its topic's entry if that keeps the order.

    The order matters because only the first partition with records may exceed the size limits (KIP-74)."""
    if not topics or topics[-1].topic != name:
        topics.append(FetchTopic(topic=name, topic_id=topic_id))
    topics[-1].partitions.append(wanted)


def fetch_batch(
    client: Client, partition: TopicPartition, offset: int, *, read_committed: bool = False, last_epoch: int = -1
) -> PartitionData:
    """Fetch the one batch that contains `offset`, or else the next batch. The result can have an error code.

    If a quota leaves the partition out, this asks again until the timeout. Raises ClientError or KafkaError."""
    deadline = monotonic_s() + client.timeout_ms / 1000
    while True:
        for _, data in fetch(
            client.leader(*partition),
            {partition: offset},
            read_committed=read_committed,
            partition_bytes=1,
            max_wait_ms=0,
            last_epochs={partition: last_epoch},
        ):
            return data
        if monotonic_s() > deadline:
            raise _held_back(partition)
        time.sleep(RETRY_BACKOFF_S)


def _held_back(partition: TopicPartition) -> KafkaError:
    return KafkaError(ErrorCode.THROTTLING_QUOTA_EXCEEDED, "a quota prevents reading {}-{}".format(*partition))


def _check(progress: Progress, partition: TopicPartition, data: PartitionData) -> None:
    name = f"{partition[0]}-{partition[1]}"
    if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
        raise KafkaError(
            ErrorCode.OFFSET_OUT_OF_RANGE,
            f"offset {progress.positions[partition]} of partition {name} does not exist or was deleted",
        )
    check(data.error_code, None, about=name)


def _records(progress: Progress, partition: TopicPartition, data: PartitionData) -> Batches:
    """The records of one response, from the current position. The last batch may be incomplete; it is fetched again."""
    aborted = AbortedRecords(data.aborted_transactions or ())
    for records, next_offset in _blocks(data.records or b"", aborted, progress):
        # An end can be inside a batch, and a group must not commit the records after it.
        start, end = progress.positions[partition], min(progress.ends.get(partition, next_offset), next_offset)
        first, stop = bisect_left(records.offsets, start), bisect_left(records.offsets, end)
        while first < stop:
            count = min(stop - first, progress.block_records_max)
            yield partition, records if count == len(records) else records[first : first + count]
            first += count
        progress.positions[partition] = max(start, end)


def _blocks(data: Buffer, aborted: AbortedRecords, progress: Progress) -> Iterator[tuple[RecordColumns, int]]:
    """Yields the records of consecutive batches, and the offset after the last batch that was read completely.

    It leaves out transaction markers, aborted batches, and batches that `is_wanted` rejects."""
    records, size, next_offset = RecordColumns(), 0, 0
    try:
        for position, end in complete_batches(data):
            if is_legacy(data, position):
                # Before Kafka 4.0, topics can have messages in the formats of older releases.
                messages = read_message_set(data[position:end], decompressed_bytes_max=DECOMPRESSED_BYTES_MAX).records
                yield records, next_offset
                records, size, next_offset = RecordColumns.of(messages), BLOCK_BYTES, messages[-1].offset + 1
            else:
                header = read_batch_header(data, position)
                verify_crc(data, position, header)
                is_hidden = aborted.contain(data, position, header) or header.is_control
                if not is_hidden and (progress.is_wanted is None or progress.is_wanted(header)):
                    block = read_record_block(data, position, header, DECOMPRESSED_BYTES_MAX)
                    read_columns(block, header, records, progress.with_headers)
                    size += len(block)
                next_offset = header.next_offset
            if size >= BLOCK_BYTES:
                yield records, next_offset
                records, size = RecordColumns(), 0
    except KafkaError:
        yield records, next_offset  # the records before a damaged batch
        raise
    yield records, next_offset


def complete_batches(data: Buffer) -> Iterator[tuple[int, int]]:
    """Where each batch of a Fetch response begins and ends. The last one may be incomplete, and is then left out."""
    position = 0
    while position + LOG_OVERHEAD < len(data):
        end = position + LOG_OVERHEAD + int.from_bytes(data[position + _LENGTH_POSITION : position + LOG_OVERHEAD])
        if end > len(data):
            return
        yield position, end
        position = end


class AbortedRecords:
    """Finds the batches of aborted transactions in the records of one Fetch response.

    The response lists each aborted transaction by producer id and first offset. It ends at its abort marker.
    """

    def __init__(self, transactions: Iterable[AbortedTransaction]) -> None:
        self._coming = sorted(transactions, key=lambda one: one.first_offset, reverse=True)
        self._producer_ids: set[int] = set()

    def contain(self, records: Buffer, position: int, header: BatchHeader) -> bool:
        """Whether the batch at `position` was aborted. Call it for each batch, in the order of their offsets."""
        while self._coming and self._coming[-1].first_offset <= header.last_offset:
            self._producer_ids.add(self._coming.pop().producer_id)
        if header.producer_id not in self._producer_ids or not header.is_transactional:
            return False
        if header.is_control and read_control_type(records, position, header) is ControlType.ABORT:
            self._producer_ids.remove(header.producer_id)
        return True
