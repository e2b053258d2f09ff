"""ElectLeaders (API key 43): makes the preferred replicas leaders again (KIP-183).

v1 adds unclean elections, which accept any live replica (KIP-460). v2 is flexible.
"""

from __future__ import annotations

from collections.abc import Iterable

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import check
from millstream.broker.handler_support.calls import within
from millstream.broker.network.request import RequestContext
from millstream.broker.security import ALTER_CLUSTER
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.replicas import (
    ElectLeadersRequest,
    ElectLeadersResponse,
    PartitionResult,
    ReplicaElectionResult,
)

UNCLEAN = 1


async def handle(services: Services, context: RequestContext, request: ElectLeadersRequest) -> ElectLeadersResponse:
    refusal = check(services, context, ALTER_CLUSTER)
    if refusal:
        return await services.slices.run(_refuse(request, refusal))
    if request.election_type not in (0, UNCLEAN):
        raise KafkaError(ErrorCode.INVALID_REQUEST)
    places = None
    if request.topic_partitions is not None:
        places = ((topic.topic, index) for topic in request.topic_partitions for index in topic.partitions)
    election = services.brokers.elect_leaders(places, unclean=request.election_type == UNCLEAN)
    try:
        outcomes = await within(request.timeout_ms, election)
    except KafkaError as error:
        return await services.slices.run(_refuse(request, error.code))
    return await services.slices.run(_answer(outcomes))


def _refuse(request: ElectLeadersRequest, code: ErrorCode) -> Steps[ElectLeadersResponse]:
    """The response to a refused request. Every partition repeats the error, because v0 has no top-level error."""
    response = ElectLeadersResponse(error_code=code)
    for topic in request.topic_partitions or ():
        result = ReplicaElectionResult(topic=topic.topic)
        response.replica_election_results.append(result)
        for index in topic.partitions:
            result.partition_result.append(PartitionResult(partition_id=index, error_code=code))
            yield
    return response


def _answer(outcomes: Iterable[tuple[tuple[str, int], KafkaError | None]]) -> Steps[ElectLeadersResponse]:
    topics: dict[str, ReplicaElectionResult] = {}
    for (name, index), outcome in outcomes:
        topic = topics.setdefault(name, ReplicaElectionResult(topic=name))
        topic.partition_result.append(
            PartitionResult(
                partition_id=index,
                error_code=0 if outcome is None else outcome.code,
                error_message=None if outcome is None else outcome.message,
            )
        )
        yield
    return ElectLeadersResponse(replica_election_results=list(topics.values()))
