"""Decides on the reports of leaders: cuts, leader epochs, and the states of single partitions."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import chain

import msgspec

from millstream.broker.controller.mirrors.changes import (
    PartitionReport,
)
from millstream.broker.metadata import (
    LeaderEpochRecord,
    MetadataImage,
    MetadataRecord,
    MirrorEventKind,
    MirrorPartition,
    MirrorPartitionRecord,
    MirrorState,
    MirrorTopic,
    MirrorTopicRecord,
    PartitionImage,
    StateKind,
)
from millstream.protocol.errors import ErrorCode, KafkaError

# KIP-1279: the leader epoch of a mirrored partition must stay above the source's. When it is less than EPOCH_MARGIN
# ahead, it is raised to the source's epoch plus EPOCH_STEP.
EPOCH_STEP = 10
EPOCH_MARGIN = 3
# For each state of a partition: the states from which a leader's report leads to it. A state may always be reported
# again, with other details.
_PARTITION_CHANGES: Mapping[MirrorState, tuple[MirrorState, ...]] = {
    MirrorState.MIRRORING: (MirrorState.LOG_TRUNCATION,),
    MirrorState.FAILED: (MirrorState.MIRRORING, MirrorState.LOG_TRUNCATION),
    MirrorState.STOPPING: (),
    MirrorState.STOPPED: (MirrorState.STOPPING,),
}


def decide_report(image: MetadataImage, report: PartitionReport) -> list[MetadataRecord]:
    topic = image.topics_by_id.get(report.topic_id)
    mirrored = image.mirror_topics.get(report.topic_id)
    if topic is None or mirrored is None or not 0 <= report.partition < len(topic.partitions):
        raise KafkaError(ErrorCode.UNKNOWN_TOPIC_ID, "the topic was deleted, or is no copy any more")
    partition = topic.partitions[report.partition]
    if (partition.leader, partition.leader_epoch) != (report.broker_id, report.leader_epoch):
        raise KafkaError(
            ErrorCode.FENCED_LEADER_EPOCH,
            f"broker {report.broker_id} does not lead {topic.name}-{report.partition} in epoch {report.leader_epoch}",
        )
    former, known = mirrored.state_of(report.partition), mirrored.partition(report.partition)
    if not _may_cut(report, former, known):
        raise _changed_meanwhile(former)
    records = _new_epoch(report, partition, known)
    if report.status is None or report.status in (known, msgspec.structs.replace(known, state=former)):
        return records
    state = MirrorState(mirrored.state if report.status.state < 0 else report.status.state)
    if state is not former and former not in _PARTITION_CHANGES.get(state, ()):
        raise _changed_meanwhile(former)
    records.append(MirrorPartitionRecord(report.topic_id, report.partition, report.status))
    return [*records, *_completed(mirrored, len(topic.partitions), report.partition, state)]


def _may_cut(report: PartitionReport, state: MirrorState, known: MirrorPartition) -> bool:
    """After a failover or a pause, no cut may begin. A stopping copy may complete one that it has reported before."""
    if state.copies(StateKind.RECORDS):
        return True
    if report.status is None:
        return not report.accepts_loss or (state is MirrorState.STOPPING and _ends_with_cut(known))
    reports_new_cut = _ends_with_cut(report.status) and report.status.events[-1] not in known.events
    return not (report.accepts_loss or reports_new_cut)


def _ends_with_cut(status: MirrorPartition) -> bool:
    return bool(status.events) and status.events[-1].kind == MirrorEventKind.CUT


def _changed_meanwhile(state: MirrorState) -> KafkaError:
    return KafkaError(ErrorCode.INVALID_REQUEST, f"the state changed to {state.name} in the meantime")


def _new_epoch(report: PartitionReport, partition: PartitionImage, known: MirrorPartition) -> list[MetadataRecord]:
    """Returns at most one record, with a leader epoch that is high enough for everything in the report."""
    epoch = partition.leader_epoch + 1
    if report.status is not None and known.end_offset < 0 <= report.status.end_offset:
        # The partition is about to become writable. Records of local producers need an epoch that no record of the
        # source has.
        epoch = max(epoch, report.status.leader_epoch + EPOCH_STEP)
    elif not report.accepts_loss:
        return raise_epoch(report.topic_id, partition, report.source_epoch) if report.source_epoch >= 0 else []
    if report.source_epoch >= 0:
        epoch = max(epoch, report.source_epoch + EPOCH_STEP)
    return [LeaderEpochRecord(report.topic_id, report.partition, epoch, is_unclean=report.accepts_loss)]


def raise_epoch(topic_id: bytes, partition: PartitionImage, source_epoch: int) -> list[MetadataRecord]:
    if partition.leader_epoch >= source_epoch + EPOCH_MARGIN:
        return []
    return [LeaderEpochRecord(topic_id, partition.partition, source_epoch + EPOCH_STEP)]


def _completed(mirrored: MirrorTopic, partitions: int, reported: int, state: MirrorState) -> list[MetadataRecord]:
    """Returns the record that gives the topic this state, once all its partitions have reached it.

    The partitions then follow the topic's state."""
    if state in (MirrorState(mirrored.state), MirrorState.FAILED):
        return []
    # Check all partitions except the `reported` one. Begin with its neighbours, because usually one of them has not
    # reached the state, which ends the search early.
    others = chain(range(reported)[-1:], range(reported + 1, partitions), range(reported))
    if any(mirrored.state_of(index) is not state for index in others):
        return []
    return [MirrorTopicRecord(mirrored.topic_id, mirrored.mirror, mirrored.source_topic_id, state)]
