"""DescribeAcls (API key 29): lists the access control entries that match a filter (KIP-140).

v1 adds prefixed patterns (KIP-290), v2 is flexible, v3 adds the resource type USER (KIP-373). Without an authorizer,
the answer is SECURITY_DISABLED.
"""

from __future__ import annotations

from itertools import groupby

from millstream.broker.controller import find_acls
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.network.request import RequestContext
from millstream.broker.security import DESCRIBE_CLUSTER, AclFilter
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.acls import (
    AclDescription,
    DeleteAclsFilter,
    DescribeAclsRequest,
    DescribeAclsResource,
    DescribeAclsResponse,
)

NO_AUTHORIZER = "No Authorizer is configured: set authorizer.class.name on all nodes"


def handle(services: Services, context: RequestContext, request: DescribeAclsRequest) -> Steps[DescribeAclsResponse]:
    require(services, context, DESCRIBE_CLUSTER)
    if services.authorizer is None:
        raise KafkaError(ErrorCode.SECURITY_DISABLED, NO_AUTHORIZER)
    found = yield from find_acls(services.metadata.image, read_filter(request))
    response = DescribeAclsResponse(error_message=None)
    for (resource, pattern, name), acls in groupby(found, lambda acl: (acl.resource, acl.pattern, acl.name)):
        response.resources.append(
            DescribeAclsResource(
                resource_type=resource,
                resource_name=name,
                pattern_type=pattern,
                acls=[
                    AclDescription(
                        principal=acl.principal, host=acl.host, operation=acl.operation, permission_type=acl.effect
                    )
                    for acl in acls
                ],
            )
        )
        yield
    return response


def read_filter(requested: DescribeAclsRequest | DeleteAclsFilter) -> AclFilter:
    """The filter of a request. Raises KafkaError INVALID_REQUEST if an enum field has an invalid value."""
    acl_filter = AclFilter(
        resource=requested.resource_type_filter,
        pattern=requested.pattern_type_filter,
        name=requested.resource_name_filter,
        principal=requested.principal_filter,
        host=requested.host_filter,
        operation=requested.operation,
        effect=requested.permission_type,
    )
    problem = acl_filter.problem()
    if problem is not None:
        raise KafkaError(ErrorCode.INVALID_REQUEST, problem)
    return acl_filter
