"""Serves produce requests during a controlled shutdown: passes their records on to the new leaders.

Producers then get no error, after which most clients would pause before they retry. `cluster/handover.py` has the state
of the shutdown and the connections to the new leaders.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

from millstream.broker.handler_support import Services
from millstream.broker.metadata import NO_LEADER
from millstream.broker.metadata.listener_view import MOVED
from millstream.broker.network import PeerUnreachable
from millstream.broker.request import Deferred, RequestContext
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.produce import (
    PartitionProduceData,
    PartitionProduceResponse,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
    TopicProduceResponse,
)

# The most partitions in a request that is passed on. A larger request gets NOT_LEADER_OR_FOLLOWER, and its client finds
# the new leaders itself.
PARTITIONS_MAX = 500
# Software names of clients whose records are not passed on to the new leader. They switch at once when an error
# response names that leader (KIP-951), but pause when a connection is closed. So they get the error.
FOLLOW_LEADER_HINTS = frozenset({"kgo"})
# Errors with which the new leader denies this node the write. It checks the permissions of this node, which may be
# fewer than the client's, so the client must send the records itself.
NODE_DENIED = frozenset({ErrorCode.TOPIC_AUTHORIZATION_FAILED, ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED})
# The most attempts to send records to a new leader, which refuses them until it learns of its election. With pauses of
# `RETRY_S`, all attempts take about two seconds.
ATTEMPTS_MAX = 400
RETRY_S = 0.005


async def produce_at_new_leaders(
    services: Services,
    context: RequestContext,
    request: ProduceRequest,
    produce_here: Callable[[], Awaitable[Deferred]],
) -> Deferred:
    """Pass the records on to the new leaders. The caller has waited for the leadership to move.

    Calls `produce_here` instead if this broker still leads a partition."""
    if context.session.client_software_name in FOLLOW_LEADER_HINTS:
        return await produce_here()
    batches = [(topic, data) for topic in request.topic_data for data in topic.partition_data]
    leaders = [_leader_of(services, topic, data.index) for topic, data in batches]
    if len(batches) > PARTITIONS_MAX or services.node_id in leaders or NO_LEADER in leaders:
        return await produce_here()
    deferred = Deferred()
    answering = _produce_all(services, context.api_version, request, batches, deferred)
    if all((topic.name or topic.topic_id, data.index) in services.handover.accepted for topic, data in batches):
        # Each new leader has already accepted records from this node, so no retry is expected that could reorder them.
        # Send in the background, and let the connection start its next request.
        services.handover.run(answering)
    else:
        await answering
    return deferred


async def _produce_all(
    services: Services,
    version: int,
    request: ProduceRequest,
    batches: Sequence[tuple[TopicProduceData, PartitionProduceData]],
    deferred: Deferred,
) -> None:
    responses = await asyncio.gather(*[_produce(services, version, request, *batch) for batch in batches])
    deferred.resolve(ProduceResponse(responses=list(responses)) if request.acks else None)


async def _produce(
    services: Services, version: int, request: ProduceRequest, topic: TopicProduceData, data: PartitionProduceData
) -> TopicProduceResponse:
    # Pass acks=0 on as acks=1, so that the new leader sends a response to wait for.
    passed_on = ProduceRequest(
        transactional_id=request.transactional_id,
        acks=request.acks or 1,
        timeout_ms=request.timeout_ms,
        topic_data=[TopicProduceData(name=topic.name, topic_id=topic.topic_id, partition_data=[data])],
    )
    for _ in range(ATTEMPTS_MAX):
        leader_id = _leader_of(services, topic, data.index)
        try:
            response = (await services.handover.produce(leader_id, passed_on, version)).responses[0]
        except PeerUnreachable:
            break
        error = response.partition_responses[0].error_code
        if error in NODE_DENIED:
            break  # the client sends the records again, to the new leader
        if error not in MOVED:
            services.handover.accepted.add((topic.name or topic.topic_id, data.index))
            return response
        await asyncio.sleep(RETRY_S)
    refused = PartitionProduceResponse(index=data.index, error_code=ErrorCode.NOT_LEADER_OR_FOLLOWER, base_offset=-1)
    return TopicProduceResponse(name=topic.name, topic_id=topic.topic_id, partition_responses=[refused])


def _leader_of(services: Services, topic: TopicProduceData, index: int) -> int:
    image = services.metadata.image
    found = image.topics_by_name.get(topic.name) if topic.name else image.topics_by_id.get(topic.topic_id)
    if found is None or not 0 <= index < len(found.partitions):
        return NO_LEADER
    return found.partitions[index].leader
