"""DeleteAcls (API key 31): deletes the access control entries that match a filter (KIP-140).

v1 adds prefixed patterns (KIP-290), v2 is flexible, v3 adds the resource type USER (KIP-373). The entries of all
filters are deleted together. Without an authorizer, the answer is SECURITY_DISABLED for every filter.
"""

from __future__ import annotations

from millstream.broker.controller import find_acls
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handlers.describe_acls import NO_AUTHORIZER, read_filter
from millstream.broker.network.request import RequestContext
from millstream.broker.security import ALTER_CLUSTER, Acl
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.acls import (
    DeleteAclsFilterResult,
    DeleteAclsMatchingAcl,
    DeleteAclsRequest,
    DeleteAclsResponse,
)


async def handle(services: Services, context: RequestContext, request: DeleteAclsRequest) -> DeleteAclsResponse:
    """Delete the entries that match any valid filter. Invalid filters get an error each."""
    try:
        require(services, context, ALTER_CLUSTER)
        if services.authorizer is None:
            raise KafkaError(ErrorCode.SECURITY_DISABLED, NO_AUTHORIZER)
        acls, results = await services.slices.run(_find_all(services, request))
        await services.controller.delete_acls(acls)
    except KafkaError as error:
        refusal = DeleteAclsFilterResult(error_code=error.code, error_message=error.message)
        return DeleteAclsResponse(filter_results=[refusal] * len(request.filters))
    return DeleteAclsResponse(filter_results=results)


def _find_all(services: Services, request: DeleteAclsRequest) -> Steps[tuple[list[Acl], list[DeleteAclsFilterResult]]]:
    image = services.controller.image
    acls: list[Acl] = []
    results = []
    for requested in request.filters:
        result = DeleteAclsFilterResult(error_message=None)
        try:
            found = yield from find_acls(image, read_filter(requested))
        except KafkaError as error:
            result.error_code, result.error_message = error.code, error.message
        else:
            acls += found
            result.matching_acls = [_matching(acl) for acl in found]
        results.append(result)
        yield
    return acls, results


def _matching(acl: Acl) -> DeleteAclsMatchingAcl:
    return DeleteAclsMatchingAcl(
        error_message=None,
        resource_type=acl.resource,
        resource_name=acl.name,
        pattern_type=acl.pattern,
        principal=acl.principal,
        host=acl.host,
        operation=acl.operation,
        permission_type=acl.effect,
    )
