"""StreamsGroupDescribe (API key 89): the state, the topology and the members of streams groups (KIP-1071).

v1 adds the name of the assignor, and the description of the topology.

Not implemented:
- descriptions of topologies: Kafka stores them with a plugin, and has none by default. So
  StreamsGroupTopologyDescriptionUpdate is not served, and no client is asked to send it.
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handlers.describe_groups import describe
from millstream.broker.handlers.streams_group_heartbeat import check_enabled
from millstream.broker.request import RequestContext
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
        topics_of=_topics,
        check_enabled=check_enabled,
    )
    for group in groups if request.include_topology_description else ():
        if not group.error_code:
            group.topology_description_status = NOT_STORED
    return StreamsGroupDescribeResponse(groups=groups)


def _topics(group: DescribedGroup) -> Steps[set[str]]:
    """The topics that the application reads, and its internal topics."""
    topics: set[str] = set()
    for subtopology in (group.topology and group.topology.subtopologies) or ():
        topics.update(subtopology.source_topics, subtopology.repartition_sink_topics)
        topics.update(
            topic.name for topic in (*subtopology.repartition_source_topics, *subtopology.state_changelog_topics)
        )
        yield
    return topics
