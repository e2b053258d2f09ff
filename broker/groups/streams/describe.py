"""Descriptions of a streams group: for administrators (StreamsGroupDescribe), and for its members."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from millstream.broker.event_loop.slices import Steps
from millstream.broker.groups.streams.group import StreamsGroup
from millstream.broker.groups.streams.member import (
    ACTIVE,
    STANDBY,
    WARMUP,
    AssignedTask,
    Member,
    Role,
    by_subtopology,
)
from millstream.broker.groups.streams.topology import input_topics
from millstream.protocol.messages import streams_groups as messages
from millstream.protocol.messages.streams_groups import EndpointToPartitions, TopicInfo, TopicPartition


def describe(group: StreamsGroup, assignor: str) -> Steps[messages.DescribedGroup]:
    description = messages.DescribedGroup(
        group_id=group.group_id,
        group_state=group.state.value,
        group_epoch=group.epoch,
        assignment_epoch=group.assignment_epoch,
        topology=_topology(group),
        assignor_name=assignor,
    )
    for member in group.members.values():
        description.members.append(_member(member, group.targets.get(member.member_id, ())))
        yield
    return description


def _topology(group: StreamsGroup) -> messages.DescribedTopology:
    """The description of the group's topology.

    The internal topics have the numbers of partitions that they need, as far as these are known."""
    counts = group.layout().partition_counts

    def with_counts(topics: Iterable[TopicInfo]) -> list[messages.TopicInfo]:
        return [
            messages.TopicInfo(
                name=topic.name,
                partitions=counts.get(topic.name, topic.partitions),
                replication_factor=topic.replication_factor,
                topic_configs=[messages.KeyValue(key=config.key, value=config.value) for config in topic.topic_configs],
            )
            for topic in topics
        ]

    return messages.DescribedTopology(
        epoch=group.topology.epoch,
        subtopologies=[
            messages.DescribedSubtopology(
                subtopology_id=subtopology.subtopology_id,
                source_topics=subtopology.source_topics,
                repartition_sink_topics=subtopology.repartition_sink_topics,
                state_changelog_topics=with_counts(subtopology.state_changelog_topics),
                repartition_source_topics=with_counts(subtopology.repartition_source_topics),
            )
            for subtopology in group.topology.subtopologies
        ],
    )


def _member(member: Member, target: Iterable[AssignedTask]) -> messages.Member:
    metadata = member.metadata
    endpoint = metadata.user_endpoint
    return messages.Member(
        member_id=member.member_id,
        member_epoch=member.epoch,
        instance_id=metadata.instance_id,
        rack_id=metadata.rack_id,
        client_id=metadata.client_id,
        client_host=metadata.client_host,
        topology_epoch=metadata.topology_epoch,
        process_id=metadata.process_id,
        user_endpoint=None if endpoint is None else messages.Endpoint(host=endpoint.host, port=endpoint.port),
        client_tags=[messages.KeyValue(key=tag.key, value=tag.value) for tag in metadata.client_tags],
        assignment=_assignment(member.assigned),
        target_assignment=_assignment(target),
    )


def _assignment(tasks: Iterable[AssignedTask]) -> messages.Assignment:
    tasks = tuple(tasks)
    return messages.Assignment(
        active_tasks=task_ids(tasks, ACTIVE),
        standby_tasks=task_ids(tasks, STANDBY),
        warmup_tasks=task_ids(tasks, WARMUP),
    )


def task_ids(tasks: Iterable[AssignedTask], role: Role) -> list[messages.TaskIds]:
    return [
        messages.TaskIds(subtopology_id=subtopology_id, partitions=partitions)
        for subtopology_id, partitions in by_subtopology(tasks, role).items()
    ]


# --- for the members -------------------------------------------------------------------------------------------------


def partitions_by_endpoint(group: StreamsGroup) -> list[EndpointToPartitions]:
    """Which member serves queries for which partitions. Applications forward queries to each other with this list.

    Members without an endpoint are omitted."""
    inputs = {each.subtopology_id: input_topics(each) for each in group.topology.subtopologies}
    counts = group.layout().partition_counts
    return [
        EndpointToPartitions(
            user_endpoint=member.metadata.user_endpoint,
            active_partitions=_readable(member.assigned, ACTIVE, inputs, counts),
            standby_partitions=_readable(member.assigned, STANDBY, inputs, counts),
        )
        for member in group.members.values()
        if member.metadata.user_endpoint is not None
    ]


def _readable(
    tasks: Iterable[AssignedTask], role: Role, inputs: Mapping[str, Sequence[str]], counts: Mapping[str, int]
) -> list[TopicPartition]:
    """The input partitions of the tasks with this role, by topic.

    `inputs` has the topics that each subtopology reads, `counts` their numbers of partitions."""
    found: dict[str, set[int]] = {}
    for subtopology_id, partitions in by_subtopology(tasks, role).items():
        for name in inputs.get(subtopology_id, ()):
            # A topic can have fewer partitions than its subtopology has tasks.
            indexes = [index for index in partitions if index < counts.get(name, 0)]
            if indexes:
                found.setdefault(name, set()).update(indexes)
    return [TopicPartition(topic=name, partitions=sorted(indexes)) for name, indexes in sorted(found.items())]
