"""ConsumerGroupDescribe (API key 69): the state and the members of groups with the consumer protocol (KIP-848).

v1 adds the type of each member (KIP-1099). DescribeGroups describes the groups with the classic protocol.
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handlers.consumer_group_heartbeat import check_enabled
from millstream.broker.handlers.describe_groups import describe
from millstream.broker.request import RequestContext
from millstream.protocol.messages.consumer_groups import (
    ConsumerGroupDescribeRequest,
    ConsumerGroupDescribeResponse,
    DescribedGroup,
)


async def handle(
    services: Services, context: RequestContext, request: ConsumerGroupDescribeRequest
) -> ConsumerGroupDescribeResponse:
    groups = await describe(
        services,
        context,
        request.group_ids,
        services.groups.administration.describe_consumer_groups,
        DescribedGroup,
        include_authorized_operations=request.include_authorized_operations,
        topics_of=_topics,
        check_enabled=check_enabled,
    )
    return ConsumerGroupDescribeResponse(groups=groups)


def _topics(group: DescribedGroup) -> Steps[set[str]]:
    """The subscribed and the assigned topics of all members."""
    topics: set[str] = set()
    for member in group.members:
        topics.update(member.subscribed_topic_names)
        for assignment in (member.assignment, member.target_assignment):
            topics.update(topic.topic_name for topic in assignment.topic_partitions)
        yield
    return topics
