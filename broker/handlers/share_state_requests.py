"""What other brokers ask the share coordinator (KIP-932). Each function has the name of its API.

The share state of a partition is a group's start offset there, and the delivery state of the records after it. If the
sender lacks CLUSTER_ACTION, each partition of the request gets CLUSTER_AUTHORIZATION_FAILED.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.network.request import RequestContext
from millstream.broker.security import CLUSTER_ACTION
from millstream.broker.share_coordinator import ShareCoordinator
from millstream.protocol import Request, Response
from millstream.protocol.errors import KafkaError


async def initialize_share_group_state(services: Services, context: RequestContext, request: Request) -> Response:
    """InitializeShareGroupState (API key 83): the group coordinator creates a share group's state for partitions."""
    return await _ask(services, context, request)


async def read_share_group_state(services: Services, context: RequestContext, request: Request) -> Response:
    """ReadShareGroupState (API key 84): a new partition leader loads a share group's delivery state.

    The leader epoch of the request fences earlier leaders."""
    return await _ask(services, context, request)


async def write_share_group_state(services: Services, context: RequestContext, request: Request) -> Response:
    """WriteShareGroupState (API key 85): a partition leader stores changes of a share group's delivery state.

    v1 adds the number of finished records after the start offset (KIP-1226)."""
    return await _ask(services, context, request)


async def delete_share_group_state(services: Services, context: RequestContext, request: Request) -> Response:
    """DeleteShareGroupState (API key 86): the group coordinator deletes a share group's delivery state."""
    return await _ask(services, context, request)


async def read_share_group_state_summary(services: Services, context: RequestContext, request: Request) -> Response:
    """ReadShareGroupStateSummary (API key 87): the group coordinator reads how far a share group has come.

    v1 adds the number of finished records after the start offset (KIP-1226)."""
    return await _ask(services, context, request)


async def _ask(services: Services, context: RequestContext, request: Request) -> Response:
    refusal: KafkaError | None = None
    try:
        require(services, context, CLUSTER_ACTION)
    except KafkaError as error:
        refusal = error.with_traceback(None)
    # This annotation makes the module import `ShareCoordinator`, so its package is loaded by the thread that loads this
    # handler. Otherwise the import would happen here, and block the event loop.
    coordinator: ShareCoordinator = services.share_coordinator()
    return await coordinator.answer(request, refusal)
