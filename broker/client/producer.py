"""Producer for one topic: batching, partitioning, and retries.

With acks=all it is an idempotent producer, if the broker supports that: a retry then never writes records twice.

If a broker refuses single records, the others of their batch are written. This way, the caller knows exactly which
records are missing.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from itertools import accumulate, chain
from typing import NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.connection import Connection
from millstream.broker.client.errors import ClientError, TimedOut, Unreachable, check
from millstream.broker.client.partitioners import Partitioner
from millstream.broker.client.requests import produce_request
from millstream.protocol import ApiKey, ErrorCode, KafkaError
from millstream.protocol.messages.metadata import MetadataRequest, MetadataResponse
from millstream.protocol.messages.produce import ACKS_ALL, PartitionProduceResponse, ProduceResponse
from millstream.protocol.messages.transactions import InitProducerIdRequest, InitProducerIdResponse
from millstream.protocol.records import Compression, Header, Record, build_batch

# The last Produce version that names topics. Later ones identify them by id.
PRODUCE_BY_NAME_MAX_VERSION = 12
NO_TOPIC_ID = bytes(16)

# Must stay below the broker's message.max.bytes, which is 1 MiB by default.
BATCH_BYTES = 512 * 1024
RECORD_OVERHEAD_BYTES = 32
HEADER_OVERHEAD_BYTES = 10
# The next codec to try for a record that the broker refuses as too large. gzip comes first, because all consumers read
# it. zstd also finds repetitions that are far apart.
STRONGER_COMPRESSION = {Compression.NONE: Compression.GZIP, Compression.GZIP: Compression.ZSTD}


class InvalidRecord(ClientError):
    """A record cannot be written as it was given."""


class RecordsRefused(Exception):
    """The broker has refused some records, and written the rest.

    `reasons` says why, keyed by the `number` that each record was given in `Producer.add`."""

    def __init__(self, reasons: Mapping[int, str]) -> None:
        super().__init__(f"{len(reasons)} records were refused. The first: {next(iter(reasons.values()))}")
        self.reasons = reasons


class _Collected(NamedTuple):
    number: int
    record: Record


class _BatchLimit(NamedTuple):
    """The size of a partition's batches, after the broker has refused one of `refused_bytes` as too large.

    `record_bytes` counts the records before compression. A limit of their number would not do: one large record would
    keep all later batches small."""

    record_bytes: int
    refused_bytes: int


class Producer:
    """Collects records in batches. `flush` sends them and waits for the acknowledgements.

    Ask `PartitionerCheck` and `RetentionCheck` before you add the records of a user.

    With `compresses_too_large`, a record that the topic refuses for its size is sent again with compression.
    `collected_count_max` limits the memory for small records. It does not change their partitions."""

    def __init__(
        self,
        client: Client,
        topic: str,
        *,
        acks: int = ACKS_ALL,
        compression: Compression = Compression.NONE,
        partition: int | None = None,
        partitioner: Partitioner = Partitioner.JAVA,
        compresses_too_large: bool = False,
        collected_count_max: int | None = None,
    ) -> None:
        self._client = client
        self._topic = topic
        self._acks = acks
        self._compression = compression
        self._compresses_too_large = compresses_too_large
        [found] = client.topics([topic], create=True)
        known = sorted(partition.partition_index for partition in found.partitions)
        # Produce by topic id where possible. By name, records could go to a new topic of the same name after a
        # deletion.
        self._topic_id = found.topic_id
        self._max_version = PRODUCE_BY_NAME_MAX_VERSION if found.topic_id == NO_TOPIC_ID else None
        self._partitions = known if partition is None else [partition]
        self._has_fixed_partition = partition is not None
        self._partitioner = partitioner
        self._sticky_partition = 0
        self._collected: dict[int, list[_Collected]] = {}
        self._collected_bytes = 0
        self._collected_count, self._collected_count_max = 0, collected_count_max
        # A limit changes only with a response for its partition, because a retry must send the same batch.
        self._batch_limits: dict[int, _BatchLimit] = {}
        self._refused: dict[int, str] = {}
        # Idempotence needs acks=all and a broker that supports InitProducerId.
        self._producer_id, self._producer_epoch = -1, -1
        if acks == ACKS_ALL and ApiKey.INIT_PRODUCER_ID in client.any().api_versions:
            self._producer_id, self._producer_epoch = _producer_id_for(client, topic)
        self._sequences: dict[int, int] = {}
        # The connections that have carried records with acks=0.
        self._unconfirmed: set[Connection] = set()
        self.written_count = 0
        self.value_bytes = 0
        self.last_offsets: dict[int, int] = {}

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
        """Add a record to its batch. Flushes when `BATCH_BYTES` have been collected.

        `partition` is ignored if this producer writes to a single one. The default `timestamp` is the current time.
        `number` identifies the record in RecordsRefused. Raises InvalidRecord if the partition does not exist."""
        if partition is None or self._has_fixed_partition:
            partition = self._partition_of(key)
        elif partition not in self._partitions:
            raise InvalidRecord(
                f"topic {self._topic} has no partition {partition}: add partitions with "
                f"`millstream topics alter {self._topic} --partitions NUMBER`, or choose one with --partition"
            )
        if timestamp is None:
            timestamp = time.time_ns() // 1_000_000
        record = Record(0, timestamp, key, value, list(headers))
        self._collected.setdefault(partition, []).append(_Collected(number, record))
        size = len(key or b"") + len(value or b"")
        self.value_bytes += size
        self._collected_bytes += size + RECORD_OVERHEAD_BYTES
        self._collected_count += 1
        if self._collected_bytes >= BATCH_BYTES:
            self.flush()
        elif self._collected_count == self._collected_count_max:
            self._send_collected()

    def flush(self) -> None:
        """Send the collected records. Raises RecordsRefused, or KafkaError if a broker refuses whole batches."""
        if not self._collected_bytes:
            return
        self._send_collected()
        self._collected_bytes = 0
        # Sticky partitioning: records without a key go to one partition until the batch is sent, then to the next.
        self._sticky_partition += 1
        if self._refused:
            refused, self._refused = self._refused, {}
            raise RecordsRefused(dict(sorted(refused.items())))

    def write_all(self, additions: Iterable[Callable[[], None]]) -> dict[int, str]:
        """Add many records, and flush. Each of `additions` is a function that calls `add` for one record.

        Returns the reason for each refused record, keyed by the `number` passed to `add`. Raises what `add` and `flush`
        raise, except for RecordsRefused."""
        refused: dict[int, str] = {}
        for step in chain(additions, [self.flush]):
            try:
                step()
            except RecordsRefused as error:
                refused |= error.reasons
        return refused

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

    def unacknowledged(self) -> list[int]:
        """The records that may be unwritten after `flush` has failed, each as the `number` passed to `add`."""
        return [each.number for collected in self._collected.values() for each in collected]

    def _partition_of(self, key: bytes | None) -> int:
        if key is None:
            return self._partitions[self._sticky_partition % len(self._partitions)]
        return self._partitions[self._partitioner.partition_of(key, len(self._partitions))]

    def _next_batch(self, partition: int) -> list[_Collected]:
        collected = self._collected[partition]
        if (limit := self._batch_limits.get(partition)) is not None:
            for count, size in enumerate(accumulate(size_of(each.record) for each in collected)):
                if count and size > limit.record_bytes:
                    return collected[:count]
        return collected

    def _encoded(self, partition: int) -> bytes:
        records = [each.record for each in self._next_batch(partition)]
        for offset, record in enumerate(records):
            record.offset = offset
        return build_batch(
            records,
            compression=self._compression,
            producer_id=self._producer_id,
            producer_epoch=self._producer_epoch,
            base_sequence=self._sequences.get(partition, 0) if self._producer_id >= 0 else -1,
        )

    def _send_collected(self) -> None:
        while self._collected:
            self._client.retry(self._send)
        self._collected_count = 0

    def _send(self) -> None:
        """Send one batch to each partition. Raises KafkaError if one of them is refused as a whole."""
        partitions = [(self._topic, partition) for partition in self._collected]
        failure: KafkaError | None = None
        for connection, led in self._client.by_leader(partitions):
            batches = {one: self._encoded(one[1]) for one in led}
            request = produce_request(
                batches,
                acks=self._acks,
                timeout_ms=self._client.timeout_ms,
                topic_ids={self._topic: self._topic_id},
            )
            if self._acks == 0:
                connection.send_without_response(request, max_version=self._max_version)
                self._unconfirmed.add(connection)
                for _, partition in led:
                    self._remove(partition, len(self._next_batch(partition)))
                continue
            response = connection.send(request, ProduceResponse, max_version=self._max_version)
            for result in response.responses[0].partition_responses:
                try:
                    self._handle(result, len(batches[self._topic, result.index]))
                except KafkaError as error:
                    failure = error
        if failure is not None:
            raise failure

    def _handle(self, result: PartitionProduceResponse, sent_bytes: int) -> None:
        """Remove the written and the refused records, so that the rest is sent next."""
        batch = self._next_batch(result.index)
        if result.error_code == ErrorCode.NONE:
            if len(batch) < len(self._collected[result.index]):
                self._raise_limit(result.index, batch, sent_bytes)
            self._remove(result.index, len(batch))
            self.last_offsets[result.index] = result.base_offset
        elif result.record_errors:
            reasons = {each.batch_index: each.batch_index_error_message for each in result.record_errors}
            self._refuse(result, reasons)
        elif result.error_code != ErrorCode.MESSAGE_TOO_LARGE:
            check(result.error_code, result.error_message, about=f"{self._topic}-{result.index}")
        elif len(batch) > 1:
            self._batch_limits[result.index] = _BatchLimit(_record_bytes(batch) // 2, sent_bytes)
        elif self._compresses_too_large and self._compression in STRONGER_COMPRESSION:
            self._compression = STRONGER_COMPRESSION[self._compression]
        else:
            self._batch_limits.pop(result.index, None)
            self._refuse(result, {0: None})

    def _raise_limit(self, partition: int, batch: list[_Collected], sent_bytes: int) -> None:
        """Allow twice the size of a written batch, if that is still far from refused, as after good compression."""
        record_bytes, refused_bytes = self._batch_limits[partition]
        if 2 * sent_bytes <= refused_bytes // 2:
            self._batch_limits[partition] = _BatchLimit(max(record_bytes, 2 * _record_bytes(batch)), refused_bytes)

    def _remove(self, partition: int, count: int) -> None:
        """Forget the first `count` records, which the broker has written."""
        self.written_count += count
        self._sequences[partition] = (self._sequences.get(partition, 0) + count) & 0x7FFFFFFF
        self._keep(partition, self._collected[partition][count:])

    def _refuse(self, result: PartitionProduceResponse, reasons: Mapping[int, str | None]) -> None:
        """Note the refused records of a batch, and keep the others.

        `reasons` has the positions of the refused records in the batch."""
        collected = self._collected[result.index]
        for position, reason in reasons.items():
            self._refused[collected[position].number] = (
                reason or result.error_message or ErrorCode(result.error_code).name
            )
        self._keep(result.index, [each for position, each in enumerate(collected) if position not in reasons])

    def _keep(self, partition: int, collected: list[_Collected]) -> None:
        if collected:
            self._collected[partition] = collected
        else:
            del self._collected[partition]


def size_of(record: Record) -> int:
    """An upper bound of the record's size in a batch without compression."""
    headers = sum(len(name) * 4 + len(value or b"") + HEADER_OVERHEAD_BYTES for name, value in record.headers)
    return len(record.key or b"") + len(record.value or b"") + headers + RECORD_OVERHEAD_BYTES


def _record_bytes(batch: list[_Collected]) -> int:
    return sum(size_of(each.record) for each in batch)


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
