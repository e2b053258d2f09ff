"""AlterPartition on the controller: validates and applies in-sync set changes of leaders (KIP-497, KIP-841, KIP-903).

Pure: gets the image and the request of one leader; returns records and the response. Error codes are those of Kafka's
ReplicationControlManager. A leader with older metadata than the controller gets FENCED_LEADER_EPOCH or
INVALID_UPDATE_VERSION. If the leader's metadata is newer, this controller was replaced, and answers NOT_CONTROLLER.
A change that adds the last missing replica of a reassignment completes the reassignment. If that would replace a
leader that has not handed over, the change gets OPERATION_NOT_ATTEMPTED, and the leader proposes it again.
A new member that cannot write is left out (`failed_replicas.py`).
"""

from __future__ import annotations

from millstream.broker.controller.failed_replicas import FailedReplicas
from millstream.broker.controller.leadership import MayReplace, any_leader, lacks_handover
from millstream.broker.controller.reassignment import completed
from millstream.broker.metadata import MetadataImage, MetadataRecord, PartitionChangeRecord, PartitionImage
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.controller import (
    AlterPartitionRequest,
    AlterPartitionRequestPartitionData,
    AlterPartitionResponse,
    AlterPartitionResponsePartitionData,
    AlterPartitionResponseTopicData,
)


def decide_isr_changes(
    image: MetadataImage, request: AlterPartitionRequest, failed: FailedReplicas, may_replace: MayReplace = any_leader
) -> tuple[list[MetadataRecord], AlterPartitionResponse]:
    """Returns the records and the response for an AlterPartition request.

    The caller converts older requests to version 3. If the request changes a partition twice, the second change gets
    INVALID_REQUEST."""
    records: list[MetadataRecord] = []
    response = AlterPartitionResponse()
    changed: set[tuple[bytes, int]] = set()
    for topic in request.topics:
        results = AlterPartitionResponseTopicData(topic_id=topic.topic_id)
        response.topics.append(results)
        for change in topic.partitions:
            key = (topic.topic_id, change.partition_index)
            error = ErrorCode.INVALID_REQUEST
            if key not in changed:
                error = _refusal(image, request.broker_id, topic.topic_id, change)
            if error is not ErrorCode.NONE:
                results.partitions.append(_failed(change, error))
                continue
            changed.add(key)
            partition = image.topics_by_id[topic.topic_id].partitions[change.partition_index]
            proposed = [replica.broker_id for replica in change.new_isr_with_epochs]
            isr = failed.admitted(topic.topic_id, partition, proposed)
            if isr != proposed and set(isr) == set(partition.isr):
                results.partitions.append(_failed(change, ErrorCode.INELIGIBLE_REPLICA))
                continue
            record = completed(image, topic.topic_id, partition, isr)
            if record is not None and lacks_handover(partition, record, may_replace):
                results.partitions.append(_failed(change, ErrorCode.OPERATION_NOT_ATTEMPTED))
                continue
            if record is None and set(isr) != set(partition.isr):
                record = PartitionChangeRecord(*key, isr=isr)
            if record is not None:
                records.append(record)
            results.partitions.append(_result(change, partition, isr, record))
    return records, response


def _failed(change: AlterPartitionRequestPartitionData, error: ErrorCode) -> AlterPartitionResponsePartitionData:
    return AlterPartitionResponsePartitionData(partition_index=change.partition_index, error_code=error)


def _result(
    change: AlterPartitionRequestPartitionData,
    partition: PartitionImage,
    isr: list[int],
    record: PartitionChangeRecord | None,
) -> AlterPartitionResponsePartitionData:
    """The partition's state after `record`."""
    if record is not None and record.leader is not None:
        # This change completed a reassignment, which also moved the leadership.
        return _failed(change, ErrorCode.NEW_LEADER_ELECTED)
    return AlterPartitionResponsePartitionData(
        partition_index=change.partition_index,
        leader_id=partition.leader,
        leader_epoch=partition.leader_epoch,
        isr=isr if record is None else list(record.isr or isr),
        partition_epoch=partition.partition_epoch + (record is not None),
    )


def _refusal(
    image: MetadataImage, broker_id: int, topic_id: bytes, change: AlterPartitionRequestPartitionData
) -> ErrorCode:
    topic = image.topics_by_id.get(topic_id)
    if topic is None:
        return ErrorCode.UNKNOWN_TOPIC_ID
    if not 0 <= change.partition_index < len(topic.partitions):
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    partition = topic.partitions[change.partition_index]
    if change.leader_epoch > partition.leader_epoch or change.partition_epoch > partition.partition_epoch:
        return ErrorCode.NOT_CONTROLLER
    if change.leader_epoch < partition.leader_epoch:
        return ErrorCode.FENCED_LEADER_EPOCH
    if broker_id != partition.leader:
        return ErrorCode.INVALID_REQUEST
    if change.partition_epoch < partition.partition_epoch:
        return ErrorCode.INVALID_UPDATE_VERSION
    isr = [replica.broker_id for replica in change.new_isr_with_epochs]
    if broker_id not in isr or len(set(isr)) != len(isr) or not set(isr) <= set(partition.replicas):
        return ErrorCode.INVALID_REQUEST
    for replica in change.new_isr_with_epochs:
        broker = image.brokers.get(replica.broker_id)
        # KIP-841, KIP-903: a replica is not in sync if it is fenced, or has restarted since it caught up.
        if broker is None or broker.fenced or replica.broker_epoch not in (-1, broker.broker_epoch):
            return ErrorCode.INELIGIBLE_REPLICA
        # A demoted leader must be able to add the follower that will take over.
        if broker.in_controlled_shutdown and replica.broker_id != broker_id:
            return ErrorCode.INELIGIBLE_REPLICA
    return ErrorCode.NONE
