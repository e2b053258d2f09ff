"""Checks what the sender of a request is allowed to do. Without an authorizer, only acting as a node is restricted.

A handler checks before it validates, so that the response to a denied request reveals nothing. For an unauthorised
topic, it is the same whether the topic exists or not.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping, Sequence
from typing import TypeVar

from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.network.request import RequestContext
from millstream.broker.security import (
    CLUSTER_ACTION,
    CLUSTER_NAME,
    CLUSTER_OPERATIONS,
    GROUP_OPERATIONS,
    READ_GROUP,
    TOPIC_OPERATIONS,
    Operation,
    Permission,
    Resource,
    word_of,
)
from millstream.protocol.api_keys import FIRST_PRIVATE_KEY, ApiKey, PrivateApiKey
from millstream.protocol.errors import NO_ERROR, ErrorCode, KafkaError

T = TypeVar("T")

DENIED: Mapping[Resource, ErrorCode] = {
    Resource.TOPIC: ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    Resource.GROUP: ErrorCode.GROUP_AUTHORIZATION_FAILED,
    Resource.CLUSTER: ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    Resource.TRANSACTIONAL_ID: ErrorCode.TRANSACTIONAL_ID_AUTHORIZATION_FAILED,
    Resource.DELEGATION_TOKEN: ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED,
    Resource.USER: ErrorCode.DELEGATION_TOKEN_AUTHORIZATION_FAILED,
}

# For each type of resource, the option of `millstream acls create` that selects it.
_OPTIONS = {
    Resource.TOPIC: "--topic",
    Resource.GROUP: "--group",
    Resource.CLUSTER: "--cluster",
    Resource.TRANSACTIONAL_ID: "--transactional-id",
}

_ALL_OPERATIONS = {
    Resource.TOPIC: TOPIC_OPERATIONS,
    Resource.GROUP: GROUP_OPERATIONS,
    Resource.CLUSTER: CLUSTER_OPERATIONS,
}


def is_allowed(services: Services, context: RequestContext, permission: Permission, name: str = CLUSTER_NAME) -> bool:
    """Whether the sender has the permission for the resource `name`. Use it to filter what a response lists.

    Use `check` or `require` if the request names the resource: they also write the decision to the audit log."""
    authorizer, session = services.authorizer, context.session
    if session.is_internal:
        return True
    if authorizer is None:
        return permission is not CLUSTER_ACTION or services.node_users is None or services.node_users.include(session)
    principal, host = session.principal, session.client_host
    on_cluster = permission.or_on_cluster
    return authorizer.allows(principal, host, permission.operation, permission.resource, name) or (
        on_cluster is not None and authorizer.allows(principal, host, on_cluster, Resource.CLUSTER, CLUSTER_NAME)
    )


def check(services: Services, context: RequestContext, permission: Permission, name: str = CLUSTER_NAME) -> ErrorCode:
    """NONE, or the error for a resource that the sender may not use in this way. `millstream clients` shows it."""
    allowed = is_allowed(services, context, permission, name)
    if not allowed or (services.authorizer is not None and services.authorizer.logs_allowed()):
        _log(services, context, permission, name)
    if not allowed:
        context.session.activity.note_denial(context.api_key, DENIED[permission.resource], permission, name)
        return DENIED[permission.resource]
    if permission is READ_GROUP:  # every request of a member needs it
        context.session.activity.group = name
    return NO_ERROR


def require(services: Services, context: RequestContext, permission: Permission, name: str = CLUSTER_NAME) -> None:
    """Raise KafkaError unless the sender has `permission` for the resource `name`.

    If the handler does not catch it, the whole request fails."""
    if code := check(services, context, permission, name):
        resource = permission.resource.name.lower().replace("_", " ")
        what = resource if permission.resource is Resource.CLUSTER else f"{resource} '{name}'"
        message = f"{context.session.principal} has no {permission.operation.name} permission for the {what}"
        raise KafkaError(code, message + _how_to_grant(services, context, permission, name))


def may_be_replica(services: Services, context: RequestContext) -> bool:
    """Whether the sender uses the inter-broker listener, or has proved to be a broker. Check CLUSTER_ACTION, too."""
    session, users = context.session, services.node_users
    return session.listener_name == services.config.inter_broker_listener_name or (
        users is not None and users.is_registered_broker(session)
    )


def permissions_of(services: Services, context: RequestContext) -> object:
    """A value that stays equal as long as checks that have allowed something need not be repeated."""
    authorizer, session = services.authorizer, context.session
    if authorizer is None:
        return None
    if authorizer.logs_allowed():
        return object()  # the audit log wants every request
    return authorizer.update_count, session.principal, session.client_host


def _how_to_grant(services: Services, context: RequestContext, permission: Permission, name: str) -> str:
    """A hint for an error message: the command that grants the permission. Empty if no command can."""
    option = _OPTIONS.get(permission.resource)
    if services.authorizer is None or option is None:
        return ""
    operation = word_of(permission.operation)
    resource = option if permission.resource is Resource.CLUSTER else f"{option} {shlex.quote(name)}"
    principal = shlex.quote(context.session.principal)
    return f". To grant it: millstream acls create --allow {principal} --operation {operation} {resource}"


def require_all(
    services: Services, context: RequestContext, permission: Permission, names: Sequence[str]
) -> Steps[None]:
    """Raise KafkaError for the first resource in `names` for which the sender lacks `permission`."""
    for name in names:
        require(services, context, permission, name)
        yield


def require_for_any(services: Services, context: RequestContext, permission: Permission) -> None:
    """Check that the sender has `permission` for at least one resource, or its alternative on the cluster (KIP-679).

    Raises KafkaError CLUSTER_AUTHORIZATION_FAILED otherwise."""
    authorizer, session = services.authorizer, context.session
    if authorizer is None or session.is_internal:
        return
    if not authorizer.allows_for_any(session.principal, session.client_host, permission.operation, permission.resource):
        assert permission.or_on_cluster is not None, "otherwise no request needs it for any resource"
        require(services, context, Permission(Resource.CLUSTER, permission.or_on_cluster))


def split(
    services: Services, context: RequestContext, permission: Permission, items: Sequence[T], name_of: Callable[[T], str]
) -> Steps[tuple[Sequence[T], list[tuple[T, KafkaError]]]]:
    """Separate the items of a request: those that the sender may use, and the others with their errors."""
    if services.authorizer is None:
        return items, []
    permitted = []
    denied = []
    for item in items:
        try:
            require(services, context, permission, name_of(item))
        except KafkaError as error:
            denied.append((item, error.with_traceback(None)))
        else:
            permitted.append(item)
        yield
    return permitted, denied


def visible(
    services: Services, context: RequestContext, permission: Permission, items: Sequence[T], name_of: Callable[[T], str]
) -> Steps[Sequence[T]]:
    """The items of a list without those that the sender may not see."""
    if services.authorizer is None:
        return items
    seen = []
    for item in items:
        if is_allowed(services, context, permission, name_of(item)):
            seen.append(item)
        yield
    return seen


def authorized_operations(services: Services, context: RequestContext, resource: Resource, name: str) -> int:
    """What the sender may do with the resource, as a bit set (KIP-430)."""
    everything = _ALL_OPERATIONS[resource]
    if services.authorizer is None:
        return everything
    return sum(
        1 << operation
        for operation in Operation
        if everything & 1 << operation and is_allowed(services, context, Permission(resource, operation), name)
    )


def authorized_cluster_operations(services: Services, context: RequestContext) -> int:
    """What the sender may do with the cluster, as a bit set. As in Kafka, 0 if it may not describe the cluster."""
    if not is_allowed(services, context, Permission(Resource.CLUSTER, Operation.DESCRIBE)):
        return 0
    return authorized_operations(services, context, Resource.CLUSTER, CLUSTER_NAME)


def _log(services: Services, context: RequestContext, permission: Permission, name: str) -> None:
    """Write the decision to the audit log."""
    authorizer, session = services.authorizer, context.session
    if session.is_internal:
        return
    api = PrivateApiKey(context.api_key) if context.api_key >= FIRST_PRIVATE_KEY else ApiKey(context.api_key)
    if authorizer is None:
        assert services.node_users is not None, "otherwise nothing is denied without an authorizer"
        services.node_users.log_denial(session, api=api.name)
        return
    principal, host = session.principal, session.client_host
    operation, resource = permission.operation, permission.resource
    on_cluster = permission.or_on_cluster
    if (
        on_cluster is not None
        and not authorizer.allows(principal, host, operation, resource, name)
        and authorizer.allows(principal, host, on_cluster, Resource.CLUSTER, CLUSTER_NAME)
    ):
        operation, resource, name = on_cluster, Resource.CLUSTER, CLUSTER_NAME
    authorizer.log(principal, host, operation, resource, name, api=api.name)
