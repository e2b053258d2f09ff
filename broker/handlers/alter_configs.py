"""AlterConfigs (API key 33): replaces all settings of topics, brokers and groups.

Settings that the request does not name return to their defaults. Clients since 2.3 use IncrementalAlterConfigs instead
(KIP-339). Each resource succeeds or fails on its own. v2 is flexible.
"""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.config.alterations import Changes, replace_all
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.calls import forwarded
from millstream.broker.handler_support.config_resources import Kind, alter_each
from millstream.broker.handler_support.tls_changes import trying_tls_changes
from millstream.broker.network.request import RequestContext
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.configs import (
    AlterConfigsRequest,
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
    ReplaceConfigsResource,
)


async def handle(services: Services, context: RequestContext, request: AlterConfigsRequest) -> AlterConfigsResponse:
    responses = await alter_each(
        services,
        context,
        request.resources,
        AlterConfigsResourceResponse,
        _changes,
        validate_only=request.validate_only,
    )
    return AlterConfigsResponse(responses=responses)


def _changes(kind: Kind, existing: Mapping[str, str], resource: ReplaceConfigsResource) -> Changes:
    """The changes after which the resource has exactly the requested settings."""
    if kind.check is None:
        raise KafkaError(ErrorCode.INVALID_REQUEST, "log levels can only be changed with IncrementalAlterConfigs")
    return replace_all(existing, {config.name: config.value for config in resource.configs})


handle_or_forward = trying_tls_changes(forwarded(handle, AlterConfigsResponse), _changes)
