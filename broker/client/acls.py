"""Requests for access control entries, and the entries that producers and consumers need."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import product

from millstream.broker.client.client import Client
from millstream.broker.client.errors import check, check_all
from millstream.broker.security import Acl, AclEffect, Operation, PatternType, Resource, word_of
from millstream.protocol.messages.acls import (
    ANY,
    AclCreation,
    AclDescription,
    CreateAclsRequest,
    CreateAclsResponse,
    DeleteAclsFilter,
    DeleteAclsMatchingAcl,
    DeleteAclsRequest,
    DeleteAclsResponse,
    DescribeAclsRequest,
    DescribeAclsResponse,
)

EVERYTHING = DeleteAclsFilter(
    resource_type_filter=ANY,
    resource_name_filter=None,
    pattern_type_filter=ANY,
    principal_filter=None,
    host_filter=None,
    operation=ANY,
    permission_type=ANY,
)


def only(acl: Acl) -> DeleteAclsFilter:
    """The filter that matches this entry and no other one."""
    return DeleteAclsFilter(
        resource_type_filter=acl.resource,
        resource_name_filter=acl.name,
        pattern_type_filter=acl.pattern,
        principal_filter=acl.principal,
        host_filter=acl.host,
        operation=acl.operation,
        permission_type=acl.effect,
    )


PRODUCER_OPERATIONS = {
    Resource.TOPIC: (Operation.DESCRIBE, Operation.WRITE, Operation.CREATE),
    Resource.TRANSACTIONAL_ID: (Operation.DESCRIBE, Operation.WRITE),
}
CONSUMER_OPERATIONS = {Resource.TOPIC: (Operation.DESCRIBE, Operation.READ), Resource.GROUP: (Operation.READ,)}

NamedResource = tuple[Resource, str]
# The part of an ACL that says who is allowed or denied: (effect, principal, host).
Subject = tuple[AclEffect, str, str]
Row = dict[str, str]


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


def describe_request(wanted: DeleteAclsFilter) -> DescribeAclsRequest:
    return DescribeAclsRequest(
        resource_type_filter=wanted.resource_type_filter,
        resource_name_filter=wanted.resource_name_filter,
        pattern_type_filter=wanted.pattern_type_filter,
        principal_filter=wanted.principal_filter,
        host_filter=wanted.host_filter,
        operation=wanted.operation,
        permission_type=wanted.permission_type,
    )


def describe_acls(client: Client, wanted: DeleteAclsFilter) -> list[Row]:
    return [row for row, _ in describe_entries(client, wanted)]


def describe_entries(client: Client, wanted: DeleteAclsFilter) -> list[tuple[Row, DeleteAclsFilter]]:
    """Each matching ACL, with the filter that matches no other one. A newer broker may have some that are no `Acl`."""
    response = client.send_to_any(describe_request(wanted), DescribeAclsResponse)
    check(response.error_code, response.error_message, about="cannot list the ACLs")
    return [
        (
            _row(found.resource_type, found.pattern_type, found.resource_name, acl),
            DeleteAclsFilter(
                resource_type_filter=found.resource_type,
                resource_name_filter=found.resource_name,
                pattern_type_filter=found.pattern_type,
                principal_filter=acl.principal,
                host_filter=acl.host,
                operation=acl.operation,
                permission_type=acl.permission_type,
            ),
        )
        for found in response.resources
        for acl in found.acls
    ]


def delete_acls(client: Client, filters: list[DeleteAclsFilter]) -> list[Row]:
    """Delete the ACLs that match any of the filters. Returns the deleted ACLs."""
    response = client.send_to_any(DeleteAclsRequest(filters=filters), DeleteAclsResponse)
    deleted = []
    for result in response.filter_results:
        check(result.error_code, result.error_message, about="cannot delete the ACLs")
        deleted += [_row(acl.resource_type, acl.pattern_type, acl.resource_name, acl) for acl in result.matching_acls]
    return deleted


def row_of(acl: Acl) -> Row:
    """Convert an ACL to a dict of readable texts, the form in which `describe_acls` returns ACLs."""
    described = AclDescription(
        principal=acl.principal, host=acl.host, operation=acl.operation, permission_type=acl.effect
    )
    return _row(acl.resource, acl.pattern, acl.name, described)


def _row(resource: int, pattern: int, name: str, acl: AclDescription | DeleteAclsMatchingAcl) -> Row:
    return {
        "principal": acl.principal,
        "host": acl.host,
        "permission": _word(AclEffect, acl.permission_type),
        "operation": _word(Operation, acl.operation),
        "resource": _word(Resource, resource),
        "pattern": _word(PatternType, pattern),
        "name": name,
    }


def _word(kind: type[AclEffect | Operation | Resource | PatternType], number: int) -> str:
    try:
        return word_of(kind(number))
    except ValueError:  # a newer broker may have numbers without a name here
        return str(number)
