"""Producer for one topic: batching, partitioning, and retries.

Records are encoded when they are added, while the brokers write the previous ones. Each partition has at most one batch
in flight, so a retry cannot change their order. With acks=all it is an idempotent producer, if the broker supports
that: a retry then never writes records twice.

If a broker refuses single records, the others of their batch are written. This way, the caller knows exactly which
records are missing.

With acks=0, a broker reports neither a batch that is too large nor a quota. So a request asks for the leader's
acknowledgement unless earlier ones have shown that it is safe: see `_SafeSizes`.
"""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Callable, Container, Mapping, Sequence
from functools import partial
from itertools import chain
from typing import NamedTuple, NoReturn, cast

from millstream.broker.client.client import Client
from millstream.broker.client.connection import Connection
from millstream.broker.client.errors import ClientError, InvalidRecord, TimedOut, Unreachable, check
from millstream.broker.client.new_records import NewRecords
from millstream.broker.wire.requests import produce_request
from millstream.protocol import ApiKey, ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.metadata import MetadataRequest, MetadataResponse
from millstream.protocol.messages.produce import ACKS_ALL, PartitionProduceResponse, ProduceResponse
from millstream.protocol.messages.transactions import InitProducerIdRequest, InitProducerIdResponse
from millstream.protocol.partitioner import partition_of
from millstream.protocol.records import (
    BatchHeader,
    Compression,
    Header,
    Record,
    RecordColumns,
    RecordEncoder,
    assemble,
    compress,
    distribute,
    read_columns,
)

# The last Produce version that names topics. Later ones identify them by id.
PRODUCE_BY_NAME_MAX_VERSION = 12
NO_TOPIC_ID = bytes(16)

# Must stay below the broker's message.max.bytes, which is 1 MiB by default.
BATCH_BYTES_MAX = 1_000_000
# Records without a key go to one partition until they have this size, or until a flush, and then to the next one.
STICKY_BYTES = 512 * 1024
# The collected records are sent when they have this size. It doubles each time, up to the maximum.
FIRST_SEND_BYTES, SEND_BYTES_MAX = 256 * 1024, 4 * 1024 * 1024
RECORD_OVERHEAD_BYTES = 32
HEADER_OVERHEAD_BYTES = 10
# The next codec to try for a record that the broker refuses as too large. gzip comes first, because all consumers read
# it. zstd also finds repetitions that are far apart.
STRONGER_COMPRESSION = {Compression.NONE: Compression.GZIP, Compression.GZIP: Compression.ZSTD}
# The errors for a batch above max.message.bytes, and above segment.bytes.
TOO_LARGE = (ErrorCode.MESSAGE_TOO_LARGE, ErrorCode.RECORD_LIST_TOO_LARGE)
# With acks=0, how many bytes are sent between two acknowledgements: at first, and at most.
FIRST_UNANSWERED_BYTES, UNANSWERED_BYTES_MAX = 64 * 1024, 32 * 1024 * 1024


class MissingPartition(InvalidRecord):
    """The record with this `number` names a partition that the topic lacks."""

    def __init__(self, number: int, topic: str, partition: int | None) -> None:
        super().__init__(
            f"topic {topic} has no partition {partition}: add partitions with "
            f"`millstream topics alter {topic} --partitions NUMBER`, or choose one with --partition"
        )
        self.number = number


class RecordsRefused(Exception):
    """The broker has refused some records, and written the rest.

    `reasons` says why, keyed by the number that the caller has given each record."""

    def __init__(self, reasons: Mapping[int, str]) -> None:
        super().__init__(f"{len(reasons)} records were refused. The first: {next(iter(reasons.values()))}")
        self.reasons = reasons


class _BatchLimit(NamedTuple):
    """The size of a partition's batches, after the broker has refused one of `refused_bytes` as too large.

    `record_bytes` counts the records before compression. A limit of their number would not do: one large record would
    keep all later batches small."""

    record_bytes: int
    refused_bytes: int


