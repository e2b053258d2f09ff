"""Collects the batches of a transaction, and sends them in one request to a Millstream cluster, which runs it.

It has the methods of `TransactionalProducer`. But `write` sends nothing, so only `commit` learns of refused batches and
of offsets. `handlers/write_round.py` describes why a repeated request stores nothing twice.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Set

from millstream.broker.client.client import Client
from millstream.broker.client.connection import Connection
from millstream.broker.client.errors import ClientError, check
from millstream.broker.client.transactional_producer import (
    REPLICATION_SHARE,
    BatchRefused,
    EncodeBatch,
    Written,
)
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.api_keys import PrivateApiKey
from millstream.protocol.messages.internal import RoundBatch, WriteRoundRequest, WriteRoundResponse

# The longest time that a round may need for the link.
TIMEOUT_MS = 900_000
# A round is full after so many calls of `write`. The cluster writes them one after another, while its consumers wait.
WRITES_MAX = 64


class RoundRefused(ClientError):
    """Nothing of the round was stored, and the producer can go on.

    `refusals` has the refused batches, each with the number of its call of `write`. The first call has number 0."""

    def __init__(self, refusals: list[tuple[int, BatchRefused]]) -> None:
        super().__init__(str(refusals[0][1]))
        self.refusals = refusals


def round_producer(client: Client, transactional_id: str) -> RoundProducer | None:
    """None if the cluster writes no rounds. Otherwise the former producer with this id is fenced.

    Raises ClientError or KafkaError."""
    if PrivateApiKey.WRITE_ROUND not in client.retry(client.any).api_versions:
        return None
    try:
        return RoundProducer(client, transactional_id)
    except KafkaError as error:
        if error.code is not ErrorCode.UNSUPPORTED_VERSION:
            raise
        return None  # some of its nodes run an older release


class RoundProducer:
    """For one thread. All methods raise ClientError or KafkaError."""

    timeout_ms = TIMEOUT_MS

    def __init__(self, client: Client, transactional_id: str) -> None:
        self._client = client
        self._transactional_id = transactional_id
        self._coordinator: Connection | None = None
        self._producer_id = self._producer_epoch = -1
        # The round so far. Each batch has the number of its call of `write`, and the result of that call.
        self._batches: list[tuple[int, Written, RoundBatch]] = []
        self._write_count = 0
        self._sequences: Counter[TopicPartition] = Counter()
        self._extra_wait_s = 0.0
        self._send([], 0.0)

    @property
    def is_full(self) -> bool:
        return self._write_count >= WRITES_MAX

    def add(self, partitions: Set[TopicPartition], needed: TopicPartition | None = None) -> Written:
        """The cluster adds the partitions to the transaction, so none is refused yet."""
        return Written()

    def write(self, batches: Mapping[TopicPartition, EncodeBatch], *, extra_wait_s: float = 0.0) -> Written:
        """Add one batch for each partition to the round. The offsets of the result are -1 until `commit` returns."""
        written = Written(offsets=dict.fromkeys(batches, -1))
        for partition, encode in batches.items():
            records, count = encode(self._producer_id, self._producer_epoch, self._sequences[partition])
            batch = RoundBatch(topic=partition[0], partition=partition[1], records=records)
            self._batches.append((self._write_count, written, batch))
            self._sequences[partition] += count
        self._write_count += 1
        self._extra_wait_s = max(self._extra_wait_s, extra_wait_s)
        return written

    def commit(self) -> None:
        """Send the round. Its last batch must be for the table of the mirror. Raises RoundRefused."""
        batches, extra_wait_s = self._batches, self._extra_wait_s
        self._batches, self._write_count, self._extra_wait_s = [], 0, 0.0
        self._sequences.clear()  # KIP-360: a new epoch starts at sequence 0
        response = self._send([batch for _, _, batch in batches], extra_wait_s)
        refusals = []
        for (number, written, batch), result in zip(batches, response.results, strict=True):
            partition, code = (batch.topic, batch.partition), ErrorCode(result.error_code)
            written.offsets[partition] = result.base_offset
            if code:
                refusals.append((number, BatchRefused(code, result.error_message or code.name, partition)))
        if refusals:
            raise RoundRefused(refusals)

    def follow_last(self) -> None:
        """Nothing is looked up between two rounds anyway."""

    def _send(self, batches: list[RoundBatch], extra_wait_s: float) -> WriteRoundResponse:
        request = WriteRoundRequest(
            transactional_id=self._transactional_id,
            producer_id=self._producer_id,
            producer_epoch=self._producer_epoch,
            timeout_ms=round(self._client.timeout_ms * REPLICATION_SHARE),
            batches=batches,
        )

        def send() -> WriteRoundResponse:
            if self._coordinator is None or self._client.retrying or not self._coordinator.is_usable:
                self._coordinator = self._client.transaction_coordinator(self._transactional_id)
            if PrivateApiKey.WRITE_ROUND not in self._coordinator.api_versions:
                raise KafkaError(ErrorCode.UNSUPPORTED_VERSION, "the coordinator runs an older release")
            response = self._coordinator.send(request, WriteRoundResponse, extra_wait_s=extra_wait_s)
            check(response.error_code, response.error_message, about=f"transactional id {self._transactional_id}")
            return response

        response = self._client.retry(send)
        self._producer_id, self._producer_epoch = response.producer_id, response.producer_epoch
        return response
