"""A gap in a producer's sequences gets a retriable error if it may pass, and Kafka's error otherwise."""

from __future__ import annotations

import pytest
from support.log.batches import batch

from millstream.broker.metadata import PartitionChangeRecord
from millstream.broker.partition.sequence_gaps import ATTEMPTS_MAX, BATCHES_MAX, NEW_LEADER_MS, PASSING_MS_MAX
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages import produce

STORED, AGAIN, REPORTED = ErrorCode.NONE, ErrorCode.NOT_LEADER_OR_FOLLOWER, ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER


def produced(sequence, *, producer_id=7, epoch=0, value=b"x"):
    return batch(value, producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence % 2**31)


def send(partition, *sequences, **fields):
    return [partition.produce(produced(sequence, **fields), acks=1).error for sequence in sequences]


def refuse(partition, sequence, **fields):
    assert send(partition, sequence, value=bytes(2000), **fields) == [ErrorCode.MESSAGE_TOO_LARGE]


def started(node, topic="orders", first=0, replicas=(1, 2)):
    """The node leads, and has stored the sequence `first`."""
    partition = node.create(topic, replicas=replicas, isr=[1], min_isr=1, configs={"max.message.bytes": 1000})
    assert send(partition, first) == [STORED]
    return partition


def hand_over_and_back(partition):
    partition.change(leader=2, isr=[1, 2])
    partition.change(leader=1, isr=[1])
    return partition


# --- gaps that pass ------------------------------------------------------------------------------------------------


@pytest.mark.parametrize("first", [0, 2**31 - 2])
def test_gap_at_a_new_leader_closes_without_kafkas_error(scripted_node, first):
    orders = hand_over_and_back(started(scripted_node(), first=first))

    answers = send(orders, *(first + each for each in (1, 3, 4, 2, 5, 3, 4, 5)))

    assert answers == [STORED, AGAIN, AGAIN, STORED, AGAIN, STORED, STORED, STORED]
    assert len(orders.stored()) == 6


def test_gap_passes_when_the_leader_has_missed_an_epoch(scripted_node):
    orders = started(scripted_node())

    orders.node.decide(*(PartitionChangeRecord(orders.topic_id, 0, leader=each, isr=[each]) for each in (2, 1)))

    assert send(orders, 2, 1, 2) == [AGAIN, STORED, STORED]


def test_gap_passes_when_this_node_has_refused_the_missing_batch(scripted_node):
    orders = started(scripted_node())

    refuse(orders, 1)

    assert send(orders, 2, 3, 1, 2, 3) == [AGAIN, AGAIN, STORED, STORED, STORED]


def test_gap_passes_as_long_as_the_missing_batch_is_sent_and_refused(scripted_node):
    orders = started(scripted_node())

    for _ in range(ATTEMPTS_MAX + 1):
        refuse(orders, 1)
        assert send(orders, 2, 3) == [AGAIN, AGAIN]


def test_gap_passes_when_the_retry_of_the_batch_after_a_gap_is_refused(scripted_node):
    orders = started(scripted_node())
    refuse(orders, 1)
    assert send(orders, 2, 1) == [AGAIN, STORED]

    refuse(orders, 2)

    assert send(orders, 3) == [AGAIN]


def test_gap_passes_when_the_first_batch_of_a_new_epoch_was_refused(scripted_node):
    orders = started(scripted_node())

    refuse(orders, 0, epoch=1)

    assert send(orders, 1, 0, 1, epoch=1) == [AGAIN, STORED, STORED]


def test_each_partition_of_a_request_gets_its_own_answer_and_no_leader_is_named(scripted_node):
    node = scripted_node()
    hand_over_and_back(started(node, "moved"))
    started(node, "steady"), started(node, "whole")
    topics = [
        produce.TopicProduceData(name=name, partition_data=[produce.PartitionProduceData(records=produced(sequence))])
        for name, sequence in (("moved", 2), ("steady", 2), ("whole", 1))
    ]

    response = node.send(produce.ProduceRequest(acks=1, timeout_ms=1000, topic_data=topics), 11).response

    assert [topic.partition_responses[0].error_code for topic in response.responses] == [AGAIN, REPORTED, STORED]
    assert not response.node_endpoints


# --- gaps that are reported at once --------------------------------------------------------------------------------


def test_every_gap_is_reported_while_the_leader_stays(scripted_node):
    orders = started(scripted_node())

    assert send(orders, 3, 4, 1, 5, 5) == [REPORTED, REPORTED, STORED, REPORTED, REPORTED]


def test_gap_is_reported_when_the_same_leader_begins_an_epoch(scripted_node):
    orders = started(scripted_node())

    orders.change(leader=1)

    assert send(orders, 2) == [REPORTED]


def test_gap_is_reported_after_a_restart_of_the_only_replica(scripted_node):
    orders = started(scripted_node(), replicas=(1,))

    orders.node.kill()
    orders.node.start()

    assert send(orders, 2, 1) == [REPORTED, STORED]


def test_gap_is_reported_when_the_leader_is_no_longer_new(scripted_node):
    orders = hand_over_and_back(started(scripted_node()))

    orders.node.run(NEW_LEADER_MS / 1000 + 1)

    assert send(orders, 2) == [REPORTED]


def test_gap_is_reported_when_the_refused_batch_does_not_explain_it(scripted_node):
    orders = started(scripted_node())

    refuse(orders, 1)
    assert send(orders, 1, 3) == [STORED, REPORTED]
    refuse(orders, 2, producer_id=8)
    assert send(orders, 4) == [REPORTED]
    refuse(orders, 2, epoch=1)
    assert send(orders, 5) == [REPORTED]


def test_sequence_below_the_next_one_is_reported_by_a_new_leader(scripted_node):
    orders = hand_over_and_back(started(scripted_node(), first=5))

    assert send(orders, 3) == [REPORTED]


# --- gaps that last ------------------------------------------------------------------------------------------------


@pytest.fixture(params=["new leader", "refusal"])
def gapped(request, scripted_node):
    """A partition at which a gap after sequence 0 may pass."""
    orders = started(scripted_node())
    hand_over_and_back(orders) if request.param == "new leader" else refuse(orders, 1)
    return orders


@pytest.mark.parametrize("pipeline", [[2], [2, 3, 4, 5, 6]])
def test_gap_is_reported_when_the_producer_keeps_repeating_its_batches(gapped, pipeline):
    assert set(send(gapped, *pipeline * ATTEMPTS_MAX)) == {AGAIN}
    assert set(send(gapped, *pipeline * 2)) == {REPORTED}
    assert send(gapped, 1, 2) == [STORED, STORED]


def test_gap_is_reported_when_the_producer_keeps_sending_later_batches(gapped):
    assert send(gapped, *range(2, BATCHES_MAX + 4)) == [AGAIN] * BATCHES_MAX + [REPORTED] * 2


def test_gap_is_reported_to_a_slow_producer(gapped):
    assert send(gapped, 2) == [AGAIN]

    gapped.node.run(PASSING_MS_MAX / 1000 + 1)

    assert send(gapped, 3) == [REPORTED]
