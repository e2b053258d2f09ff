"""Tries changed TLS settings on the node that receives the request. The controller does not have that node's files."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from millstream.broker.config import ConfigError
from millstream.broker.config.alterations import Changes, outcome_of
from millstream.broker.config.listener_security import is_security_setting
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.calls import Handle
from millstream.broker.handler_support.config_resources import SETTINGS_PER_RESOURCE_MAX, Kind, Resource, find_kind
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Operation
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.configs import AlterConfigsResourceResponse

ChangesOf = Callable[[Kind, Mapping[str, str], Resource], Changes]


def trying_tls_changes(handle: Handle, changes_of: ChangesOf[Resource]) -> Handle:
    """A handler that refuses the resources whose TLS settings this node would not use, and passes on the others."""

    async def try_and_handle(services: Services, context: RequestContext, request: Any) -> object:
        accepted: list[Resource] = []
        refused: list[AlterConfigsResourceResponse] = []

        def steps() -> Steps[None]:
            objections: dict[str, str] = {}  # a request may repeat a name, but that causes no further trials
            for resource in request.resources:
                name = resource.resource_name
                is_own = resource.resource_type == ResourceType.BROKER and name in ("", str(services.node_id))
                if is_own and name not in objections:
                    objections[name] = _objection(services, context, resource, changes_of)
                if is_own and objections[name]:
                    refused.append(_refusal(name, objections[name]))
                else:
                    accepted.append(resource)
                yield

        await services.slices.run(steps())
        if refused:
            request = type(request)(resources=accepted, validate_only=request.validate_only)
        response = await handle(services, context, request)
        response.responses += refused
        return response

    return try_and_handle


def _objection(services: Services, context: RequestContext, resource: Resource, changes_of: ChangesOf[Resource]) -> str:
    """Empty also if the request has another mistake, or lacks the permission. The controller reports those."""
    if len(resource.configs) > SETTINGS_PER_RESOURCE_MAX:
        return ""
    name, own, image = resource.resource_name, str(services.node_id), services.metadata.image
    layers = {"": image.default_broker_configs(), own: image.broker_configs(services.node_id)}
    try:
        kind = find_kind(services, context, Operation.ALTER_CONFIGS, ResourceType.BROKER, name)
        changes = changes_of(kind, layers[name], resource)
        if not any(map(is_security_setting, changes)):
            return ""
        layers[name] = outcome_of(layers[name], changes)
        return services.tls_objection(services.config.with_dynamic(default=layers[""], broker=layers[own]), changes)
    except (KafkaError, ConfigError):
        return ""


def _refusal(name: str, objection: str) -> AlterConfigsResourceResponse:
    return AlterConfigsResourceResponse(
        error_code=ErrorCode.INVALID_REQUEST,
        error_message=objection,
        resource_type=ResourceType.BROKER,
        resource_name=name,
    )
