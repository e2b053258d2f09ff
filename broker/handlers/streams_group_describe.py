"""StreamsGroupDescribe (API key 89): the state, the topology and the members of streams groups (KIP-1071).

v1 adds the name of the assignor, and the description of the topology.

Not implemented:
- descriptions of topologies: Kafka stores them with a plugin, and has none by default. So
  StreamsGroupTopologyDescriptionUpdate is not served, and no client is asked to send it.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.hidden_parts import remove_hidden
from millstream.broker.handlers.describe_groups import describe
from millstream.broker.handlers.streams_group_heartbeat import check_enabled
from millstream.broker.network.request import RequestContext
from millstream.protocol.messages.streams_groups import (
    DescribedGroup,
    StreamsGroupDescribeRequest,
    StreamsGroupDescribeResponse,
)

# KIP-1331: the status of a group without a description of its topology.
NOT_STORED = 1


async def handle(
    services: Services, context: RequestContext, request: StreamsGroupDescribeRequest
) -> StreamsGroupDescribeResponse:
    groups = await describe(
        services,
        context,
        request.group_ids,
        services.groups.administration.describe_streams_groups,
        DescribedGroup,
        include_authorized_operations=request.include_authorized_operations,
        check_enabled=check_enabled,
    )
    for group in groups if request.include_topology_description else ():
        if not group.error_code:
            group.topology_description_status = NOT_STORED
    return await services.slices.run(remove_hidden(services, context, StreamsGroupDescribeResponse(groups=groups)))
