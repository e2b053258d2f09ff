"""DescribeCluster (API key 60): the brokers and the controller (KIP-700).

v1 can ask for controllers instead of brokers (KIP-919). Only a controller's listener describes them, and it describes
no brokers. v2 can include fenced brokers (KIP-1073). Tagged fields of this project add what is wrong
(`health/findings.py`), the machines of brokers (`metadata/machines.py`), and this node's release.

Unlike Kafka:
- a controller lists the voters and itself, each with the address that the nodes use. Other controllers without a vote
  are missing, because controllers do not register.
- a controller listener without authentication refuses admin clients if the node's clients have to authenticate.
"""

from __future__ import annotations

from millstream import __version__
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import authorized_cluster_operations, is_allowed, require
from millstream.broker.health.findings import HEALTH_TAG, NODE, Finding, findings_as_tags
from millstream.broker.metadata import with_machine
from millstream.broker.network.request import RequestContext
from millstream.broker.security import ALTER_CLUSTER, CLUSTER_ACTION, DESCRIBE_CLUSTER
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.cluster import (
    RELEASE_TAG,
    DescribeClusterBroker,
    DescribeClusterRequest,
    DescribeClusterResponse,
)

ENDPOINT_BROKER = 1
ENDPOINT_CONTROLLER = 2


async def handle(
    services: Services, context: RequestContext, request: DescribeClusterRequest
) -> DescribeClusterResponse:
    response = _describe(services, context, request)
    tags = dict(request.unknown_tagged_fields or ())
    scope = tags.get(HEALTH_TAG)
    if scope is not None and response.error_code == ErrorCode.NONE:
        # Clients need DESCRIBE on the cluster. CLUSTER_ACTION is enough, too, because other nodes may have only that.
        if not is_allowed(services, context, CLUSTER_ACTION):
            require(services, context, DESCRIBE_CLUSTER)
        response.unknown_tagged_fields = findings_as_tags(await _findings(services, context, scope))
    if RELEASE_TAG in tags:
        response.unknown_tagged_fields = [*(response.unknown_tagged_fields or ()), (RELEASE_TAG, __version__.encode())]
    return response


async def handle_at_controller(
    services: Services, context: RequestContext, request: DescribeClusterRequest
) -> DescribeClusterResponse:
    """Describe the controllers, on a controller's listener.

    This is the first request of an admin client with `bootstrap.controllers`. As in Kafka, it needs ALTER on the
    cluster. A broker that asks for this node's findings gets only those."""
    if (HEALTH_TAG, NODE) in (request.unknown_tagged_fields or ()):
        require(services, context, CLUSTER_ACTION)
        findings = findings_as_tags(await services.health.findings())
        return DescribeClusterResponse(cluster_id=services.cluster_id, unknown_tagged_fields=findings)
    require(services, context, ALTER_CLUSTER)
    if request.endpoint_type != ENDPOINT_CONTROLLER:
        return _wrong_endpoint_type(request, "this is a controller's listener: use --bootstrap-controller")
    response = DescribeClusterResponse(cluster_id=services.cluster_id, endpoint_type=ENDPOINT_CONTROLLER)
    if request.include_cluster_authorized_operations:
        response.cluster_authorized_operations = authorized_cluster_operations(services, context)
    for node_id in sorted({*services.quorum.configuration.voters, services.node_id}):
        address = services.members.address_of(node_id)
        if address is not None:
            response.brokers.append(DescribeClusterBroker(broker_id=node_id, host=address[0], port=address[1]))
            if node_id == services.quorum.leader_id:
                response.controller_id = node_id
    return response


async def handle_at_open_controller(
    services: Services, context: RequestContext, request: DescribeClusterRequest
) -> DescribeClusterResponse:
    """Tell an admin client why this listener does not serve it."""
    if request.endpoint_type == ENDPOINT_CONTROLLER:
        return DescribeClusterResponse(
            error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
            error_message="clients have to authenticate, but a controller listener of this node has no "
            "authentication, so it serves only nodes: use --bootstrap-server",
        )
    return await handle_at_controller(services, context, request)


def _wrong_endpoint_type(request: DescribeClusterRequest, mismatch: str) -> DescribeClusterResponse:
    if request.endpoint_type not in (ENDPOINT_BROKER, ENDPOINT_CONTROLLER):
        return DescribeClusterResponse(
            error_code=ErrorCode.UNSUPPORTED_ENDPOINT_TYPE,
            error_message=f"unknown endpoint type {request.endpoint_type}; use 1 for brokers, or 2 for controllers",
        )
    return DescribeClusterResponse(error_code=ErrorCode.MISMATCHED_ENDPOINT_TYPE, error_message=mismatch)


async def _findings(services: Services, context: RequestContext, scope: bytes) -> list[Finding]:
    # Imported late: the usual request does not need it.
    from millstream.broker.handler_support.cluster_health import everything_wrong, visible_to

    if scope == NODE:
        findings = await services.health.findings()
        return findings if is_allowed(services, context, CLUSTER_ACTION) else visible_to(services, context, findings)
    return await everything_wrong(services, context, services.slices)


def _describe(services: Services, context: RequestContext, request: DescribeClusterRequest) -> DescribeClusterResponse:
    if request.endpoint_type != ENDPOINT_BROKER:
        return _wrong_endpoint_type(request, "this is a broker's listener: use --bootstrap-server")
    view = services.view_of(context.session.listener_name)
    response = DescribeClusterResponse(
        cluster_id=services.cluster_id, controller_id=view.controller_id(services.controller.leader_id)
    )
    if request.include_cluster_authorized_operations:
        response.cluster_authorized_operations = authorized_cluster_operations(services, context)
    for broker in services.metadata.image.brokers.values():
        endpoint = broker.endpoints.get(context.session.listener_name)
        if endpoint is None or (broker.fenced and not request.include_fenced_brokers):
            continue
        response.brokers.append(
            DescribeClusterBroker(
                broker_id=broker.node_id,
                host=endpoint[0],
                port=endpoint[1],
                rack=broker.rack,
                is_fenced=broker.fenced,
                unknown_tagged_fields=with_machine(None, broker.machine),
            )
        )
    return response
