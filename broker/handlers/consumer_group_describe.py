"""ConsumerGroupDescribe (API key 69): the state and the members of groups with the consumer protocol (KIP-848).

v1 adds the type of each member (KIP-1099). DescribeGroups describes the groups with the classic protocol.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.hidden_parts import remove_hidden
from millstream.broker.handlers.consumer_group_heartbeat import check_enabled
from millstream.broker.handlers.describe_groups import describe
from millstream.broker.network.request import RequestContext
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
        check_enabled=check_enabled,
    )
    return await services.slices.run(remove_hidden(services, context, ConsumerGroupDescribeResponse(groups=groups)))
