"""OffsetFetch (API key 9): the committed offsets of groups.

v2 accepts null for all topics and adds an error for the whole request (KIP-88), v5 adds leader epochs (KIP-320), v6 is
flexible, v7 can require stable offsets (KIP-447), v8 accepts several groups (KIP-709), v9 member epochs (KIP-848), v10
names topics by id (KIP-516). v0 is not served, because its clients expect offsets in ZooKeeper.

Unlike Kafka:
- beside a group's NOT_COORDINATOR or COORDINATOR_LOAD_IN_PROGRESS, librdkafka gets UNSTABLE_OFFSET_COMMIT for each
  partition that it has named. Only then does it always repeat the request. Otherwise its consumer may never read.
- in v3, aiokafka gets these two errors for each partition. It ignores the group's, and would reset its offsets.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check
from millstream.broker.handler_support.api_permissions import permission_of
from millstream.broker.handler_support.hidden_parts import remove_hidden
from millstream.broker.metadata import MetadataImage
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Resource
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.committed_offsets import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
)
from millstream.protocol.primitives import ZERO_UUID

GROUP_PERMISSION = permission_of(ApiKey.OFFSET_FETCH, Resource.GROUP)
TOPIC_PERMISSION = permission_of(ApiKey.OFFSET_FETCH, Resource.TOPIC)

TOP_LEVEL_ERROR_MIN_VERSION = 2
OVERLOOKED_VERSION = 3
UNSTABLE_MIN_VERSION = 7
GROUPS_MIN_VERSION = 8
TOPIC_ID_MIN_VERSION = 10
# How many groups of a request wait concurrently, each with a copy of its offsets.
GROUPS_AT_ONCE = 100
# The errors of a group while its coordinator moves.
MOVING = (ErrorCode.NOT_COORDINATOR, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
# librdkafka's logical offset for "ask the coordinator". If its assignment has changed during the request, it starts an
# unstable partition from the offset in the response. With -1, it would then apply auto.offset.reset.
LIBRDKAFKA_OFFSET_STORED = -1000


def handle(services: Services, context: RequestContext, request: OffsetFetchRequest) -> Steps[OffsetFetchResponse]:
    """Return the offsets of each group. If a group or partition is named several times, it is answered once."""
    if context.api_version < GROUPS_MIN_VERSION:
        return (yield from _fetch_one(services, context, request))
    groups = yield from _merge(request.groups)
    response = OffsetFetchResponse()
    for start in range(0, len(groups), GROUPS_AT_ONCE):
        begun = []
        for group in groups[start : start + GROUPS_AT_ONCE]:
            begun.append((yield from _begin(services, context, group, request.require_stable)))
            yield
        for steps in begun:
            response.groups.append((yield from steps))
    return response


def _merge(groups: Sequence[OffsetFetchRequestGroup]) -> Steps[list[OffsetFetchRequestGroup]]:
    merged: dict[str, OffsetFetchRequestGroup] = {}
    for group in groups:
        known = merged.setdefault(group.group_id, group)
        if known is not group and known.topics is not None:
            if group.topics is None:
                known.topics = None
            else:
                known.topics += group.topics
        yield
    return list(merged.values())


def _begin(
    services: Services, context: RequestContext, group: OffsetFetchRequestGroup, require_stable: bool
) -> Steps[Steps[OffsetFetchResponseGroup]]:
    """Ask the coordinator of one group. Returns the steps that wait for it, so that groups can wait concurrently."""
    if denied := check(services, context, GROUP_PERMISSION, group.group_id):
        return _failed(group, denied)
    refused: list[OffsetFetchResponseTopics] = []
    named = group.topics
    if named is not None:
        group.topics, refused = yield from _resolve(services, context, named)
    if services.state.status.is_waking(asyncio.get_running_loop().time()):
        fetching = _failed(group, ErrorCode.COORDINATOR_LOAD_IN_PROGRESS)
    else:
        fetching = services.groups.offsets.begin_fetch(group, require_stable=require_stable)
    return _complete(services, context, fetching, named, refused)


def _failed(group: OffsetFetchRequestGroup, code: ErrorCode) -> Steps[OffsetFetchResponseGroup]:
    yield
    return OffsetFetchResponseGroup(group_id=group.group_id, error_code=code)


def _complete(
    services: Services,
    context: RequestContext,
    fetching: Steps[OffsetFetchResponseGroup],
    named: Sequence[OffsetFetchRequestTopics] | None,
    refused: list[OffsetFetchResponseTopics],
) -> Steps[OffsetFetchResponseGroup]:
    """If the request has `named` no topics, those that the sender may not describe are omitted."""
    response = yield from fetching
    if response.error_code:
        needs_unstable = context.session.software.repeats_only_unstable_offset_fetches
        if needs_unstable and response.error_code in MOVING and context.api_version >= UNSTABLE_MIN_VERSION:
            response.topics = yield from _to_ask_again(named or ())
        return response
    if named is None:
        yield from remove_hidden(services, context, OffsetFetchResponse(groups=[response]))
        if context.api_version >= TOPIC_ID_MIN_VERSION:
            response.topics = _with_ids(services.metadata.image, response.topics)
    response.topics += refused
    return response


def _resolve(
    services: Services, context: RequestContext, topics: Sequence[OffsetFetchRequestTopics]
) -> Steps[tuple[list[OffsetFetchRequestTopics], list[OffsetFetchResponseTopics]]]:
    """Set both the name and the id of each topic. Returns the topics to look up, and the responses for the others."""
    image = services.metadata.image
    known, refused = [], []
    for topic in topics:
        by_id = context.api_version >= TOPIC_ID_MIN_VERSION
        found = image.topics_by_id.get(topic.topic_id) if by_id else image.topics_by_name.get(topic.name)
        name = topic.name if found is None else found.name
        if by_id and found is None:
            refused.append((yield from _refused(topic, ErrorCode.UNKNOWN_TOPIC_ID)))
        elif denied := check(services, context, TOPIC_PERMISSION, name):
            refused.append((yield from _refused(topic, denied)))
        elif found is not None:
            topic.name, topic.topic_id = found.name, found.topic_id
            known.append(topic)
        else:
            # The topic does not exist, but ask for its offsets anyway. If it was deleted, the coordinator may not have
            # removed them yet.
            known.append(topic)
        yield
    return known, refused


def _to_ask_again(topics: Sequence[OffsetFetchRequestTopics]) -> Steps[list[OffsetFetchResponseTopics]]:
    """Responses that make librdkafka ask for these partitions again. They contain only what the request did."""
    answers = []
    for topic in topics:
        answers.append((yield from _refused(topic, ErrorCode.UNSTABLE_OFFSET_COMMIT, LIBRDKAFKA_OFFSET_STORED)))
        yield
    return answers


def _refused(topic: OffsetFetchRequestTopics, code: ErrorCode, offset: int = -1) -> Steps[OffsetFetchResponseTopics]:
    answer = OffsetFetchResponseTopics(name=topic.name, topic_id=topic.topic_id)
    for index in topic.partition_indexes:
        answer.partitions.append(
            OffsetFetchResponsePartitions(partition_index=index, committed_offset=offset, error_code=code)
        )
        yield
    return answer


def _with_ids(image: MetadataImage, topics: list[OffsetFetchResponseTopics]) -> list[OffsetFetchResponseTopics]:
    """Set the ids of all topics. Deleted topics have none and are omitted."""
    for topic in topics:
        found = image.topics_by_name.get(topic.name)
        topic.topic_id = ZERO_UUID if found is None else found.topic_id
    return [topic for topic in topics if topic.topic_id != ZERO_UUID]


# --- v1–v7: one group ----------------------------------------------------------------------------------------------


def _fetch_one(services: Services, context: RequestContext, request: OffsetFetchRequest) -> Steps[OffsetFetchResponse]:
    group = OffsetFetchRequestGroup(group_id=request.group_id, topics=None)
    if request.topics is not None:
        group.topics = [
            OffsetFetchRequestTopics(name=topic.name, partition_indexes=topic.partition_indexes)
            for topic in request.topics
        ]
    fetching = yield from _begin(services, context, group, request.require_stable)
    return (yield from _as_before_v8(context, request, (yield from fetching)))


def _as_before_v8(
    context: RequestContext, request: OffsetFetchRequest, fetched: OffsetFetchResponseGroup
) -> Steps[OffsetFetchResponse]:
    version, response = context.api_version, OffsetFetchResponse(error_code=fetched.error_code)
    for topic in fetched.topics:
        answer = OffsetFetchResponseTopic(name=topic.name)
        response.topics.append(answer)
        for partition in topic.partitions:
            answer.partitions.append(
                OffsetFetchResponsePartition(
                    partition_index=partition.partition_index,
                    committed_offset=partition.committed_offset,
                    committed_leader_epoch=partition.committed_leader_epoch,
                    metadata=partition.metadata,
                    error_code=partition.error_code,
                )
            )
            yield
    overlooks = version == OVERLOOKED_VERSION and context.session.software.ignores_group_error_of_offset_fetch
    if (overlooks and fetched.error_code in MOVING) or (fetched.error_code and version < TOP_LEVEL_ERROR_MIN_VERSION):
        # The client reads only the errors of partitions.
        for requested in request.topics or ():
            answer = OffsetFetchResponseTopic(name=requested.name)
            response.topics.append(answer)
            for index in requested.partition_indexes:
                answer.partitions.append(
                    OffsetFetchResponsePartition(
                        partition_index=index, committed_offset=-1, error_code=fetched.error_code
                    )
                )
                yield
    return response
