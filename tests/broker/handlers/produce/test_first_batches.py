"""With which batch a producer may begin, if its partition has no state for it."""

from __future__ import annotations

import errno

import pytest
from support.log import batch
from support.log.batches import NOW_MS
from support.processes.raw_client import produce_request

from millstream.broker.event_loop.slices import finish
from millstream.broker.metadata import PartitionChangeRecord, PartitionRecord, RemoveTopicRecord, TopicRecord
from millstream.broker.partition.first_batches import REMEMBERED_MAX
from millstream.protocol import ErrorCode

TOPIC_ID = b"\xf0" * 16
STORED = "stored"
OVERTAKES = "NOT_ENOUGH_REPLICAS"


@pytest.fixture
def node(scripted_node):
    return scripted_node({"auto.create.topics.enable": "false"}, peers=[2])


def create(node, *, replicas=(1,), topic_id=TOPIC_ID):
    partition = PartitionRecord(topic_id, 0, list(replicas), list(replicas), replicas[0], 0, 0)
    node.decide(TopicRecord("orders", topic_id), partition)


def lead(node):
    node.decide(PartitionChangeRecord(TOPIC_ID, 0, replicas=[1], isr=[1], leader=1))


def produced(sequence, *, producer_id=7, epoch=0, value=b"x"):
    return batch(value, producer_id=producer_id, producer_epoch=epoch, base_sequence=sequence)


def send(node, sequence, *, version=8, **fields):
    request = produce_request("orders", produced(sequence, **fields), acks=-1)
    request.topic_data[0].topic_id = TOPIC_ID
    code = node.call(request, version).responses[0].partition_responses[0].error_code
    return ErrorCode(code).name if code else STORED


def refuse(node, sequence, **fields):
    assert send(node, sequence, value=bytes(2_000_000), **fields) == "MESSAGE_TOO_LARGE"


def expire(node):
    log = node.log("orders")
    for now_ms in (NOW_MS, NOW_MS + 1000):
        finish(log.expire_producers(now_ms, 1000, now_ms))
    assert not list(log.producers())


# --- batches that overtake -----------------------------------------------------------------------------------------


@pytest.mark.parametrize("first", [0, 41, 2**31 - 1])
def test_later_batches_wait_as_long_as_the_oldest_is_refused(node, first):
    create(node)
    later = [(first + number) % 2**31 for number in range(1, 5)]
    for _ in range(2):
        refuse(node, first)
        assert {send(node, sequence) for sequence in later} == {OVERTAKES}
    assert {send(node, sequence) for sequence in (first, *later)} == {STORED}


@pytest.mark.parametrize("version", [8, 13])
def test_batch_waits_when_the_first_came_before_the_topic(node, version):
    assert send(node, 0, version=version).startswith("UNKNOWN_TOPIC")
    create(node)
    assert [send(node, sequence, version=version) for sequence in (1, 0, 1)] == [OVERTAKES, STORED, STORED]


@pytest.mark.parametrize("replicas", [(2,), (2, 1)], ids=["no replica", "follower"])
def test_batch_waits_when_the_first_came_before_the_leadership(node, replicas):
    create(node, replicas=replicas)
    assert send(node, 0) == "NOT_LEADER_OR_FOLLOWER"
    lead(node)
    assert [send(node, sequence) for sequence in (1, 0, 1)] == [OVERTAKES, STORED, STORED]


def test_batch_waits_when_the_first_was_accepted_and_then_dropped(node):
    create(node)
    assert send(node, 0, producer_id=1) == STORED
    node.disk.fail("write", errno.ENOSPC, path_part="orders-0")
    assert send(node, 0) == "KAFKA_STORAGE_ERROR"
    assert [send(node, sequence) for sequence in (1, 0, 1)] == [OVERTAKES, STORED, STORED]


def test_batch_of_an_expired_producer_waits_when_an_earlier_one_was_refused(node):
    create(node)
    send(node, 0)
    expire(node)
    refuse(node, 1)
    assert [send(node, sequence) for sequence in (2, 1, 2)] == [OVERTAKES, STORED, STORED]


# --- batches that do not -------------------------------------------------------------------------------------------


def test_unknown_producer_begins_with_any_sequence(node):
    create(node)
    refuse(node, 0, producer_id=1)
    assert send(node, 41) == STORED


def test_expired_producer_goes_on_although_a_batch_of_it_was_refused_long_ago(node):
    create(node)
    refuse(node, 0)
    assert send(node, 0) == STORED
    refuse(node, 1)
    assert send(node, 1) == STORED
    expire(node)
    assert send(node, 2) == STORED


def test_producer_goes_on_when_its_topic_was_created_again(node):
    create(node, replicas=(2,))
    assert send(node, 0) == "NOT_LEADER_OR_FOLLOWER"
    node.decide(RemoveTopicRecord(TOPIC_ID))
    create(node, topic_id=b"\xf1" * 16)
    assert send(node, 1) == STORED


def test_producer_goes_on_when_it_has_given_up_its_first_batch(node):
    create(node)
    refuse(node, 0)
    assert [send(node, sequence) for sequence in (1, 2, 1, 2)] == [OVERTAKES, OVERTAKES, STORED, STORED]


def test_refusal_in_another_epoch_holds_no_batch_back(node):
    create(node)
    refuse(node, 0)
    assert send(node, 1, epoch=1) == STORED


def test_oldest_refusal_is_forgotten_at_the_limit(node):
    create(node)
    for producer_id in range(REMEMBERED_MAX + 1):
        node.services.partitions.batch_refused("orders", 0, produced(0, producer_id=producer_id))
    assert [send(node, 1, producer_id=producer_id) for producer_id in (1, 0)] == [OVERTAKES, STORED]