class _Batches:
    """The batches that no broker has acknowledged, in order, by partition."""

    def __init__(self) -> None:
        self.queues: dict[int, deque[RecordEncoder]] = {}
        self.limits: dict[int, _BatchLimit] = {}
        # The last batch of each queue, unless it was sent.
        self._open: dict[int, RecordEncoder] = {}

    def append(self, records: NewRecords, partitions: Sequence[int], timestamps: Sequence[int]) -> None:
        columns = partitions, records.numbers, timestamps, records.keys, records.values, records.headers
        index = 0
        while (index := distribute(self._open, index, *columns)) < len(partitions):
            partition = partitions[index]
            limit = self.limits.get(partition)
            batch = RecordEncoder(timestamps[index], BATCH_BYTES_MAX if limit is None else limit.record_bytes)
            self._open[partition] = batch
            self.queues.setdefault(partition, deque()).append(batch)

    def first(self, partition: int) -> RecordEncoder:
        """The batch to send. It gets no further records, because a retry must send the same ones."""
        batch = self.queues[partition][0]
        if self._open.get(partition) is batch:
            self.close(partition)
        return batch

    def close(self, partition: int) -> None:
        """Let the next record of a partition begin a batch."""
        self._open.pop(partition, None)

    def remove_first(self, partition: int) -> None:
        self.queues[partition].popleft()
        if not self.queues[partition]:
            del self.queues[partition]

    def rebuild(self, partition: int, without: Container[int] = ()) -> None:
        """Encode the batches of a partition again, within its limit, and without the records at these indexes.

        Call it only with a response for this partition, which shows that none of the batches is written."""
        old = RecordColumns()
        numbers: list[int] = []
        self._open.pop(partition, None)
        for batch in self.queues.pop(partition):
            read_columns(bytes(batch.data), _header_of(batch), old)
            numbers += batch.numbers
        records = NewRecords(numbers, old.keys, old.values, old.headers, [partition] * len(old), old.timestamps)
        kept = records.where([index not in without for index in range(len(old))])
        self.append(kept, [partition] * len(kept.numbers), _timestamps_of(kept))


class _SafeSizes:
    """What may be sent with acks=0, because the brokers have accepted as much.

    A batch of several records must be no larger than an acknowledged one, with and without compression. Between two
    acknowledgements, no more is sent than has passed without a throttle. A quota then delays the next response by about
    ten seconds, and not for longer than the timeout."""

    def __init__(self) -> None:
        self._record_bytes_max = self._sent_bytes_max = 0
        self._unthrottled_bytes, self._unanswered_bytes = FIRST_UNANSWERED_BYTES, 0

    def admit(self, batches: Sequence[tuple[RecordEncoder, bytes]]) -> bool:
        """Whether a request with these records and their encoded batches needs no response."""
        self._unanswered_bytes += sum(len(sent) for _, sent in batches)
        return self._unanswered_bytes <= min(self._unthrottled_bytes, UNANSWERED_BYTES_MAX) and all(
            len(batch.numbers) == 1 or (len(batch.data) <= self._record_bytes_max and len(sent) <= self._sent_bytes_max)
            for batch, sent in batches
        )

    def note_written(self, record_bytes: int, sent_bytes: int) -> None:
        self._record_bytes_max = max(self._record_bytes_max, record_bytes)
        self._sent_bytes_max = max(self._sent_bytes_max, sent_bytes)

    def note_response(self, throttle_ms: int) -> None:
        self._unthrottled_bytes = 0 if throttle_ms else self._unthrottled_bytes + self._unanswered_bytes
        self._unanswered_bytes = 0


