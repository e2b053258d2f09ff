"""CreateAcls (API key 30): adds access control entries (KIP-140).

v1 adds prefixed patterns (KIP-290), v2 is flexible, v3 adds the resource type USER (KIP-373). The host can be a network
(KIP-1276). Entries that exist already are no error. Without an authorizer, the answer is SECURITY_DISABLED for every
entry.
"""

from __future__ import annotations

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.access import require
from millstream.broker.handlers.describe_acls import NO_AUTHORIZER
from millstream.broker.network.request import RequestContext
from millstream.broker.security import (
    ALTER_CLUSTER,
    CLUSTER_NAME,
    Acl,
    AclEffect,
    Operation,
    PatternType,
    Resource,
    host_problem,
)
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.acls import AclCreation, AclCreationResult, CreateAclsRequest, CreateAclsResponse


async def handle(services: Services, context: RequestContext, request: CreateAclsRequest) -> CreateAclsResponse:
    """Create all valid entries together. Invalid entries get an error each."""
    try:
        require(services, context, ALTER_CLUSTER)
        if services.authorizer is None:
            raise KafkaError(ErrorCode.SECURITY_DISABLED, NO_AUTHORIZER)
        acls, results = await services.slices.run(_read_all(request))
        await services.controller.create_acls(acls)
    except KafkaError as error:
        refusal = AclCreationResult(error_code=error.code, error_message=error.message)
        return CreateAclsResponse(results=[refusal] * len(request.creations))
    return CreateAclsResponse(results=results)


def _read_all(request: CreateAclsRequest) -> Steps[tuple[list[Acl], list[AclCreationResult]]]:
    acls = []
    results = []
    for creation in request.creations:
        result = AclCreationResult(error_message=None)
        try:
            acls.append(_read(creation))
        except KafkaError as error:
            result.error_code, result.error_message = error.code, error.message
        results.append(result)
        yield
    return acls, results


def _read(creation: AclCreation) -> Acl:
    """Validate an entry of the request, and return it as an `Acl`. Raises KafkaError INVALID_REQUEST."""
    try:
        acl = Acl(
            resource=Resource(creation.resource_type),
            pattern=PatternType(creation.resource_pattern_type),
            name=creation.resource_name,
            principal=creation.principal,
            host=creation.host,
            operation=Operation(creation.operation),
            effect=AclEffect(creation.permission_type),
        )
    except ValueError as error:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"{error} in an ACL") from None
    if not acl.name:
        raise KafkaError(ErrorCode.INVALID_REQUEST, "the resource name of an ACL must not be empty")
    if acl.resource is Resource.CLUSTER and acl.name != CLUSTER_NAME:
        raise KafkaError(ErrorCode.INVALID_REQUEST, f"the name of the cluster resource is {CLUSTER_NAME}")
    if ":" not in acl.principal:
        problem = f"principal '{acl.principal}' needs a type, as in User:{acl.principal}"
        raise KafkaError(ErrorCode.INVALID_REQUEST, problem)
    if (host_error := host_problem(acl.host)) is not None:
        raise KafkaError(ErrorCode.INVALID_REQUEST, host_error)
    return acl
