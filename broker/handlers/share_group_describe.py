"""ShareGroupDescribe (API key 77): the state and the members of share groups (KIP-932)."""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.hidden_parts import remove_hidden
from millstream.broker.handler_support.share_groups import share_groups
from millstream.broker.handlers.describe_groups import describe
from millstream.broker.network.request import RequestContext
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
        check_enabled=share_groups,
    )
    return await services.slices.run(remove_hidden(services, context, ShareGroupDescribeResponse(groups=groups)))
