"""Leader elections that an operator requests with ElectLeaders (KIP-183, KIP-460). Pure, with Kafka's error codes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from types import MappingProxyType

from msgspec.structs import replace

from millstream.broker.controller.leadership import (
    MayReplace,
    any_leader,
    choose_leader,
    is_active,
    may_lead,
    not_handed_over,
)
from millstream.broker.controller.lost_replicas import ReportsByNode, elect_most_complete, offline_replicas
from millstream.broker.controller.reassignment import completed
from millstream.broker.controller.topic_results import AbsentPartitions
from millstream.broker.metadata import (
    NO_LEADER,
    MetadataImage,
    MetadataRecord,
    PartitionChangeRecord,
    PartitionImage,
)
from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode, KafkaError

NO_REPORTS: ReportsByNode = MappingProxyType({})


def decide_elections(
    image: MetadataImage,
    partitions: Sequence[TopicPartition],
    *,
    unclean: bool,
    reports: ReportsByNode = NO_REPORTS,
    may_replace: MayReplace = any_leader,
) -> tuple[list[MetadataRecord], list[KafkaError | None]]:
    """Returns the records of these elections, and one outcome per partition, in order.

    None means that a new leader was elected.

    `reports` has what brokers reported about their replicas. An unclean election uses it to skip unreadable replicas,
    and to choose the replica with the most records."""
    records: list[MetadataRecord] = []
    outcomes: list[KafkaError | None] = []
    absent = AbsentPartitions(image)
    for name, index in partitions:
        topic = image.topics_by_name.get(name)
        if topic is None or not 0 <= index < len(topic.partitions):
            outcomes.append(absent.error(name))
            continue
        partition = topic.partitions[index]
        try:
            if unclean:
                records.append(_decide_unclean(image, topic.topic_id, partition, reports))
            else:
                records.append(_decide_preferred(image, topic.topic_id, partition, may_replace))
        except KafkaError as error:
            outcomes.append(error.with_traceback(None))
        else:
            outcomes.append(None)
    return records, outcomes


def all_partitions(image: MetadataImage) -> Iterator[TopicPartition]:
    return ((topic.name, p.partition) for topic in image.topics_by_id.values() for p in topic.partitions)


def _decide_preferred(
    image: MetadataImage, topic_id: bytes, partition: PartitionImage, may_replace: MayReplace
) -> PartitionChangeRecord:
    preferred = partition.replicas[0]
    if partition.leader == preferred:
        raise KafkaError(ErrorCode.ELECTION_NOT_NEEDED, "the preferred leader already leads this partition")
    if not may_lead(image, partition, preferred):
        raise KafkaError(ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, f"broker {preferred} is not in sync or not active")
    if partition.leader != NO_LEADER and not may_replace(partition.leader):
        raise KafkaError(ErrorCode.PREFERRED_LEADER_NOT_AVAILABLE, not_handed_over(partition.leader))
    return PartitionChangeRecord(topic_id, partition.partition, leader=preferred)


def _decide_unclean(
    image: MetadataImage, topic_id: bytes, partition: PartitionImage, reports: ReportsByNode
) -> PartitionChangeRecord:
    if partition.leader != NO_LEADER:
        raise KafkaError(ErrorCode.ELECTION_NOT_NEEDED, f"broker {partition.leader} already leads this partition")
    active = [node_id for node_id in partition.replicas if is_active(image, node_id)]
    in_sync = choose_leader(partition.replicas, [node_id for node_id in active if may_lead(image, partition, node_id)])
    if in_sync != NO_LEADER:
        return PartitionChangeRecord(topic_id, partition.partition, leader=in_sync)
    elected = elect_most_complete(image, topic_id, partition, reports)
    if elected is None:
        offline = offline_replicas(topic_id, partition, reports)
        why = _why_offline(partition, offline) if active else "none of the replicas is active"
        raise KafkaError(ErrorCode.ELIGIBLE_LEADERS_NOT_AVAILABLE, why)
    # If the new leader is all that a reassignment waits for, no later change of the in-sync set would complete it.
    done = completed(image, topic_id, partition, elected.isr or ())
    return elected if done is None else replace(done, leader=elected.leader, is_unclean=True)


def _why_offline(partition: PartitionImage, offline: Sequence[int]) -> str:
    """The error message for a partition that no replica can lead.

    `offline` has the active replicas, whose files are all damaged."""
    stopped = [node_id for node_id in partition.replicas if node_id not in offline]
    start = f"Start {_nodes(stopped)}, or stop" if stopped else "Stop"
    return (
        f"the files of this partition are damaged or incomplete on {_nodes(offline)}. {start} one of the nodes with "
        "damaged files and restore the directory of the partition. If there is no copy of it, the log of the node says "
        "how to keep the records that are left"
    )


def _nodes(node_ids: Sequence[int]) -> str:
    *others, last = map(str, sorted(node_ids))
    return f"nodes {', '.join(others)} and {last}" if others else f"node {last}"
