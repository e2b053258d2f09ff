"""AlterPartition on the controller: which changes of an in-sync set it accepts."""

from __future__ import annotations

from typing import Any

import pytest
from support.processes.images import TOPIC_ID, change_of, cluster_of, epoch_of

from millstream.broker.config import BrokerConfig
from millstream.broker.controller.failed_replicas import FailedReplicas, Unwritable
from millstream.broker.controller.isr_changes import decide_isr_changes
from millstream.broker.controller.leadership import ANY_BROKER
from millstream.broker.metadata import MetadataImage, MetadataRecord
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.controller import (
    AlterPartitionRequest,
    AlterPartitionRequestPartitionData,
    AlterPartitionRequestTopicData,
    AlterPartitionResponsePartitionData,
    BrokerState,
)

LEADER_EPOCH, PARTITION_EPOCH = 5, 9


def cluster(**rest: object) -> MetadataImage:
    return cluster_of(
        4,
        partitions=[((1, 2, 3), (1, 2), 1)],
        leader_epoch=LEADER_EPOCH,
        partition_epoch=PARTITION_EPOCH,
        **rest,  # type: ignore[arg-type]
    )


def change(*isr: int, topic_id: bytes = TOPIC_ID, by: int = 1, **rest: Any) -> AlterPartitionRequest:
    """A request of the leader `by` for the in-sync replicas `isr`."""
    fields = {
        "leader_epoch": LEADER_EPOCH,
        "partition_epoch": PARTITION_EPOCH,
        "new_isr_with_epochs": [BrokerState(broker_id=node_id, broker_epoch=epoch_of(node_id)) for node_id in isr],
        **rest,
    }
    partition = AlterPartitionRequestPartitionData(**fields)
    topic = AlterPartitionRequestTopicData(topic_id=topic_id, partitions=[partition])
    return AlterPartitionRequest(broker_id=by, topics=[topic])


def decide(
    image: MetadataImage, request: AlterPartitionRequest
) -> tuple[list[MetadataRecord], AlterPartitionResponsePartitionData]:
    failed = FailedReplicas(image, BrokerConfig.from_properties({}), Unwritable(), ANY_BROKER)
    records, response = decide_isr_changes(image, request, failed)
    ((result,),) = [topic.partitions for topic in response.topics]
    return records, result


def refusal(image: MetadataImage, request: AlterPartitionRequest) -> int:
    records, result = decide(image, request)
    assert not records
    return result.error_code


def test_leader_adds_and_removes_in_sync_replicas() -> None:
    image = cluster()
    for isr in ((1, 2, 3), (1,)):
        records, answer = decide(image, change(*isr))
        now = change_of(image, records)
        assert now.isr == isr
        assert (answer.error_code, answer.leader_id, answer.leader_epoch) == (ErrorCode.NONE, 1, LEADER_EPOCH)
        assert (list(answer.isr), answer.partition_epoch) == (list(now.isr), now.partition_epoch)


def test_no_record_is_written_when_the_in_sync_set_stays_the_same() -> None:
    records, answer = decide(cluster(), change(2, 1))
    assert not records
    assert (answer.error_code, answer.partition_epoch) == (ErrorCode.NONE, PARTITION_EPOCH)


@pytest.mark.parametrize(
    ("change_request", "code"),
    [
        (change(1, 2, 3, topic_id=b"another-topic-id"), ErrorCode.UNKNOWN_TOPIC_ID),
        (change(1, 2, 3, partition_index=7), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION),
        (change(1, 2, 3, leader_epoch=LEADER_EPOCH - 1), ErrorCode.FENCED_LEADER_EPOCH),
        (change(1, 2, 3, partition_epoch=PARTITION_EPOCH - 1), ErrorCode.INVALID_UPDATE_VERSION),
        (change(1, 2, 3, leader_epoch=LEADER_EPOCH + 1), ErrorCode.NOT_CONTROLLER),
        (change(1, 2, 3, partition_epoch=PARTITION_EPOCH + 1), ErrorCode.NOT_CONTROLLER),
        (change(2, 3), ErrorCode.INVALID_REQUEST),
        (change(1, 4), ErrorCode.INVALID_REQUEST),
        (change(1, 1), ErrorCode.INVALID_REQUEST),
    ],
)
def test_invalid_change_is_refused(change_request: AlterPartitionRequest, code: ErrorCode) -> None:
    assert refusal(cluster(), change_request) == code


def test_change_is_refused_when_it_is_not_from_the_leader() -> None:
    assert refusal(cluster(), change(1, 2, 3, by=2)) == ErrorCode.INVALID_REQUEST


def test_replica_is_refused_when_it_is_fenced_or_shutting_down() -> None:
    assert refusal(cluster(fenced={3}), change(1, 2, 3)) == ErrorCode.INELIGIBLE_REPLICA
    assert refusal(cluster(shutting_down={3}), change(1, 2, 3)) == ErrorCode.INELIGIBLE_REPLICA


def test_replica_is_refused_when_it_restarted_after_catching_up() -> None:
    """KIP-903: it may have lost records."""
    request = change(1, 2, 3)
    request.topics[0].partitions[0].new_isr_with_epochs[2].broker_epoch = 7
    assert refusal(cluster(), request) == ErrorCode.INELIGIBLE_REPLICA


def test_reassignment_completes_when_the_last_added_replica_is_in_sync() -> None:
    image = cluster_of(4, partitions=[((3, 4, 2, 1), (1, 2, 3), 2, (3, 4), (1,))])
    request = change(1, 2, 3, 4, by=2, leader_epoch=0, partition_epoch=0)
    records, answer = decide(image, request)
    now = change_of(image, records)
    assert (now.replicas, now.isr, now.leader) == ((3, 4, 2), (2, 3, 4), 2)
    assert not now.adding_replicas and not now.removing_replicas
    assert (answer.error_code, now.leader_epoch) == (ErrorCode.NEW_LEADER_ELECTED, 1)


def test_leader_gets_an_error_when_a_completed_reassignment_removes_it() -> None:
    image = cluster_of(3, partitions=[((2, 3, 1), (1, 2), 1, (2, 3), (1,))])
    request = change(1, 2, 3, leader_epoch=0, partition_epoch=0)
    records, answer = decide(image, request)
    now = change_of(image, records)
    assert (now.replicas, now.leader, now.leader_epoch) == ((2, 3), 2, 1)
    assert answer.error_code == ErrorCode.NEW_LEADER_ELECTED


def test_added_replica_leads_when_its_change_completes_the_reassignment() -> None:
    image = cluster_of(4, partitions=[((4, 1), (1,), 1, (4,), (1,))])
    request = change(1, 4, leader_epoch=0, partition_epoch=0)
    records, _ = decide(image, request)
    now = change_of(image, records)
    assert (now.replicas, now.isr, now.leader) == ((4,), (4,), 4)
