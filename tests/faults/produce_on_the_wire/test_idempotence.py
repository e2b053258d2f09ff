"""Idempotent producers: duplicates are recognised, and sequences stay in order.

The codes were compared with Apache Kafka 4.3.1. If a code differs on purpose, the test says why. To compare again, set
MILLSTREAM_COMPARE_WITH=host:port.
"""

from __future__ import annotations

import pytest
from support.faults.produced import values
from support.faults.wire import Wire, produce_request
from support.log.batches import records_of

from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import ProduceRequest


class IdempotentProducer:
    """Sends batches with explicit sequence numbers."""

    def __init__(self, wire: Wire, topic: str) -> None:
        self.wire, self.topic = wire, topic
        self.producer_id, self.epoch = wire.new_producer_id()

    def send(self, sequence: int, *items: bytes, epoch_step: int = 0) -> tuple[ErrorCode, int]:
        answer = self.wire.produce(
            self.topic,
            values(
                *(items or (b"x",)),
                producer_id=self.producer_id,
                producer_epoch=self.epoch + epoch_step,
                base_sequence=sequence,
            ),
        )
        return ErrorCode(answer.error_code), answer.base_offset


@pytest.fixture
def producer(wire: Wire, topic: str) -> IdempotentProducer:
    return IdempotentProducer(wire, topic)


def test_duplicate_batch_gets_its_original_offset_and_is_stored_once(producer: IdempotentProducer) -> None:
    for sequence in range(6):
        assert producer.send(sequence) == (ErrorCode.NONE, sequence)
    # A partition remembers the last five batches of a producer. Older duplicates are out of order.
    assert [producer.send(sequence) for sequence in (5, 1, 3)] == [(ErrorCode.NONE, n) for n in (5, 1, 3)]
    assert producer.send(0) == (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1)
    assert producer.send(6) == (ErrorCode.NONE, 6)


def test_batch_is_out_of_order_when_its_sequences_leave_a_gap_or_overlap(producer: IdempotentProducer) -> None:
    assert producer.send(0, b"a", b"b") == (ErrorCode.NONE, 0)
    assert producer.send(5) == (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1)
    assert producer.send(1) == (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1)
    assert producer.send(2) == (ErrorCode.NONE, 2)


def test_new_producer_epoch_starts_at_sequence_0_and_fences_the_old_epoch(producer: IdempotentProducer) -> None:
    """KIP-360."""
    assert producer.send(0) == (ErrorCode.NONE, 0)
    assert producer.send(3, epoch_step=1) == (ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1)
    assert producer.send(0, epoch_step=1) == (ErrorCode.NONE, 1)
    assert producer.send(1) == (ErrorCode.INVALID_PRODUCER_EPOCH, -1)


def test_any_sequence_is_accepted_from_an_unknown_producer(producer: IdempotentProducer) -> None:
    """KIP-360: retention may have deleted the producer's records and state. It must be able to continue."""
    assert producer.send(7) == (ErrorCode.NONE, 0)
    assert producer.send(8) == (ErrorCode.NONE, 1)


def test_sequence_continues_at_0_after_the_largest_int32(producer: IdempotentProducer) -> None:
    assert producer.send(2**31 - 2) == (ErrorCode.NONE, 0)
    assert producer.send(2**31 - 1) == (ErrorCode.NONE, 1)
    assert producer.send(0) == (ErrorCode.NONE, 2)
    assert producer.send(2**31 - 1) == (ErrorCode.NONE, 1)


def test_pipelined_duplicates_get_the_offset_of_the_first_batch(wire: Wire, topic: str) -> None:
    """The duplicates arrive before the first batch is durable."""
    producer_id, epoch = wire.new_producer_id()
    data = values(b"once", producer_id=producer_id, producer_epoch=epoch, base_sequence=0)
    ids = [wire.send(produce_request(topic, {0: data}), 9) for _ in range(3)]
    answers = [wire.receive(ProduceRequest, 9, sent).responses[0].partition_responses[0] for sent in ids]
    assert [(answer.error_code, answer.base_offset) for answer in answers] == [(0, 0)] * 3
    assert [record.value for record in records_of(wire.fetch(topic).records)] == [b"once"]
