"""Requests for access control entries, and the entries that producers and consumers need."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from itertools import product
from typing import TypeVar

from msgspec.structs import astuple

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check, check_all
from millstream.broker.security import Acl, AclEffect, AclFilter, Operation, PatternType, Resource, word_of
from millstream.protocol.messages.acls import (
    AclCreation,
    AclDescription,
    CreateAclsRequest,
    CreateAclsResponse,
    DeleteAclsFilter,
    DeleteAclsMatchingAcl,
    DeleteAclsRequest,
    DeleteAclsResponse,
    DescribeAclsRequest,
    DescribeAclsResource,
    DescribeAclsResponse,
)

T = TypeVar("T")

EVERYTHING = AclFilter()
PRODUCER_OPERATIONS = {
    Resource.TOPIC: (Operation.DESCRIBE, Operation.WRITE, Operation.CREATE),
    Resource.TRANSACTIONAL_ID: (Operation.DESCRIBE, Operation.WRITE),
}
CONSUMER_OPERATIONS = {Resource.TOPIC: (Operation.DESCRIBE, Operation.READ), Resource.GROUP: (Operation.READ,)}

NamedResource = tuple[Resource, str]
# The part of an ACL that says who is allowed or denied: (effect, principal, host).
Subject = tuple[AclEffect, str, str]
Row = dict[str, str]


def only(acl: Acl) -> AclFilter:
    """The filter that matches this entry and no other one."""
    return AclFilter(*astuple(acl))


def acls_for(
    subjects: Sequence[Subject],
    resources: Sequence[NamedResource],
    operations: Iterable[Operation],
    pattern: PatternType,
) -> list[Acl]:
    """An ACL for each combination of subject, resource and operation. The cluster resource is always LITERAL."""
    return [
        Acl(
            resource,
            PatternType.LITERAL if resource is Resource.CLUSTER else pattern,
            name,
            who,
            host,
            operation,
            effect,
        )
        for (resource, name), operation, (effect, who, host) in product(resources, operations, subjects)
    ]


def create_acls(client: Client, acls: Sequence[Acl]) -> None:
    creations = [
        AclCreation(
            resource_type=acl.resource,
            resource_name=acl.name,
            resource_pattern_type=acl.pattern,
            principal=acl.principal,
            host=acl.host,
            operation=acl.operation,
            permission_type=acl.effect,
        )
        for acl in acls
    ]
    response = client.send_to_any(CreateAclsRequest(creations=creations), CreateAclsResponse)
    check_all(
        [
            (result.error_code, result.error_message, f"cannot create an ACL for {acl.principal}")
            for acl, result in zip(acls, response.results, strict=True)
        ]
    )


def describe_request(wanted: AclFilter) -> DescribeAclsRequest:
    return _on_wire(DescribeAclsRequest, wanted)


def describe_acls(client: Client, wanted: AclFilter) -> list[Row]:
    return list(map(row_of, describe_entries(client, wanted)))


def describe_entries(client: Client, wanted: AclFilter) -> list[AclFilter]:
    """Each matching ACL, as the filter that matches no other one. A newer broker may have some that are no `Acl`."""
    response = client.send_to_any(describe_request(wanted), DescribeAclsResponse)
    check(response.error_code, response.error_message, about="cannot list the ACLs")
    return [_entry(found, acl) for found in response.resources for acl in found.acls]


def delete_acls(client: Client, filters: Sequence[AclFilter]) -> list[Row]:
    """Delete the ACLs that match any of the filters. Returns the deleted ACLs."""
    request = DeleteAclsRequest(filters=[_on_wire(DeleteAclsFilter, each) for each in filters])
    deleted = []
    for result in client.send_to_any(request, DeleteAclsResponse).filter_results:
        check(result.error_code, result.error_message, about="cannot delete the ACLs")
        deleted += [row_of(_entry(acl, acl)) for acl in result.matching_acls]
    return deleted


def row_of(acl: Acl | AclFilter) -> Row:
    """Convert an ACL to a dict of readable texts, the form in which `describe_acls` returns ACLs."""
    return {
        "principal": acl.principal or "",
        "host": acl.host or "",
        "permission": _word(AclEffect, acl.effect),
        "operation": _word(Operation, acl.operation),
        "resource": _word(Resource, acl.resource),
        "pattern": _word(PatternType, acl.pattern),
        "name": acl.name or "",
    }


def _on_wire(message: Callable[..., T], wanted: AclFilter) -> T:
    return message(
        resource_type_filter=wanted.resource,
        resource_name_filter=wanted.name,
        pattern_type_filter=wanted.pattern,
        principal_filter=wanted.principal,
        host_filter=wanted.host,
        operation=wanted.operation,
        permission_type=wanted.effect,
    )


def _entry(of: DescribeAclsResource | DeleteAclsMatchingAcl, acl: AclDescription | DeleteAclsMatchingAcl) -> AclFilter:
    resource = of.resource_type, of.pattern_type, of.resource_name
    return AclFilter(*resource, acl.principal, acl.host, acl.operation, acl.permission_type)


def _word(kind: type[AclEffect | Operation | Resource | PatternType], number: int) -> str:
    try:
        return word_of(kind(number))
    except ValueError:  # a newer broker may have numbers without a name here
        return str(number)
