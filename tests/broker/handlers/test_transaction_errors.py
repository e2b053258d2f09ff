"""Errors of coordinators become those that producers know or retry."""

from __future__ import annotations

import pytest
from support.log import batch

from millstream.broker.handlers.txn_offset_commit import coordinator_error
from millstream.broker.transactions.verification import describe_refusal, produce_error
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import PartitionProduceData, ProduceRequest, TopicProduceData


def test_offset_commit_looks_up_the_coordinator_again_when_its_disk_failed() -> None:
    """The error itself would end a transactional producer."""
    assert coordinator_error(ErrorCode.KAFKA_STORAGE_ERROR) is ErrorCode.NOT_COORDINATOR


@pytest.mark.parametrize(
    ("code", "expected"),
    [
        ("TRANSACTION_ABORTABLE", ["TRANSACTION_ABORTABLE"] * 3),
        ("PRODUCER_FENCED", ["INVALID_PRODUCER_EPOCH"] * 3),
        ("INVALID_PRODUCER_ID_MAPPING", ["INVALID_PRODUCER_ID_MAPPING"] * 3),
        ("CONCURRENT_TRANSACTIONS", ["NOT_ENOUGH_REPLICAS", "NOT_ENOUGH_REPLICAS", "CONCURRENT_TRANSACTIONS"]),
        ("COORDINATOR_NOT_AVAILABLE", ["NOT_ENOUGH_REPLICAS"] * 3),
    ],
)
def test_producer_gets_an_error_that_its_version_knows(code: str, expected: list[str]) -> None:
    assert [produce_error(ErrorCode[code], version).name for version in (10, 11, 12)] == expected


@pytest.mark.parametrize(
    ("code", "said"),
    [
        ("TRANSACTION_ABORTABLE", "is not open"),
        ("PRODUCER_FENCED", "epoch is outdated"),
        ("INVALID_PRODUCER_ID_MAPPING", "has expired"),
        ("CONCURRENT_TRANSACTIONS", "still completing"),
        ("NOT_COORDINATOR", "could not verify the transaction (NOT_COORDINATOR)"),
    ],
)
def test_message_of_a_failed_verification_names_its_cause(code: str, said: str) -> None:
    assert said in describe_refusal(ErrorCode[code])


def test_transactional_records_of_several_producers_in_one_request_are_refused(node) -> None:
    """Otherwise, the refusal of a fenced producer could affect the records of its successor."""
    topics = ("orders", "visits")
    partitions = [node.create(topic, replicas=[1], min_isr=1) for topic in topics]
    request = ProduceRequest(transactional_id="t", acks=-1, timeout_ms=1000)
    for epoch, topic in enumerate(topics):
        records = batch(b"x", producer_id=7, producer_epoch=epoch, base_sequence=0, transactional=True)
        data = [PartitionProduceData(index=0, records=records)]
        request.topic_data.append(TopicProduceData(name=topic, partition_data=data))

    response = node.call(request, version=9)

    answered = {topic.name: topic.partition_responses[0].error_code for topic in response.responses}
    assert answered == dict.fromkeys(topics, ErrorCode.INVALID_PRODUCER_ID_MAPPING)
    assert [partition.stored() for partition in partitions] == [[], []]