class Producer:
    """Collects records in batches, and sends them when there are enough. `flush` sends the rest.

    Keys without a partition are placed as Java's client does. `operations/imports.py` writes the records of users.

    With `compresses_too_large`, a record that the topic refuses for its size is sent again with compression.
    The producer holds about twice `send_bytes_max`."""

    def __init__(
        self,
        client: Client,
        topic: str,
        *,
        acks: int = ACKS_ALL,
        compression: Compression = Compression.NONE,
        partition: int | None = None,
        compresses_too_large: bool = False,
        send_bytes_max: int = SEND_BYTES_MAX,
    ) -> None:
        self._client = client
        self._topic = topic
        self._acks = acks
        self._compression = compression
        self._compresses_too_large = compresses_too_large
        [found] = client.topics([topic], create=True)
        # Produce by topic id where possible. By name, records could go to a new topic of the same name after a
        # deletion.
        self._topic_id = found.topic_id
        self._max_version = PRODUCE_BY_NAME_MAX_VERSION if found.topic_id == NO_TOPIC_ID else None
        self._partition_count = len(found.partitions)
        self._fixed_partition = partition
        self._sticky_partition = self._sticky_bytes = 0
        self._batches = _Batches()
        self._collected_bytes = 0
        self._send_bytes, self._send_bytes_max = min(FIRST_SEND_BYTES, send_bytes_max), send_bytes_max
        # For each request in flight, a function that waits for its response and handles it.
        self._awaited: list[Callable[[], None]] = []
        self._refused: dict[int, str] = {}
        # Idempotence needs acks=all and a broker that supports InitProducerId.
        self._producer_id, self._producer_epoch = -1, -1
        if acks == ACKS_ALL and ApiKey.INIT_PRODUCER_ID in client.any().api_versions:
            self._producer_id, self._producer_epoch = _producer_id_for(client, topic)
        self._sequences: dict[int, int] = {}
        # The connections that have carried records with acks=0.
        self._unconfirmed: set[Connection] = set()
        self._safe_sizes = _SafeSizes()
        self.written_count = 0
        self.value_bytes = 0
        self.last_offsets: dict[int, int] = {}
        # The highest number of a record that was sent.
        self.last_sent = 0

    @property
    def has_refusals(self) -> bool:
        """Whether the next `flush` raises RecordsRefused."""
        return bool(self._refused)

    def add(
        self,
        key: bytes | None,
        value: bytes | None,
        headers: Sequence[Header],
        *,
        partition: int | None = None,
        timestamp: int | None = None,
        number: int = 0,
    ) -> None:
        """`add_all` for one record."""
        self.add_all(NewRecords([number], [key], [value], [headers], [partition], [timestamp]))

    def add_all(self, records: NewRecords) -> None:
        """Add records to their batches. Their partitions are ignored if this producer writes to a single one.

        Raises MissingPartition after it has added the records before, or KafkaError if a broker refuses a batch."""
        count = len(records.numbers)
        value_bytes = sum(map(len, filter(None, records.keys))) + sum(map(len, filter(None, records.values)))
        headers = chain.from_iterable(filter(None, records.headers))
        header_bytes = sum([len(name) + len(value or b"") for name, value in headers])
        size = value_bytes + header_bytes + count * RECORD_OVERHEAD_BYTES
        if size > STICKY_BYTES and count > 1:
            self.add_all(records.part(0, count // 2))
            self.add_all(records.part(count // 2, count))
            return
        self._batches.append(records, self._partitions_of(records), _timestamps_of(records))
        self.value_bytes += value_bytes
        self._sticky_bytes += size
        if self._sticky_bytes >= STICKY_BYTES:
            self._leave_sticky_partition()
        self._collected_bytes += size
        # A queue of three has a batch in flight, a full one, and one that gets records.
        while self._collected_bytes >= self._send_bytes or max(map(len, self._batches.queues.values()), default=0) > 2:
            self._send_bytes = min(2 * self._send_bytes, self._send_bytes_max)
            if self._awaited:
                self._client.retry(self._exchange)
            self._start()

    def flush(self) -> None:
        """Send all records, and wait for their acknowledgements.

        Raises RecordsRefused, or KafkaError if a broker refuses whole batches."""
        if refused := self.drain():
            raise RecordsRefused(refused)

    def drain(self) -> dict[int, str]:
        """Like `flush`, but returns the reasons of RecordsRefused."""
        while self._batches.queues:
            self._client.retry(self._exchange)
        if self._sticky_bytes:
            self._leave_sticky_partition()
        refused, self._refused = self._refused, {}
        return dict(sorted(refused.items()))

    def confirm(self) -> bool:
        """Wait until the brokers have handled the records with acks=0. Raises ClientError if some may be missing.

        A broker refuses such records by closing the connection, so a response to a later request confirms them.
        Returns False if that response does not arrive within the timeout."""
        is_confirmed = True
        while self._unconfirmed:
            try:
                self._unconfirmed.pop().send(MetadataRequest(topics=[]), MetadataResponse)
            except TimedOut:
                is_confirmed = False  # that is no refusal: a quota can delay the broker for longer than the timeout
            except Unreachable as error:
                raise ClientError(
                    f"records may be missing, because {error}. With --acks 0, that is how a broker refuses records. "
                    "With --acks 1, it gives the reason"
                ) from None
        return is_confirmed

    def first_unwritten(self) -> int | None:
        """After a failure, the lowest number of a record that is refused or not acknowledged."""
        waiting = [batch.numbers[0] for queue in self._batches.queues.values() for batch in queue if batch.numbers]
        return min([*waiting, *self._refused], default=None)

    def _partitions_of(self, records: NewRecords) -> Sequence[int]:
        keys, given, count = records.keys, records.partitions, self._partition_count
        if self._fixed_partition is not None:
            return [self._fixed_partition] * len(keys)
        if (index := records.first_outside(count)) is not None:
            self.add_all(records.part(0, index))
            raise MissingPartition(records.numbers[index], self._topic, given[index])
        if not (unplaced := given.count(None)):
            return cast("Sequence[int]", given)
        sticky = self._sticky_partition
        if unplaced == len(given):
            return [sticky if key is None else partition_of(key, count) for key in keys]
        pairs = zip(keys, given, strict=True)
        return [own if own is not None else sticky if key is None else partition_of(key, count) for key, own in pairs]

    def _leave_sticky_partition(self) -> None:
        self._sticky_partition, self._sticky_bytes = (self._sticky_partition + 1) % self._partition_count, 0

    def _exchange(self) -> None:
        """Handle the responses to the requests in flight, or to new ones. Raises the error of one of them."""
        if not self._awaited:
            self._start()
        awaited, self._awaited = self._awaited, []
        # Without idempotence, the retry would repeat the records of a response that is not handled.
        _call_all(awaited)

    def _start(self) -> None:
        """Send the first batch of each partition. A failure is raised with the responses, so that it is retried."""
        self._collected_bytes = 0
        try:
            for connection, led in self._client.by_leader([(self._topic, each) for each in self._batches.queues]):
                batches = {one: self._encoded(one[1]) for one in led}
                acks = self._acks or self._acks_in_place_of_none(batches)
                request = produce_request(
                    batches,
                    acks=acks,
                    timeout_ms=self._client.timeout_ms,
                    topic_ids={self._topic: self._topic_id},
                )
                if acks == 0:
                    connection.send_without_response(request, max_version=self._max_version)
                    self._unconfirmed.add(connection)
                    for _, partition in led:
                        self._remove_written(partition)
                else:
                    receive = connection.start(request, ProduceResponse, max_version=self._max_version)
                    sizes = {partition: len(batch) for (_, partition), batch in batches.items()}
                    self._awaited.append(partial(self._handle_response, receive, sizes))
        except (Unreachable, KafkaError) as error:
            self._awaited.append(partial(_raise, error))

    def _acks_in_place_of_none(self, batches: Mapping[TopicPartition, bytes]) -> int:
        is_safe = self._safe_sizes.admit([(self._batches.first(index), sent) for (_, index), sent in batches.items()])
        return 0 if is_safe else 1

    def _encoded(self, partition: int) -> bytes:
        batch = self._batches.first(partition)
        self.last_sent = max(self.last_sent, batch.numbers[-1])
        sequence = self._sequences.get(partition, 0) if self._producer_id >= 0 else -1
        header = _header_of(batch, self._compression, self._producer_id, self._producer_epoch, sequence)
        return assemble(header, compress(self._compression, batch.data) if self._compression else batch.data)

    def _handle_response(self, receive: Callable[[], ProduceResponse], sizes: Mapping[int, int]) -> None:
        response = receive()
        self._safe_sizes.note_response(response.throttle_time_ms)
        results = response.responses[0].partition_responses
        _call_all([partial(self._handle, each, sizes[each.index]) for each in results])

    def _handle(self, result: PartitionProduceResponse, sent_bytes: int) -> None:
        """Remove the written and the refused records, so that the rest is sent next."""
        batch = self._batches.first(result.index)
        if result.error_code == ErrorCode.NONE:
            self._remove_written(result.index)
            self.last_offsets[result.index] = result.base_offset
            self._safe_sizes.note_written(len(batch.data), sent_bytes)
            self._raise_limit(result.index, len(batch.data), sent_bytes)
        elif result.record_errors:
            self._refuse(result, {each.batch_index: each.batch_index_error_message for each in result.record_errors})
        elif result.error_code not in TOO_LARGE:
            check(result.error_code, result.error_message, about=f"{self._topic}-{result.index}")
        elif len(batch.numbers) > 1:
            self._batches.limits[result.index] = _BatchLimit(len(batch.data) // 2, sent_bytes)
            self._batches.rebuild(result.index)
        elif self._compresses_too_large and self._compression in STRONGER_COMPRESSION:
            self._compression = STRONGER_COMPRESSION[self._compression]
        else:
            self._batches.limits.pop(result.index, None)
            self._refuse(result, {0: None})

    def _raise_limit(self, partition: int, record_bytes: int, sent_bytes: int) -> None:
        """Allow twice the size of a written batch, if that is still far from refused, as after good compression."""
        limit, doubled = self._batches.limits.get(partition), min(2 * record_bytes, BATCH_BYTES_MAX)
        if limit is not None and doubled > limit.record_bytes and 2 * sent_bytes <= limit.refused_bytes // 2:
            self._batches.limits[partition] = limit._replace(record_bytes=doubled)
            if partition in self._batches.queues:
                self._batches.rebuild(partition)

    def _remove_written(self, partition: int) -> None:
        count = len(self._batches.first(partition).numbers)
        self.written_count += count
        self._sequences[partition] = (self._sequences.get(partition, 0) + count) & 0x7FFFFFFF
        self._batches.remove_first(partition)

    def _refuse(self, result: PartitionProduceResponse, reasons: Mapping[int, str | None]) -> None:
        """Note the refused records of a batch, and keep the others. `reasons` has their indexes in the batch."""
        numbers = self._batches.first(result.index).numbers
        for index, reason in reasons.items():
            self._refused[numbers[index]] = reason or result.error_message or ErrorCode(result.error_code).name
        self._batches.rebuild(result.index, without=reasons)


def _header_of(
    batch: RecordEncoder, attributes: int = 0, producer_id: int = -1, producer_epoch: int = -1, sequence: int = -1
) -> BatchHeader:
    count, first_ms, max_ms = len(batch.numbers), batch.base_timestamp, batch.max_timestamp
    return BatchHeader(
        0, 0, -1, 2, 0, attributes, count - 1, first_ms, max_ms, producer_id, producer_epoch, sequence, count
    )


def _call_all(steps: Sequence[Callable[[], None]]) -> None:
    """Call each step, also after one that may be retried has failed. Then raise the last failure."""
    failure: Exception | None = None
    for step in steps:
        try:
            step()
        except TimedOut:
            raise
        except (Unreachable, KafkaError) as error:
            failure = error
    if failure is not None:
        raise failure


def _raise(error: Exception) -> NoReturn:
    raise error


def _timestamps_of(records: NewRecords) -> list[int]:
    now_ms = time.time_ns() // 1_000_000
    return [now_ms if each is None else each for each in records.timestamps]


def size_of(record: Record) -> int:
    """An upper bound of the record's size in a batch without compression."""
    headers = sum(len(name) * 4 + len(value or b"") + HEADER_OVERHEAD_BYTES for name, value in record.headers)
    return len(record.key or b"") + len(record.value or b"") + headers + RECORD_OVERHEAD_BYTES


def _producer_id_for(client: Client, topic: str) -> tuple[int, int]:
    """A new producer id and its epoch, for writing to `topic`. Retries."""
    try:
        return client.retry(lambda: new_producer_id(client))
    except KafkaError as error:
        if error.code is not ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
            raise
        # KIP-679: a broker refuses the id only to a user who may write to no topic. Its response has no message.
        reason = f"you have no WRITE permission for the topic '{topic}'"
        raise KafkaError(ErrorCode.TOPIC_AUTHORIZATION_FAILED, reason) from None


def new_producer_id(client: Client) -> tuple[int, int]:
    """A new producer id and its epoch. Does not retry."""
    request = InitProducerIdRequest(transactional_id=None)
    response = client.any().send(request, InitProducerIdResponse)
    check(response.error_code, None, about="cannot get a producer id")
    return response.producer_id, response.producer_epoch
