"""Reassignment of partitions to other replicas, and its cancellation (KIP-455). Pure, with Kafka's error codes.

    replicas = target, then those to be removed   adding ⊆ target   removing ∩ target = ∅

During a reassignment a partition has both its old and its new replicas. The reassignment completes when all added
replicas are in sync. If it lowers the replication factor, the whole target must be in sync (KAFKA-19975). The removed
replicas then leave the replicas and the in-sync set. A cancellation removes the added replicas.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import msgspec

from millstream.broker.controller.leadership import (
    MayReplace,
    any_leader,
    choose_leader,
    lacks_handover,
    may_lead,
    not_handed_over,
)
from millstream.broker.controller.topic_results import AbsentPartitions
from millstream.broker.metadata import MetadataImage, MetadataRecord, PartitionChangeRecord, PartitionImage, TopicImage
from millstream.protocol.errors import ErrorCode, KafkaError


@dataclass(frozen=True, slots=True)
class Reassignment:
    """The reassignment of one partition. `replicas` is the target. None cancels the running reassignment."""

    topic: str
    partition: int
    replicas: Sequence[int] | None


def decide_reassignments(
    image: MetadataImage,
    changes: Sequence[Reassignment],
    *,
    may_change_factor: bool = True,
    may_replace: MayReplace = any_leader,
) -> tuple[list[MetadataRecord], list[KafkaError | None]]:
    """Returns the records of these reassignments, and one outcome for each, in order. None means success."""
    records: list[MetadataRecord] = []
    outcomes: list[KafkaError | None] = []
    absent = AbsentPartitions(image)
    for change in changes:
        topic = image.topics_by_name.get(change.topic)
        if topic is None or not 0 <= change.partition < len(topic.partitions):
            outcomes.append(absent.error(change.topic))
            continue
        partition = topic.partitions[change.partition]
        try:
            record = _decide(image, topic, change, may_change_factor)
            if record is not None and lacks_handover(partition, record, may_replace):
                raise KafkaError(ErrorCode.REQUEST_TIMED_OUT, not_handed_over(partition.leader))
        except KafkaError as error:
            outcomes.append(error.with_traceback(None))
            continue
        if record is not None:
            records.append(record)
        outcomes.append(None)
    return records, outcomes


def completed(
    image: MetadataImage, topic_id: bytes, partition: PartitionImage, isr: Sequence[int]
) -> PartitionChangeRecord | None:
    """The record that completes the reassignment if the in-sync set is `isr`. None if it continues, or none runs."""
    if not partition.adding_replicas and not partition.removing_replicas:
        return None
    replicas = [node_id for node_id in partition.replicas if node_id not in partition.removing_replicas]
    remaining = [node_id for node_id in isr if node_id not in partition.removing_replicas]
    is_shrinking = len(partition.adding_replicas) < len(partition.removing_replicas)
    if not set(replicas if is_shrinking else partition.adding_replicas) <= set(remaining):
        return None
    return _reassigned(image, topic_id, partition, replicas, remaining)


def _decide(
    image: MetadataImage, topic: TopicImage, change: Reassignment, may_change_factor: bool
) -> PartitionChangeRecord | None:
    partition = topic.partitions[change.partition]
    if change.replicas is None:
        return _cancelled(image, topic.topic_id, partition)
    target = list(change.replicas)
    _check_target(image, target)
    original = [node_id for node_id in partition.replicas if node_id not in partition.adding_replicas]
    if not may_change_factor and len(target) != len(original):
        raise KafkaError(
            ErrorCode.INVALID_REPLICATION_FACTOR,
            f"the request does not allow a change of the replication factor, which is {len(original)}",
        )
    adding = [node_id for node_id in target if node_id not in original]
    # A replica that an earlier target added is dropped at once, unless it is in sync: it may have the only full copy.
    kept = [node_id for node_id in partition.replicas if node_id in original or node_id in partition.isr]
    removing = [node_id for node_id in kept if node_id not in target]
    in_progress = _in_progress(partition, [*target, *removing], adding, removing)
    isr = list(partition.isr)
    done = completed(image, topic.topic_id, in_progress, isr)
    if done is not None:
        return done
    if not adding and not removing:
        return _reassigned(image, topic.topic_id, partition, target, isr)
    leader = _next_leader(image, partition, in_progress.replicas, isr)
    return PartitionChangeRecord(
        topic.topic_id,
        partition.partition,
        replicas=list(in_progress.replicas),
        leader=leader,
        adding_replicas=adding,
        removing_replicas=removing,
    )


def _check_target(image: MetadataImage, target: list[int]) -> None:
    unregistered = [node_id for node_id in target if node_id not in image.brokers]
    problem = ""
    if not target:
        problem = "it has no replicas"
    elif len(set(target)) != len(target):
        problem = "it names a broker twice"
    elif unregistered:
        problem = f"broker {unregistered[0]} is not registered"
    if problem:
        raise KafkaError(ErrorCode.INVALID_REPLICA_ASSIGNMENT, f"the assignment {target} is invalid: {problem}")


def _cancelled(image: MetadataImage, topic_id: bytes, partition: PartitionImage) -> PartitionChangeRecord:
    if not partition.adding_replicas and not partition.removing_replicas:
        raise KafkaError(ErrorCode.NO_REASSIGNMENT_IN_PROGRESS, "this partition is not being reassigned")
    added = partition.adding_replicas
    replicas = [node_id for node_id in partition.replicas if node_id not in added]
    isr = [node_id for node_id in partition.isr if node_id not in added]
    if not isr:
        raise KafkaError(
            ErrorCode.INVALID_REPLICA_ASSIGNMENT, "only added replicas are in sync: removing them would lose records"
        )
    return _reassigned(image, topic_id, partition, replicas, isr)


def _reassigned(
    image: MetadataImage, topic_id: bytes, partition: PartitionImage, replicas: list[int], isr: list[int]
) -> PartitionChangeRecord:
    """The record that ends a reassignment with these replicas. The leader stays if it is one of them."""
    leader = _next_leader(image, partition, replicas, isr)
    return PartitionChangeRecord(
        topic_id,
        partition.partition,
        replicas=replicas,
        isr=isr,
        leader=leader,
        adding_replicas=[],
        removing_replicas=[],
    )


def _next_leader(
    image: MetadataImage, partition: PartitionImage, replicas: Sequence[int], isr: Sequence[int]
) -> int | None:
    """Returns the leader to put into the change record, or None if leader and leader epoch stay the same.

    If a replica is removed, the current leader is returned, which raises the leader epoch, as in Kafka. The replica may
    be added again with an empty log, and the leader must then not rely on its fetch offset from before the removal."""
    if partition.leader not in isr:
        return choose_leader(replicas, _eligible(image, partition, isr))
    return None if set(partition.replicas) <= set(replicas) else partition.leader


def _eligible(image: MetadataImage, partition: PartitionImage, isr: Sequence[int]) -> list[int]:
    return [node_id for node_id in isr if may_lead(image, partition, node_id, isr)]


def _in_progress(
    partition: PartitionImage, replicas: list[int], adding: list[int], removing: list[int]
) -> PartitionImage:
    return msgspec.structs.replace(
        partition, replicas=tuple(replicas), adding_replicas=tuple(adding), removing_replicas=tuple(removing)
    )
