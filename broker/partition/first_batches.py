"""Keeps a batch of an idempotent producer from overtaking an earlier one while its partition has no state for it.

A first sequence above 0 has two explanations:

- The batch was sent right after one that failed. If it were appended, the earlier one could never be, and librdkafka
  would report that one as delivered (KAFKA-15591).
- The partition no longer knows the producer: the state has expired, or the topic was created again, restored or
  mirrored. The batch must be appended, as in Kafka.

No error is safe for all clients, so the second case must not get one:

| client | after a retriable error | can overtake |
|---|---|---|
| librdkafka | repeats the partition's batches from the oldest | at one broker: it drains before it changes brokers |
| Java, kafka-python | the same | also at a new leader, and then reports the earlier batch as failed |
| franz-go, sarama, aiokafka | repeats the batch | no: a first batch is the only one in flight |
| KafkaJS | reuses the sequences of the whole request, and partitions its records again | no |

KafkaJS thus loses records that were stored beside the refused batch. OUT_OF_ORDER_SEQUENCE_NUMBER ends librdkafka.

So a batch is refused only on evidence: the producer's previous batch at this node had a lower sequence, and the log
lacks it. A producer that repeats a batch, or goes back, has sent its oldest one. Nothing of this is stored.
"""

from __future__ import annotations

from collections import OrderedDict
from contextlib import suppress
from typing import NamedTuple

from millstream.broker.log import PartitionLog, earlier_batch_missing, is_later_sequence
from millstream.protocol.errors import KafkaError
from millstream.protocol.records import BatchHeader, peek_batch_header

# A node remembers one batch for each producer and partition, and at most this many. It forgets the oldest first: a
# batch matters only until its producer has the response.
REMEMBERED_MAX = 10_000


class _Previous(NamedTuple):
    producer_epoch: int
    base_sequence: int
    # The end of the local log when the batch arrived. The producer's later records are not below it.
    log_end_offset: int


class FirstBatches:
    """The latest batches that this node has refused, or has accepted as the first of their producer.

    An accepted one counts, too, because a change of leaders can truncate it."""

    def __init__(self) -> None:
        # By topic, partition and producer id. The topic is its id, or its name if this node did not know it yet.
        self._previous: OrderedDict[tuple[bytes | str, int, int], _Previous] = OrderedDict()

    def check(self, log: PartitionLog, header: BatchHeader) -> None:
        """Check a batch of a producer whose next sequence `log` does not know. Raises KafkaError if it overtakes."""
        by_name = self._previous.pop((log.topic, log.partition, header.producer_id), None)
        previous = self._previous.get((log.topic_id, log.partition, header.producer_id), by_name)
        self._remember(log.topic_id, log.partition, header, log.log_end_offset)
        if previous is None or previous.producer_epoch != header.producer_epoch:
            return
        is_later = is_later_sequence(header.base_sequence, previous.base_sequence)
        may_have_expired = previous.log_end_offset < log.producer_states.old_until
        if is_later and not may_have_expired:
            raise earlier_batch_missing(header)

    def latest_sequence(self, log: PartitionLog, header: BatchHeader) -> int | None:
        """The base sequence of the batch that is remembered for the producer and epoch of `header`, if there is one."""
        by_name = self._previous.get((log.topic, log.partition, header.producer_id))
        previous = self._previous.get((log.topic_id, log.partition, header.producer_id), by_name)
        if previous is None or previous.producer_epoch != header.producer_epoch:
            return None
        return previous.base_sequence

    def refused(self, topic: bytes | str, index: int, records: bytes | memoryview, log_end_offset: int) -> None:
        """Remember a client's batch that was not appended, for any reason."""
        with suppress(KafkaError):  # without a valid header, the batch has no producer
            header = peek_batch_header(records, 0)
            if header.producer_id >= 0:
                self._remember(topic, index, header, log_end_offset)

    def _remember(self, topic: bytes | str, index: int, header: BatchHeader, log_end_offset: int) -> None:
        key = topic, index, header.producer_id
        self._previous[key] = _Previous(header.producer_epoch, header.base_sequence, log_end_offset)
        self._previous.move_to_end(key)
        if len(self._previous) > REMEMBERED_MAX:
            self._previous.popitem(last=False)
