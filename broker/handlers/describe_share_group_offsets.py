"""DescribeShareGroupOffsets (API key 90): how far share groups have read (KIP-932).

v1 adds the lag, the number of records that the group has not finished (KIP-1226). The start offset is -1 if the group
has not read from a partition yet.

A job is a record that the group has not finished. A dead letter is a record for the group's dead letter queue.
Millstream's own tagged fields report the dead letters that are not written yet and, on request, how many jobs are
delayed or held by members. Only the partition leaders have these numbers, so this node asks them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import TypeAlias

from millstream.broker.config.group_configs import DEAD_LETTER_QUEUE, PAUSE
from millstream.broker.event_loop.slices import Steps, collect
from millstream.broker.groups.share.share_states import GroupShareStates
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check, is_allowed, require
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.end_offsets import TIMEOUT_MS, end_offsets
from millstream.broker.handler_support.other_nodes import ask_node
from millstream.broker.handler_support.share_groups import refusal, share_groups, share_partitions
from millstream.broker.metadata import NO_LEADER, RESOURCE_GROUP
from millstream.broker.network.request import RequestContext
from millstream.broker.security import CLUSTER_ACTION, DESCRIBE_CLUSTER, Resource
from millstream.broker.share_coordinator import NO_START_OFFSET, ShareSummary
from millstream.broker.share_coordinator.records import SharePartitionId
from millstream.broker.share_partitions.log_reader import EARLIEST
from millstream.broker.share_partitions.share_partition import Jobs
from millstream.protocol import TopicIdPartition, TopicPartition
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages import share_groups as messages
from millstream.protocol.primitives import ZERO_UUID

GROUP_PERMISSION = permission_of(ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, Resource.GROUP)
TOPIC_PERMISSION = permission_of(ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, Resource.TOPIC)

UNKNOWN_LAG = -1
VERSION = 1
# After this many groups, the event loop serves other requests, even if no group had to wait for another node.
GROUPS_AT_ONCE = 200
Topics: TypeAlias = list[messages.DescribeShareGroupOffsetsResponseTopic]
Requested: TypeAlias = list[messages.DescribeShareGroupOffsetsRequestTopic]


async def handle(
    services: Services, context: RequestContext, request: messages.DescribeShareGroupOffsetsRequest
) -> messages.DescribeShareGroupOffsetsResponse:
    tags = {tag for tag, _ in request.unknown_tagged_fields or ()}
    if messages.DEAD_LETTERS_TAG in tags or messages.WATCH_TAG in tags:
        # Clients need DESCRIBE on the cluster. CLUSTER_ACTION is enough, too, because other nodes may have only that.
        if not is_allowed(services, context, CLUSTER_ACTION) and (code := check(services, context, DESCRIBE_CLUSTER)):
            refused = (
                messages.DescribeShareGroupOffsetsResponseGroup(group_id=group.group_id, error_code=code)
                for group in request.groups
            )
            return messages.DescribeShareGroupOffsetsResponse(groups=await services.slices.run(collect(refused)))
        if messages.WATCH_TAG in tags:
            return await services.slices.run(_watch(services, request))
        return await _answer_as_leader(services, request)
    groups = []
    for number, group in enumerate(request.groups):
        if number % GROUPS_AT_ONCE == 0:
            await asyncio.sleep(0)
        described = messages.DescribeShareGroupOffsetsResponseGroup(group_id=group.group_id)
        try:
            states = share_groups(services).states
            require(services, context, GROUP_PERMISSION, group.group_id)
            described.topics = await _describe(services, context, states, group, with_jobs=messages.JOBS_TAG in tags)
            if services.metadata.image.resource_configs(RESOURCE_GROUP, group.group_id).get(PAUSE) == "true":
                described.unknown_tagged_fields = [(messages.JOBS_TAG, b"paused")]
        except KafkaError as error:
            described.error_code, described.error_message = error.code, error.message
        groups.append(described)
    return messages.DescribeShareGroupOffsetsResponse(groups=groups)


async def _describe(
    services: Services,
    context: RequestContext,
    states: GroupShareStates,
    group: messages.DescribeShareGroupOffsetsRequestGroup,
    *,
    with_jobs: bool,
) -> Topics:
    if group.topics is None:
        summaries = await states.summarize(group.group_id, None)
        topics = await services.slices.run(_read_topics(services, context, summaries))
    else:
        topics = await services.slices.run(_requested_topics(services, context, group.topics))
        partitions = [(topic.topic_id, each.partition_index) for topic in topics for each in topic.partitions]
        summaries = await states.summarize(group.group_id, partitions)
    known = [(topic.topic_name, each.partition_index) for topic in topics for each in topic.partitions]
    ends = await end_offsets(known, services, services.connect, services.slices)
    await services.slices.run(_fill(topics, summaries, ends))
    if with_jobs or services.metadata.image.resource_configs(RESOURCE_GROUP, group.group_id).get(DEAD_LETTER_QUEUE):
        counted = await services.slices.run(_to_count(services, group.group_id, topics)) if with_jobs else None
        await _ask_leaders(services, group.group_id, topics, counted)
        if counted:
            # Read the start offsets again. They may have advanced, because the leaders skip deleted records while they
            # count the unfinished ones.
            await services.slices.run(_fill(topics, await states.summarize(group.group_id, summaries.keys()), ends))
    return topics


def _read_topics(
    services: Services, context: RequestContext, summaries: Mapping[TopicIdPartition, ShareSummary]
) -> Steps[Topics]:
    """The topics that the group has read, except those that the sender may not see."""
    topics: dict[bytes, messages.DescribeShareGroupOffsetsResponseTopic] = {}
    image = services.metadata.image
    for topic_id, index in sorted(summaries):
        found = image.topics_by_id.get(topic_id)
        if found is not None and is_allowed(services, context, TOPIC_PERMISSION, found.name):
            if topic_id not in topics:
                topics[topic_id] = messages.DescribeShareGroupOffsetsResponseTopic(
                    topic_name=found.name, topic_id=topic_id
                )
            topics[topic_id].partitions.append(_partition(index))
        yield
    return list(topics.values())


def _requested_topics(
    services: Services, context: RequestContext, requested: list[messages.DescribeShareGroupOffsetsRequestTopic]
) -> Steps[Topics]:
    topics = []
    for topic in requested:
        code = check(services, context, TOPIC_PERMISSION, topic.topic_name)
        found = None if code else services.metadata.image.topics_by_name.get(topic.topic_name)
        described = messages.DescribeShareGroupOffsetsResponseTopic(
            topic_name=topic.topic_name, topic_id=ZERO_UUID if found is None else found.topic_id
        )
        for index in topic.partitions:
            described.partitions.append(_partition(index, code))
            yield
        topics.append(described)
        yield
    return topics


def _partition(index: int, code: ErrorCode = ErrorCode.NONE) -> messages.DescribeShareGroupOffsetsResponsePartition:
    return messages.DescribeShareGroupOffsetsResponsePartition(
        partition_index=index, start_offset=NO_START_OFFSET, lag=UNKNOWN_LAG, error_code=code
    )


def _fill(
    topics: Topics, summaries: Mapping[TopicIdPartition, ShareSummary], ends: Mapping[TopicPartition, int]
) -> Steps[None]:
    for topic in topics:
        for partition in topic.partitions:
            summary = summaries.get((topic.topic_id, partition.partition_index))
            if summary is not None:
                partition.error_code = summary.error
                partition.start_offset = summary.start_offset
                partition.leader_epoch = summary.leader_epoch
                lag = _lag(summary, ends.get((topic.topic_name, partition.partition_index)))
                partition.lag = partition.lag if lag == UNKNOWN_LAG else lag
            yield


def _lag(summary: ShareSummary, end_offset: int | None) -> int:
    if end_offset is None or NO_START_OFFSET in (summary.start_offset, summary.delivery_complete_count):
        return UNKNOWN_LAG
    return max(0, end_offset - summary.start_offset - summary.delivery_complete_count)


# --- dead letters and jobs -------------------------------------------------------------------------------------------


def _to_count(services: Services, group_id: str, topics: Topics) -> Steps[Requested]:
    """The partitions whose leaders must count the group's jobs (its unfinished records).

    These are the partitions with a lag, and those without a start offset if the group begins with the oldest record."""
    is_earliest = share_partitions(services).config_of(group_id).share_auto_offset_reset == EARLIEST
    counted = []
    for topic in topics:
        indexes = [
            each.partition_index
            for each in topic.partitions
            if not each.error_code and (is_earliest if each.start_offset == NO_START_OFFSET else each.lag != 0)
        ]
        if indexes:
            counted.append(
                messages.DescribeShareGroupOffsetsRequestTopic(topic_name=topic.topic_name, partitions=indexes)
            )
        yield
    return counted


async def _ask_leaders(services: Services, group_id: str, topics: Topics, counted: Requested | None) -> None:
    """Ask the partition leaders for their counts of unfinished records and dead letters, and add them to `topics`.

    A leader that does not answer is left out."""
    image = services.metadata.image
    by_place = {(topic.topic_id, each.partition_index): each for topic in topics for each in topic.partitions}
    leader_of = {
        (topic_id, index): found.partitions[index].leader
        for topic_id, index in by_place
        if (found := image.topics_by_id.get(topic_id)) and 0 <= index < len(found.partitions)
    }
    request = messages.DescribeShareGroupOffsetsRequest(
        groups=[messages.DescribeShareGroupOffsetsRequestGroup(group_id=group_id, topics=counted or None)],
        unknown_tagged_fields=[(messages.DEAD_LETTERS_TAG, b""), (messages.JOBS_TAG, b"")],
    )
    others = sorted(set(leader_of.values()) - {NO_LEADER, services.node_id})
    asked = [_answer_as_leader(services, request), *(_ask(services, each, request) for each in others)]
    for node_id, answer in zip([services.node_id, *others], await asyncio.gather(*asked), strict=True):
        for topic in answer.groups[0].topics if answer.groups else ():
            for each in topic.partitions:
                # Use only the answer of the current leader. A former leader still lists the partition if record locks
                # expired there, but its counts are 0.
                if leader_of.get(place := (topic.topic_id, each.partition_index)) == node_id:
                    described = by_place[place]
                    described.unknown_tagged_fields = each.unknown_tagged_fields
                    if described.lag == UNKNOWN_LAG:
                        described.lag = each.lag


def _known(
    services: Services, requested: list[messages.DescribeShareGroupOffsetsRequestTopic]
) -> list[tuple[bytes, int]]:
    known = services.metadata.image.topics_by_name
    return [
        (known[each.topic_name].topic_id, index)
        for each in requested
        if each.topic_name in known
        for index in each.partitions
        if 0 <= index < len(known[each.topic_name].partitions)
    ]


async def _ask(
    services: Services, node_id: int, request: messages.DescribeShareGroupOffsetsRequest
) -> messages.DescribeShareGroupOffsetsResponse:
    response = await ask_node(
        services,
        node_id,
        request,
        messages.DescribeShareGroupOffsetsResponse,
        client_id="dead-letters",
        version=VERSION,
        timeout_ms=TIMEOUT_MS,
    )
    return response or messages.DescribeShareGroupOffsetsResponse()


def _watch(
    services: Services, request: messages.DescribeShareGroupOffsetsRequest
) -> Steps[messages.DescribeShareGroupOffsetsResponse]:
    for group in request.groups if refusal(services) is None else ():
        share_partitions(services).deletions.watch(group.group_id, _known(services, group.topics or []))
        yield
    return messages.DescribeShareGroupOffsetsResponse()


async def _answer_as_leader(
    services: Services, request: messages.DescribeShareGroupOffsetsRequest
) -> messages.DescribeShareGroupOffsetsResponse:
    counted: dict[str, Mapping[SharePartitionId, Jobs]] = {}
    for group in request.groups:
        if group.topics and refusal(services) is None:
            named = _known(services, group.topics)
            if messages.JOBS_TAG in dict(request.unknown_tagged_fields or ()):
                counted[group.group_id] = await share_partitions(services).count_jobs(group.group_id, named)
            else:
                await share_partitions(services).write_dead_letters(group.group_id, named)
    return await services.slices.run(_waiting_here(services, request, counted))


def _waiting_here(
    services: Services,
    request: messages.DescribeShareGroupOffsetsRequest,
    counted: Mapping[str, Mapping[SharePartitionId, Jobs]],
) -> Steps[messages.DescribeShareGroupOffsetsResponse]:
    """This node's answer as a partition leader: each group's unfinished records, and its unwritten dead letters."""
    share_partitions = services.share_partitions_in_use()
    waiting = {} if share_partitions is None else share_partitions.waiting_letters()
    expired = {} if share_partitions is None else share_partitions.expired_locks.recent()
    groups = []
    for group in request.groups:
        described = messages.DescribeShareGroupOffsetsResponseGroup(group_id=group.group_id)
        loaded = {} if share_partitions is None else share_partitions.jobs(group.group_id)
        unread = {each: Jobs(0, 0, 0, None) for each in expired if each.group_id == group.group_id}
        for identity, jobs in {**unread, **loaded, **counted.get(group.group_id, {})}.items():
            partition = _partition(identity.index)
            if jobs.unfinished is not None:
                partition.lag = jobs.unfinished
            next_due_ms = -1 if jobs.next_due_ms is None else jobs.next_due_ms
            fields = [(messages.JOBS_TAG, f"{jobs.delayed} {jobs.in_work} {jobs.retried} {next_due_ms}".encode())]
            if letters := waiting.get(identity):
                fields.insert(0, (messages.DEAD_LETTERS_TAG, f"{letters.count} {letters.problem}".encode()))
            if locks := expired.get(identity):
                fields.append((messages.EXPIRED_LOCKS_TAG, f"{locks.records} {locks.last_ms}".encode()))
            if not jobs.is_complete:
                fields.append((messages.INCOMPLETE_TAG, b""))
            partition.unknown_tagged_fields = fields
            described.topics.append(
                messages.DescribeShareGroupOffsetsResponseTopic(topic_id=identity.topic_id, partitions=[partition])
            )
            yield
        groups.append(described)
    return messages.DescribeShareGroupOffsetsResponse(groups=groups)
