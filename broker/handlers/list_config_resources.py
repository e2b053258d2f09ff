"""ListConfigResources (API key 74): the resources that have settings.

v0 only lists client metrics subscriptions, under its old name ListClientMetricsResources. v1 lists any types
(KIP-1142). No types in the request mean all types.
"""

from __future__ import annotations

from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handler_support.config_resources import KINDS
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Operation, Permission, Resource
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.configs import (
    ConfigResource,
    ListConfigResourcesRequest,
    ListConfigResourcesResponse,
)

DESCRIBE_CLUSTER_CONFIGS = Permission(Resource.CLUSTER, Operation.DESCRIBE_CONFIGS)
ANY_TYPE_MIN_VERSION = 1


def handle(
    services: Services, context: RequestContext, request: ListConfigResourcesRequest
) -> ListConfigResourcesResponse:
    require(services, context, DESCRIBE_CLUSTER_CONFIGS)
    if context.api_version < ANY_TYPE_MIN_VERSION:
        wanted = frozenset({ResourceType.CLIENT_METRICS.value})
    else:
        wanted = frozenset(request.resource_types or ResourceType)
    if not wanted <= frozenset(ResourceType):
        return ListConfigResourcesResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
    return ListConfigResourcesResponse(
        config_resources=[
            ConfigResource(resource_name=name, resource_type=resource_type)
            for resource_type, kind in KINDS.items()
            if resource_type in wanted
            for name in kind.names(services.metadata.image)
        ]
    )
