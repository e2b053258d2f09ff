"""Replicas that lost records: what the controller decides when a broker reports them.

A broker reports them before it is unfenced, so such a replica is never elected by mistake.

| the in-sync set | decision |
|---|---|
| has other members | the replica leaves it; the partition has another leader, or waits for one of the others |
| has no other member, but an eligible replica is active | the eligible replica leads |
| has no other member | the partition waits until the files are restored (`FILES_LOST`), or for an eligible replica |
| has no other member, and no replica ever had a record | any replica leads: the crash came soon after the creation |
| has no other member, and an operator has given up its oldest segments | it leads, in an unclean election |
| has no other member, and the power has failed | the replica with the most records leads (`power_failures.py`) |
| has no active member, and the topic allows unclean elections | the active replica with the most records leads |

An eligible replica (`eligible_replicas.py`) never leads before its broker has reported what it lost. If it has lost its
files, too, the partition must still wait for the files of the in-sync replica.

A follower also reports a leader that lacks records below the follower's high watermark, for example after a power
failure. It replaces that leader only as a member of the in-sync set, because the leader then commits nothing without
it. To become a member, it acknowledges the records that both logs share, and the leader admits it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from msgspec.structs import replace

from millstream.broker.controller.leadership import (
    ANY_BROKER,
    MayBeUnclean,
    Successors,
    elect_eligible,
    is_active,
    may_lead,
    replaces_last_member,
)
from millstream.broker.controller.power_failures import are_all_back, can_do_without_absent
from millstream.broker.metadata import (
    NO_LEADER,
    MetadataImage,
    PartitionChangeRecord,
    PartitionImage,
    ReplicaReport,
    ReplicaReports,
    ReplicaState,
    TopicImage,
    must_report_loss,
    power_failure_offset,
)
from millstream.broker.platform.stored_marks import FILES_LOST
from millstream.protocol import TopicIdPartition

# The latest reports of each broker.
ReportsByNode = Mapping[int, ReplicaReports]


def decide_lost_replicas(
    image: MetadataImage,
    node_id: int,
    reports: ReplicaReports,
    *,
    successors: Successors = ANY_BROKER,
) -> list[PartitionChangeRecord]:
    """Returns the changes for in-sync or eligible replicas that broker `node_id` reports to have lost records."""
    records = []
    for topic, partition, report in known_reports(image, reports):
        has_lost = report.state in (ReplicaState.LOST_RECORDS, ReplicaState.NEVER_WRITTEN)
        if not has_lost or not must_report_loss(image, partition, node_id):
            continue
        if partition.leader == node_id and report.leader_epoch < partition.leader_epoch:
            # Ignore a report from before this broker was elected leader. If the broker still cannot lead, it sends a
            # new report.
            continue
        if node_id in partition.isr:
            records.append(_without(image, topic, partition, node_id, successors))
        else:
            eligible = [each for each in partition.eligible_replicas if each != node_id]
            records.append(PartitionChangeRecord(topic.topic_id, partition.partition, eligible_replicas=eligible))
    return records


def _without(
    image: MetadataImage, topic: TopicImage, partition: PartitionImage, node_id: int, successors: Successors
) -> PartitionChangeRecord:
    topic_id, index = topic.topic_id, partition.partition
    others = [each for each in partition.isr if each != node_id]
    eligible = [each for each in partition.eligible_replicas if each != node_id]
    active = [each for each in partition.replicas if is_active(image, each) and each not in successors.excluded]
    if others:
        if partition.leader in others and is_active(image, partition.leader):
            return PartitionChangeRecord(topic_id, index, isr=others, eligible_replicas=eligible)
        leader = successors.choose(partition.replicas, [each for each in others if each in active])
        # If a leader is elected, remove the inactive members from the in-sync set, because it commits without them.
        isr = others if leader == NO_LEADER else [each for each in others if is_active(image, each)]
        return PartitionChangeRecord(topic_id, index, isr=isr, leader=leader, eligible_replicas=eligible)
    elected = elect_eligible(topic_id, partition, active)
    if elected is not None:
        return elected
    return PartitionChangeRecord(topic_id, index, leader=NO_LEADER, last_directory=FILES_LOST)


def decide_found_replicas(
    image: MetadataImage,
    node_id: int,
    reports: ReportsByNode,
    *,
    may_be_unclean: MayBeUnclean = lambda topic: False,
    overdue: Collection[TopicIdPartition] = (),
) -> list[PartitionChangeRecord]:
    """Returns the elections that the latest replica reports of the active broker `node_id` make possible.

    A clean election makes this broker the leader. An unclean election may choose another broker. It waits for the
    reports of all active replicas, except for `overdue` partitions, which have waited long enough."""
    records = []
    for topic, partition, report in known_reports(image, reports.get(node_id, {})):
        if node_id not in partition.replicas:
            continue
        if report.state is ReplicaState.WHOLE and replaces_last_member(partition, node_id):
            elected = elect_eligible(topic.topic_id, partition, [node_id])
            records += [elected] if elected is not None else []
            continue
        if partition.leader == NO_LEADER and report.state is ReplicaState.WHOLE and may_lead(image, partition, node_id):
            # Elect this broker, which has all records. It was not elected earlier because this controller did not know
            # yet that it is alive.
            isr = [each for each in partition.isr if is_active(image, each)]
        elif _may_lead_now(partition, node_id, report, reports, topic.topic_id):
            isr = [node_id]
        else:
            if partition.leader == NO_LEADER and may_be_unclean(topic.name):
                is_overdue = (topic.topic_id, partition.partition) in overdue
                missing = missing_reports(image, topic.topic_id, partition, reports)
                # Hold an unclean election when all active replicas have reported, or their reports are overdue. But
                # keep waiting if a missing report is from a replica with all records: that replica is elected at its
                # next heartbeat, unless its session expires first.
                if not missing or (is_overdue and not any(may_lead(image, partition, each) for each in missing)):
                    elected = elect_most_complete(image, topic.topic_id, partition, reports)
                    records += [elected] if elected is not None else []
            continue
        change = PartitionChangeRecord(
            topic.topic_id,
            partition.partition,
            isr=isr,
            leader=node_id,
            eligible_replicas=[],
            is_unclean=report.state is ReplicaState.LOST_START,
        )
        records.append(change)
    return records


def _may_lead_now(
    partition: PartitionImage, node_id: int, report: ReplicaReport, reports: ReportsByNode, topic_id: bytes
) -> bool:
    """Whether a replica may lead according to the reports of brokers, although the metadata alone does not allow it."""
    if partition.leader != NO_LEADER or partition.last_directory != FILES_LOST:
        return False
    if report.state in (ReplicaState.WHOLE, ReplicaState.LOST_START):
        return node_id in partition.isr and report.end_offset > 0
    key = (topic_id, partition.partition)
    of_all = [reports.get(replica, {}).get(key) for replica in partition.replicas]
    return all(each is not None and each.state is ReplicaState.NEVER_WRITTEN for each in of_all)


def decide_after_power_failure(
    image: MetadataImage, node_id: int, reports: ReportsByNode, *, overdue: Collection[TopicIdPartition] = ()
) -> list[PartitionChangeRecord]:
    """Returns the elections of `power_failures.py` that the latest reports of broker `node_id` make possible.

    `overdue` partitions have waited long enough for absent replicas."""
    records = []
    for topic, partition, _ in known_reports(image, reports.get(node_id, {})):
        if power_failure_offset(partition) is None:
            continue
        key = (topic.topic_id, partition.partition)
        missing = missing_reports(image, topic.topic_id, partition, reports)
        present = {
            each: reports[each][key] for each in partition.replicas if is_active(image, each) and each not in missing
        }
        elected = elect_most_complete(image, topic.topic_id, partition, reports)
        if elected is None or elected.leader is None:
            continue
        if are_all_back(partition, present):
            records.append(elected)
        elif key in overdue and can_do_without_absent(image, partition, present, elected.leader):
            # No loss is accepted, so a replica that returns later keeps the records that it knows to be committed.
            records.append(replace(elected, is_unclean=False, eligible_replicas=[]))
    return records


def decide_ahead_of_leader(image: MetadataImage, node_id: int, reports: ReplicaReports) -> list[PartitionChangeRecord]:
    """Elect broker `node_id` where it is in sync, and has committed records that the leader lacks."""
    return [
        PartitionChangeRecord(topic.topic_id, partition.partition, isr=[node_id], leader=node_id, eligible_replicas=[])
        for topic, partition, report in known_reports(image, reports)
        if report.state is ReplicaState.AHEAD_OF_LEADER and report.leader_epoch == partition.leader_epoch
        if partition.leader not in (NO_LEADER, node_id) and may_lead(image, partition, node_id)
    ]


def missing_reports(
    image: MetadataImage, topic_id: bytes, partition: PartitionImage, reports: ReportsByNode
) -> list[int]:
    """The active replicas of a partition without a leader that have sent no report in its current leader epoch."""
    key = (topic_id, partition.partition)
    known = {node_id: reports[node_id][key].leader_epoch for node_id in reports if key in reports[node_id]}
    return [
        node_id
        for node_id in partition.replicas
        if is_active(image, node_id) and known.get(node_id) != partition.leader_epoch
    ]


def elect_most_complete(
    image: MetadataImage, topic_id: bytes, partition: PartitionImage, reports: ReportsByNode
) -> PartitionChangeRecord | None:
    """Returns an unclean election of the active replica with the most records. None if no active replica can be read.

    Records that only inactive replicas hold are lost. The order of preference is:
    1. Replicas that reported records, by the last leader epoch and the end offset of their logs.
    2. Out-of-sync replicas without a report, which may have records.
    3. Replicas that reported an empty log, and in-sync replicas without a report. The latter must have lost their
       files, or they would lead already."""
    offline = offline_replicas(topic_id, partition, reports)
    candidates = [each for each in partition.replicas if is_active(image, each) and each not in offline]

    def end_of_log(node_id: int) -> tuple[bool, bool, int, int]:
        report = reports.get(node_id, {}).get((topic_id, partition.partition))
        if report is None:
            return False, node_id not in partition.isr, 0, 0
        has_records = report.end_offset > 0
        return has_records, has_records, report.last_epoch, report.end_offset

    if not candidates:
        return None
    leader = max(candidates, key=end_of_log)
    return PartitionChangeRecord(topic_id, partition.partition, isr=[leader], leader=leader, is_unclean=True)


def unreadable_partitions(image: MetadataImage, reports: ReportsByNode) -> Iterator[TopicIdPartition]:
    """Partitions without a leader that none of the active replicas could open."""
    reported = {key for of_node in reports.values() for key, report in of_node.items() if _is_offline(report)}
    for topic_id, index in sorted(reported):
        topic = image.topics_by_id.get(topic_id)
        if topic is None or index >= len(topic.partitions) or topic.partitions[index].leader != NO_LEADER:
            continue
        partition = topic.partitions[index]
        offline = offline_replicas(topic_id, partition, reports)
        if all(node_id in offline for node_id in partition.replicas if is_active(image, node_id)):
            yield topic_id, index


def offline_replicas(topic_id: bytes, partition: PartitionImage, reports: ReportsByNode) -> list[int]:
    """Replicas whose files are damaged, so that they cannot lead until an operator has acted."""
    key = (topic_id, partition.partition)
    return [node_id for node_id in partition.replicas if _is_offline(reports.get(node_id, {}).get(key))]


def _is_offline(report: ReplicaReport | None) -> bool:
    return report is not None and report.state is ReplicaState.OFFLINE


def known_reports(
    image: MetadataImage, reports: ReplicaReports
) -> Iterator[tuple[TopicImage, PartitionImage, ReplicaReport]]:
    """The reports about partitions that exist."""
    for (topic_id, index), report in reports.items():
        topic = image.topics_by_id.get(topic_id)
        if topic is not None and 0 <= index < len(topic.partitions):
            yield topic, topic.partitions[index], report
