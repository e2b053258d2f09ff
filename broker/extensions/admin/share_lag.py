"""Gets the offsets and the lag of share groups from their share coordinators."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import replace

from millstream.broker.client.share_groups import offsets_request
from millstream.broker.extensions.admin.group_lag import GroupOffsets
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.end_offsets import TIMEOUT_MS
from millstream.broker.handlers import describe_share_group_offsets
from millstream.broker.network.request import RequestContext, internal_session
from millstream.protocol import TopicPartition
from millstream.protocol.api_keys import ApiKey
from millstream.protocol.messages.share_groups import DescribeShareGroupOffsetsResponseTopic

DESCRIBE_OFFSETS_VERSION = 1
# The most share groups whose offsets are requested, because each one costs time. Other groups are shown without a lag.
GROUPS_MAX = 200


def with_offsets(group: GroupOffsets, topics: Iterable[DescribeShareGroupOffsetsResponseTopic]) -> GroupOffsets:
    """A copy of `group` with the start offsets and lags from the `topics` of a DescribeShareGroupOffsets response."""
    starts, unfinished = {}, {}
    unread: dict[TopicPartition, int | None] = {}
    for topic in topics:
        for each in topic.partitions:
            if each.error_code:
                continue
            key = topic.topic_name, each.partition_index
            if each.start_offset < 0:
                unread[key] = None
                continue
            starts[key] = each.start_offset
            if each.lag >= 0:
                unfinished[key] = each.lag
    return replace(group, committed=starts, unfinished=unfinished, uncommitted=unread)


async def add_share_offsets(groups: Sequence[GroupOffsets], services: Services) -> list[GroupOffsets]:
    """Return `groups` with the offsets of the share groups filled in.

    If the share coordinators do not answer in time, the groups are returned unchanged."""
    shared = [group.group_id for group in groups if group.is_shared][:GROUPS_MAX]
    if not shared:
        return list(groups)
    context = RequestContext(
        ApiKey.DESCRIBE_SHARE_GROUP_OFFSETS, DESCRIBE_OFFSETS_VERSION, 0, internal_session(services.node_id)
    )
    try:
        async with asyncio.timeout(TIMEOUT_MS / 1000):
            response = await describe_share_group_offsets.handle(services, context, offsets_request(shared))
    except TimeoutError:
        return list(groups)
    topics = {group.group_id: group.topics for group in response.groups}
    return [with_offsets(each, topics.get(each.group_id, ())) if each.is_shared else each for each in groups]
