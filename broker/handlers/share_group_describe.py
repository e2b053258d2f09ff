"""ShareGroupDescribe (API key 77): the state and the members of share groups (KIP-932)."""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.share_groups import share_groups
from millstream.broker.handlers.describe_groups import describe
from millstream.broker.request import RequestContext
from millstream.protocol.messages.share_groups import (
    DescribedGroup,
    ShareGroupDescribeRequest,
    ShareGroupDescribeResponse,
)


async def handle(
    services: Services, context: RequestContext, request: ShareGroupDescribeRequest
) -> ShareGroupDescribeResponse:
    groups = await describe(
        services,
        context,
        request.group_ids,
        services.groups.administration.describe_share_groups,
        DescribedGroup,
        include_authorized_operations=request.include_authorized_operations,
        topics_of=_topics,
        check_enabled=share_groups,
    )
    return ShareGroupDescribeResponse(groups=groups)


def _topics(group: DescribedGroup) -> Steps[set[str]]:
    """The topics that the members subscribe to. Their assignments contain no other topics."""
    topics: set[str] = set()
    for member in group.members:
        topics.update(member.subscribed_topic_names)
        yield
    return topics
