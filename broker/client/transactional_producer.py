"""Writes batches to many partitions of a cluster, in transactions.

It uses the original transaction protocol (KIP-98), which all releases since Kafka 0.11 support.

After an exception, the caller must start again with a new producer with the same transactional id. The new producer
fences the old one and aborts its open transaction. A refused batch that was certainly not written raises no exception:
the transaction continues without it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Set
from contextlib import contextmanager
from dataclasses import dataclass, field

from millstream.broker.client.client import Client
from millstream.broker.client.connection import Connection
from millstream.broker.client.errors import CommitInterrupted, TimedOut, Unreachable, check
from millstream.broker.client.offsets import CommittedOffset
from millstream.broker.wire.requests import produce_request
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.committed_offsets import (
    TxnOffsetCommitRequest,
    TxnOffsetCommitRequestPartition,
    TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
)
from millstream.protocol.messages.produce import ACKS_ALL, ProduceResponse
from millstream.protocol.messages.transactions import (
    AddOffsetsToTxnRequest,
    AddOffsetsToTxnResponse,
    AddPartitionsToTxnRequest,
    AddPartitionsToTxnResponse,
    AddPartitionsToTxnTopic,
    EndTxnRequest,
    EndTxnResponse,
    InitProducerIdRequest,
    InitProducerIdResponse,
)
from millstream.protocol.records import Record, build_batch

TRANSACTION_TIMEOUT_MS = 60_000
TRANSACTION_TIMEOUT_MS_MIN = 2_000
# The highest request versions that this producer sends. Later ones belong to the newer transaction protocol (KIP-890),
# or are only for requests between brokers.
PRODUCE_MAX_VERSION = 11
ADD_PARTITIONS_MAX_VERSION = 3
OFFSET_COMMIT_MAX_VERSION = 4
END_MAX_VERSION = 4
# The pause before a retry. After a transaction has ended, its markers take a few milliseconds.
RETRY_S = 0.01
# A Produce request's timeout, as a share of the client's. It is shorter, so that the leader can still answer and name
# the partitions whose followers are slow.
REPLICATION_SHARE = 0.75
SEQUENCE_MASK = 0x7FFF_FFFF

# The Produce errors that a broker returns before it appends anything. After other errors, the batch may be in the log.
NOT_WRITTEN = frozenset(
    {
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.INVALID_RECORD,
        ErrorCode.INVALID_TIMESTAMP,
        ErrorCode.INVALID_TOPIC_EXCEPTION,
        ErrorCode.MESSAGE_TOO_LARGE,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.POLICY_VIOLATION,
        ErrorCode.RECORD_LIST_TOO_LARGE,
        ErrorCode.TOPIC_AUTHORIZATION_FAILED,
        ErrorCode.UNSUPPORTED_COMPRESSION_TYPE,
        ErrorCode.UNSUPPORTED_FOR_MESSAGE_FORMAT,
    }
)
# The errors with which AddPartitionsToTxn refuses a single partition, and not the whole transaction.
NOT_ADDED = (ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)

# Encodes a batch for a producer id, its epoch and the sequence number of the first record. Returns the batch, and how
# many records it has.
EncodeBatch = Callable[[int, int, int], tuple[bytes, int]]


class BatchRefused(KafkaError):
    """The leader of `partition` has refused a batch.

    `also` has the errors of the other batches that were refused in the same attempt to send."""

    def __init__(self, code: ErrorCode, message: str, partition: TopicPartition) -> None:
        super().__init__(code, message)
        self.partition = partition
        self.also: list[BatchRefused] = []


class WriteTimedOut(TimedOut):
    """The leader of `partitions` has not answered. Their batches may have been written."""

    def __init__(self, message: str, partitions: list[TopicPartition]) -> None:
        super().__init__(message)
        self.partitions = partitions


@dataclass(slots=True)
class Written:
    """The offset of the first record of each batch that was written, and why the others were not."""

    offsets: dict[TopicPartition, int] = field(default_factory=dict)
    refused: dict[TopicPartition, BatchRefused] = field(default_factory=dict)

    def refuse(self, partition: TopicPartition, code: ErrorCode, message: str | None = None) -> None:
        self.refused[partition] = BatchRefused(code, message or code.name, partition)


class TransactionalProducer:
    """A transactional producer for one thread.

    A transaction begins with the first `write`. All methods raise ClientError or KafkaError."""

    # Only its timeout limits a transaction.
    is_full = False

    def __init__(self, client: Client, transactional_id: str, timeout_ms: int = TRANSACTION_TIMEOUT_MS) -> None:
        """Returns when the former producer with this id is fenced, and its open transaction has ended.

        `timeout_ms` is how long a transaction may take. It is halved until the cluster accepts it."""
        self.timeout_ms = timeout_ms
        self._client = client
        self._transactional_id = transactional_id
        self._sequences: dict[TopicPartition, int] = {}
        self._added: set[TopicPartition] = set()
        self._connection: Connection | None = None
        # The partitions that this transaction has written, and those whose leaders it need not look up.
        self._written: set[TopicPartition] = set()
        self._proven: set[TopicPartition] = set()
        # The coordinator of the last transaction, and the partitions that it has written.
        self._last: tuple[Connection | None, set[TopicPartition]] = None, set()
        self.producer_id, self._producer_epoch = client.retry(self._initialize, interval_s=RETRY_S)

    def add(self, partitions: Set[TopicPartition], needed: TopicPartition | None = None) -> Written:
        """Add partitions to the transaction. Those that cannot be added now are in `refused` of the result.

        If `needed` is among those, no partition is added."""
        written = Written()
        if new := set(partitions) - self._added:
            # Leave out partitions without a reachable leader, because the transaction could not end until they have
            # one.
            unproven = new - self._proven
            for one in unproven.difference(self._client.with_leader(unproven)):
                written.refuse(one, ErrorCode.LEADER_NOT_AVAILABLE, "the partition has no leader, or does not exist")
            for one, why in self._client.unreachable(unproven - written.refused.keys()).items():
                written.refuse(one, ErrorCode.NETWORK_EXCEPTION, why)
            self._client.retry(lambda: self._add(new, needed, written), interval_s=RETRY_S)
        return written

    def write(self, batches: Mapping[TopicPartition, EncodeBatch], *, extra_wait_s: float = 0.0) -> Written:
        """Write one batch to each partition. Raises BatchRefused if a refused one may be in the log nevertheless.

        `extra_wait_s` is added to the timeout of the client, for large batches on a slow link."""
        written = self.add(batches.keys())
        encoded = {
            one: encode(self.producer_id, self._producer_epoch, self._sequences.get(one, 0))
            for one, encode in batches.items()
            if one not in written.refused
        }
        sent: set[TopicPartition] = set()
        # A repeated batch has the same sequence number, so the broker writes it once.
        data = {one: batch for one, (batch, _) in encoded.items()}
        self._client.retry(lambda: self._send(data, written, sent, extra_wait_s))
        for one in written.offsets:
            self._sequences[one] = (self._sequences.get(one, 0) + encoded[one][1]) & SEQUENCE_MASK
        self._written.update(written.offsets)
        return written

    def commit(self) -> None:
        """Raises CommitInterrupted if the connection is lost during the commit, which may then have happened or not."""
        if self._added:
            self._client.retry(self._commit_on_one_connection, interval_s=RETRY_S)
            self._added.clear()
            self._last, self._connection, self._written = (self._connection, self._written), None, set()
            self._proven = set()

    def follow_last(self) -> None:
        """Begin the next transaction without looking up the coordinator and the leaders that have served the last one.

        That saves two round trips. Call it only right after `commit`, because nodes can fail during a pause."""
        self._connection, self._proven = self._last

    def commit_with_offsets(self, group: str, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        """Commit the transaction with offsets of a group, which may have members. Returns when they are in effect."""
        self._client.retry(lambda: self._add_group(group), interval_s=RETRY_S)
        self._client.retry(lambda: self._send_offsets(group, offsets))
        self._client.retry(lambda: self._commit(self._coordinator()), interval_s=RETRY_S)
        # The coordinator grants the next epoch only after it has written the markers.
        self.producer_id, self._producer_epoch = self._client.retry(self._initialize, interval_s=RETRY_S)
        self._added.clear()
        self._sequences.clear()

    def _initialize(self) -> tuple[int, int]:
        request = InitProducerIdRequest(transactional_id=self._transactional_id, transaction_timeout_ms=self.timeout_ms)
        response = self._coordinator().send(request, InitProducerIdResponse)
        is_too_long = response.error_code == ErrorCode.INVALID_TRANSACTION_TIMEOUT
        if is_too_long and self.timeout_ms > TRANSACTION_TIMEOUT_MS_MIN:
            self.timeout_ms //= 2
            return self._initialize()
        check(response.error_code, None, about=f"transactional id {self._transactional_id}")
        return response.producer_id, response.producer_epoch

    def _add(self, new: set[TopicPartition], needed: TopicPartition | None, written: Written) -> None:
        while needed not in written.refused and (partitions := new - written.refused.keys() - self._added):
            self._add_all(partitions, written)

    def _add_all(self, partitions: set[TopicPartition], written: Written) -> None:
        """Send AddPartitionsToTxn. If the coordinator refuses one partition, it adds none."""
        topics: dict[str, AddPartitionsToTxnTopic] = {}
        for topic, index in partitions:
            topics.setdefault(topic, AddPartitionsToTxnTopic(name=topic)).partitions.append(index)
        request = AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self._transactional_id,
            v3_and_below_producer_id=self.producer_id,
            v3_and_below_producer_epoch=self._producer_epoch,
            v3_and_below_topics=list(topics.values()),
        )
        response = self._coordinator().send(request, AddPartitionsToTxnResponse, max_version=ADD_PARTITIONS_MAX_VERSION)
        codes = {
            (answered.name, result.partition_index): ErrorCode(result.partition_error_code)
            for answered in response.results_by_topic_v3_and_below
            for result in answered.results_by_partition
        }
        refused = {one: code for one, code in codes.items() if code in NOT_ADDED and one in partitions}
        for one, code in refused.items():
            written.refuse(one, code)
        if not refused:
            for one, code in codes.items():
                check(code, None, about="{}-{}".format(*one))
            self._added |= partitions

    def _send(
        self, batches: Mapping[TopicPartition, bytes], written: Written, sent: set[TopicPartition], extra_wait_s: float
    ) -> None:
        """Send the batches that have no result yet.

        `sent` has the partitions of earlier attempts, whose batches may have been appended."""
        waiting = [one for one in batches if one not in written.offsets and one not in written.refused]
        for one in waiting:
            try:
                self._client.leader(*one)
            except KafkaError as error:
                raise BatchRefused(error.code, error.message or error.code.name, one) from None
        started = []
        # All leaders get their request before the first response is read, so that this takes one round trip.
        for connection, led in self._client.by_leader(waiting):
            request = produce_request(
                {one: batches[one] for one in led},
                acks=ACKS_ALL,
                timeout_ms=round(self._client.timeout_ms * REPLICATION_SHARE),
                transactional_id=self._transactional_id,
            )
            repeated = sent.intersection(led)
            sent.update(led)
            with _timeout_of(led):
                receive = connection.start(
                    request, ProduceResponse, max_version=PRODUCE_MAX_VERSION, extra_wait_s=extra_wait_s
                )
            started.append((led, repeated, receive))
        failures = []
        for led, repeated, receive in started:
            with _timeout_of(led):
                response = receive()
            for answered in response.responses:
                for result in answered.partition_responses:
                    one, code = (answered.name, result.index), ErrorCode(result.error_code)
                    if not code:
                        written.offsets[one] = result.base_offset
                    elif code in NOT_WRITTEN and one not in repeated:
                        written.refuse(one, code, result.error_message)
                    else:
                        failures.append(BatchRefused(code, result.error_message or code.name, one))
        if failures:
            failures[0].also = failures[1:]
            raise failures[0]

    def _add_group(self, group: str) -> None:
        request = AddOffsetsToTxnRequest(
            transactional_id=self._transactional_id,
            producer_id=self.producer_id,
            producer_epoch=self._producer_epoch,
            group_id=group,
        )
        check(self._coordinator().send(request, AddOffsetsToTxnResponse).error_code, None, about=f"group {group}")

    def _send_offsets(self, group: str, offsets: Mapping[TopicPartition, CommittedOffset]) -> None:
        topics: dict[str, TxnOffsetCommitRequestTopic] = {}
        for (topic, index), each in offsets.items():
            topics.setdefault(topic, TxnOffsetCommitRequestTopic(name=topic)).partitions.append(
                TxnOffsetCommitRequestPartition(
                    partition_index=index,
                    committed_offset=each.offset,
                    committed_leader_epoch=each.leader_epoch,
                    committed_metadata=each.metadata,
                )
            )
        request = TxnOffsetCommitRequest(
            transactional_id=self._transactional_id,
            group_id=group,
            producer_id=self.producer_id,
            producer_epoch=self._producer_epoch,
            topics=list(topics.values()),
        )
        coordinator = self._client.coordinator(group)
        response = coordinator.send(request, TxnOffsetCommitResponse, max_version=OFFSET_COMMIT_MAX_VERSION)
        for answered in response.topics:
            for result in answered.partitions:
                check(result.error_code, None, about=f"group {group} in {answered.name}-{result.partition_index}")

    def _commit_on_one_connection(self) -> None:
        """A request of a lost connection can arrive later, and would commit a part of the next transaction.

        So it is not repeated. The caller's next producer has another epoch, which fences it."""
        coordinator = self._coordinator()
        try:
            self._commit(coordinator)
        except TimedOut:
            raise
        except Unreachable as error:
            raise CommitInterrupted(f"it is not known whether a transaction was committed: {error}") from None

    def _commit(self, coordinator: Connection) -> None:
        request = EndTxnRequest(
            transactional_id=self._transactional_id,
            producer_id=self.producer_id,
            producer_epoch=self._producer_epoch,
            committed=True,
        )
        response = coordinator.send(request, EndTxnResponse, max_version=END_MAX_VERSION)
        check(response.error_code, None, about=f"cannot commit a transaction of {self._transactional_id}")

    def _coordinator(self) -> Connection:
        """The coordinator is looked up once for a transaction, and again after an error."""
        if self._connection is None or self._client.retrying or not self._connection.is_usable:
            self._connection = self._client.transaction_coordinator(self._transactional_id)
        return self._connection


@contextmanager
def _timeout_of(partitions: list[TopicPartition]) -> Iterator[None]:
    try:
        yield
    except TimedOut as error:
        raise WriteTimedOut(str(error), partitions) from None


def encode_records(
    records: list[Record], producer_id: int, producer_epoch: int, base_sequence: int
) -> tuple[bytes, int]:
    """Encode records as a transactional batch. The offsets of the records must count from 0.

    `partial(encode_records, records)` is an `EncodeBatch`, as `TransactionalProducer.write` takes it."""
    data = build_batch(
        records,
        producer_id=producer_id,
        producer_epoch=producer_epoch,
        base_sequence=base_sequence,
        transactional=True,
    )
    return data, len(records)
