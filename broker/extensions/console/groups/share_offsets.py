"""How far share groups have read, and requests to change it."""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.extensions.admin.group_lag import GroupOffsets
from millstream.broker.extensions.admin.share_lag import DESCRIBE_OFFSETS_VERSION, with_offsets
from millstream.broker.handler_support.end_offsets import TIMEOUT_MS
from millstream.broker.network import PeerConnection
from millstream.protocol.messages.share_groups import (
    AlterShareGroupOffsetsRequest,
    AlterShareGroupOffsetsRequestPartition,
    AlterShareGroupOffsetsRequestTopic,
    DescribeShareGroupOffsetsRequest,
    DescribeShareGroupOffsetsRequestGroup,
    DescribeShareGroupOffsetsResponse,
)

ALTER_OFFSETS_VERSION = 0


async def share_offsets(peer: PeerConnection, group: str, members: int) -> tuple[GroupOffsets, bool]:
    """The offsets of a share group, and whether those of all its partitions could be read.

    `peer` coordinates the group. Leaves out topics that the visitor may not see. Raises PeerUnreachable."""
    response = await peer.send(
        DescribeShareGroupOffsetsRequest(groups=[DescribeShareGroupOffsetsRequestGroup(group_id=group, topics=None)]),
        DescribeShareGroupOffsetsResponse,
        version=DESCRIBE_OFFSETS_VERSION,
        timeout_ms=TIMEOUT_MS,
    )
    [described] = response.groups
    has_failed = described.error_code or any(each.error_code for topic in described.topics for each in topic.partitions)
    return with_offsets(GroupOffsets(group, members, {}, is_shared=True), described.topics), not has_failed


def alter_request(group: str, offsets: Mapping[str, Mapping[int, int]]) -> AlterShareGroupOffsetsRequest:
    topics = [
        AlterShareGroupOffsetsRequestTopic(
            topic_name=topic,
            partitions=[
                AlterShareGroupOffsetsRequestPartition(partition_index=index, start_offset=offset)
                for index, offset in partitions.items()
            ],
        )
        for topic, partitions in offsets.items()
    ]
    return AlterShareGroupOffsetsRequest(group_id=group, topics=topics)
