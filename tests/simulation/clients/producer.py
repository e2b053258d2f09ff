"""An idempotent producer that retries, and a producer that sends each batch only once."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    TopicProduceData,
)
from millstream.protocol.messages.transactions import InitProducerIdRequest
from millstream.protocol.records import Compression, Header, Record, build_batch
from simulation.clients.client import REQUEST_TIMEOUT_S, Client, ClientContext
from simulation.clients.connection import Disconnected, NeverSent, Pending
from simulation.invariants.history import Outcome, Send

# Kafka's limit for idempotent producers, because the broker remembers five batches.
IN_FLIGHT_MAX = 5
RECORDS_PER_BATCH_MAX = 3
TIMESTAMP_MS = 1_700_000_000_000
PRODUCE_VERSIONS = (9, 12, 13)  # with flexible fields; with the current leader; with topic ids
BROKER_TIMEOUT_S = REQUEST_TIMEOUT_S - 1.0

# The batch was rejected before it was appended.
REJECTIONS = frozenset(
    {
        ErrorCode.CORRUPT_MESSAGE,
        ErrorCode.INVALID_RECORD,
        ErrorCode.MESSAGE_TOO_LARGE,
        ErrorCode.NOT_ENOUGH_REPLICAS,
        ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
    }
)


class Producer(Client):
    """The base class of producers. Values are unique, and each request contains one batch.

    The partitions are written concurrently. `batches_max` applies to each of them.
    """

    def __init__(
        self,
        name: str,
        context: ClientContext,
        partitions: Sequence[TopicPartition],
        *,
        pause_s: float = 0.1,
        batches_max: int = 1_000_000,
    ) -> None:
        super().__init__(name, context)
        self.partitions = list(partitions)
        self.pause_s = pause_s
        self.batches_max = batches_max
        self.version = self.rng.choice(PRODUCE_VERSIONS)
        self.transactional_id: str | None = None
        self._values = 0

    async def run(self) -> None:
        async with asyncio.TaskGroup() as tasks:
            for partition in self.partitions:
                tasks.create_task(self.run_partition(partition), name=f"{self.name}-{partition[0]}-{partition[1]}")
        self.close()

    async def run_partition(self, partition: TopicPartition) -> None:
        raise NotImplementedError

    def new_values(self) -> tuple[bytes, ...]:
        count = self.rng.randint(1, RECORDS_PER_BATCH_MAX)
        first, self._values = self._values, self._values + count
        padding = b"." * self.rng.choice((0, 0, 20, 300))
        return tuple(f"{self.name} {number} ".encode() + padding for number in range(first, self._values))

    def headers_of(self, value: bytes) -> list[Header]:
        """The headers of the record with this value."""
        return []

    async def send(self, partition: TopicPartition, records: bytes) -> Pending:
        """Send to the current leader. Raises NeverSent."""
        leader = self.leader_of(partition)
        if leader is None:
            raise NeverSent("it has no leader")
        topic, index = partition
        topic_id = self.topic_ids[topic]
        connection = await self.connection_to_node(leader[0])
        data = PartitionProduceData(index=index, records=records)
        topic_data = TopicProduceData(name=topic, topic_id=topic_id, partition_data=[data])
        request = ProduceRequest(
            transactional_id=self.transactional_id,
            acks=-1,
            timeout_ms=int(BROKER_TIMEOUT_S * 1000),
            topic_data=[topic_data],
        )
        return connection.send(request, version=self.version)

    async def response_to(self, pending: Pending) -> PartitionProduceResponse:
        """Raises Disconnected."""
        response = await pending.answer(within_s=REQUEST_TIMEOUT_S)
        [answer] = response.responses[0].partition_responses
        assert isinstance(answer, PartitionProduceResponse)
        return answer


class IdempotentProducer(Producer):
    """Uses acks=all and several batches in flight in each partition. Retries each batch until it is acknowledged."""

    async def run_partition(self, partition: TopicPartition) -> None:
        await _PartitionProducer(self, partition).run()


@dataclass(slots=True)
class _Batch:
    send: Send
    records: bytes


class _PartitionProducer:
    """Sends batches to one partition in order, with its own producer id."""

    def __init__(self, producer: Producer, partition: TopicPartition) -> None:
        self._producer = producer
        self._topic_partition = partition
        self._rng = producer.rng
        self._in_flight_max = self._rng.randint(1, IN_FLIGHT_MAX)
        self._producer_id, self._epoch, self._next_sequence = -1, 0, 0
        self._unacknowledged: list[_Batch] = []

    async def run(self) -> None:
        producer = self._producer
        await producer.retry("to get a producer id", self._init_producer_id)
        made = 0
        while not producer.is_stopping and made < producer.batches_max:
            burst = min(self._rng.randint(1, self._in_flight_max), producer.batches_max - made)
            if self._rng.random() < 0.05:
                # As a producer does after it gave up on a batch (KIP-360). Nothing is in flight here.
                self._epoch, self._next_sequence = self._epoch + 1, 0
                if self._epoch > 1:  # as after a restart of the program
                    await producer.retry("to get a producer id", self._init_producer_id)
            self._unacknowledged = [self._new_batch() for _ in range(burst)]
            made += burst
            await producer.retry(
                f"to send {self._unacknowledged[0].send.values[0]!r} to {self._topic_partition}", self._send
            )
            await producer.pause(self._rng.expovariate(1 / producer.pause_s))

    async def _init_producer_id(self) -> str | None:
        connection = await self._producer.connection_to(self._producer.any_address())
        request = InitProducerIdRequest(transactional_id=None, transaction_timeout_ms=60_000)
        response = await connection.call(request, version=4, within_s=REQUEST_TIMEOUT_S)
        if response.error_code != ErrorCode.NONE:
            return ErrorCode(response.error_code).name
        self._producer_id, self._epoch = response.producer_id, response.producer_epoch
        self._producer.history.producer_ids.append((self._producer.name, self._topic_partition, response.producer_id))
        return None

    def _new_batch(self) -> _Batch:
        values = self._producer.new_values()
        records = build_batch(
            [
                Record(offset, TIMESTAMP_MS, value.rstrip(b"."), value, self._producer.headers_of(value))
                for offset, value in enumerate(values)
            ],
            compression=self._rng.choice((Compression.NONE, Compression.NONE, Compression.NONE, Compression.LZ4)),
            producer_id=self._producer_id,
            producer_epoch=self._epoch,
            base_sequence=self._next_sequence,
        )
        self._next_sequence += len(values)
        return _Batch(self._producer.history.begin_send(self._producer.name, self._topic_partition, values), records)

    async def _send(self) -> str | None:
        """Send all unacknowledged batches in order. Returns None when all of them are acknowledged."""
        producer = self._producer
        await producer.wait_for_leader(self._topic_partition)
        refused: list[str] = []
        under_way: list[tuple[_Batch, Pending]] = []
        leader = producer.leader_of(self._topic_partition)
        for batch in self._unacknowledged:
            if producer.leader_of(self._topic_partition) != leader:
                # As librdkafka does, this waits for the batches at the former leader before it sends to the new one.
                refused.append("its leader has changed")
                break
            try:
                under_way.append((batch, await producer.send(self._topic_partition, batch.records)))
            except NeverSent as error:
                # Later batches must not overtake this one on a new connection.
                refused.append(str(error))
                break
        for batch, pending in under_way:
            try:
                answer = await producer.response_to(pending)
            except Disconnected as error:
                refused.append(str(error))
                continue
            if answer.error_code in (ErrorCode.NONE, ErrorCode.DUPLICATE_SEQUENCE_NUMBER):
                # As librdkafka does, this takes the earlier batches for stored, too: their sequences came before.
                while (earlier := self._unacknowledged.pop(0)) is not batch:
                    producer.history.end_send(earlier.send, Outcome.ACKNOWLEDGED, -1)
                offset = answer.base_offset if answer.error_code == ErrorCode.NONE else -1
                producer.history.end_send(batch.send, Outcome.ACKNOWLEDGED, offset)
            else:
                if not refused:  # after a refused batch, the next ones are out of order
                    producer.history.add_error(producer.name, self._topic_partition, ErrorCode(answer.error_code))
                refused.append(ErrorCode(answer.error_code).name)
        if self._unacknowledged:
            producer.forget_leader(self._topic_partition)
            return refused[0]
        return None


class NonIdempotentProducer(Producer):
    """Uses acks=all without a producer id, and sends each batch only once."""

    async def run_partition(self, partition: TopicPartition) -> None:
        made = 0
        while not self.is_stopping and made < self.batches_max:
            await self.wait_for_leader(partition)
            made += 1
            await self.send_once(partition)
            await self.pause(self.rng.expovariate(1 / self.pause_s))

    async def send_once(self, partition: TopicPartition) -> None:
        values = self.new_values()
        records = build_batch([Record(offset, TIMESTAMP_MS, None, value, []) for offset, value in enumerate(values)])
        if self.rng.random() < 0.05:
            # A damaged batch with a wrong checksum. Brokers must reject it.
            records = records[:-1] + bytes([records[-1] ^ 0x55])
        send = self.history.begin_send(self.name, self.recorded_partition(partition), values, is_idempotent=False)
        outcome, base_offset = await self._outcome(partition, records)
        self.history.end_send(send, outcome, base_offset)
        if outcome is not Outcome.ACKNOWLEDGED:
            self.forget_leader(partition)

    def recorded_partition(self, partition: TopicPartition) -> TopicPartition:
        return partition

    async def _outcome(self, partition: TopicPartition, records: bytes) -> tuple[Outcome, int]:
        try:
            answer = await self.response_to(await self.send(partition, records))
        except NeverSent:
            return Outcome.FAILED, -1
        except Disconnected:
            return Outcome.UNKNOWN, -1
        if answer.error_code == ErrorCode.NONE:
            return Outcome.ACKNOWLEDGED, answer.base_offset
        return (Outcome.FAILED if answer.error_code in REJECTIONS else Outcome.UNKNOWN), -1
