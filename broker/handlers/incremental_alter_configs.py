"""IncrementalAlterConfigs (API key 44): changes single settings of topics, brokers, loggers and groups (KIP-339).

A setting can be set or deleted, and a list can be appended to or subtracted from. Each resource succeeds or fails on
its own. Broker loggers are Python's loggers. v1 is flexible.

Not implemented:
- changes of listeners and listener.security.protocol.map: they need a restart, because ports are bound at the start.
- loggers of Java classes: INVALID_CONFIG. Only `root`, `kafka` and the names that operators often change stand for
  loggers here. `kafka-configs --describe --broker-logger ID` lists them.

Unlike Kafka:
- a broker setting with an unknown name is refused, and the message names the nearest one. Kafka stores it for its
  plugins. There are none here, so it is a typing error. Removing it succeeds.
- key and trust stores can be changed for all listeners or all brokers at once. Kafka needs a listener's prefix and one
  broker, but one certificate often serves a whole cluster.
- limits of connections that change at run time do not apply to the controller listener, so a mistake can be undone.
- a key or trust store that cannot be read yet is accepted. The broker keeps its former one, with a health warning.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial

from millstream.broker.config.alterations import Alteration, Changes, apply_alterations
from millstream.broker.config.logger_levels import alter_loggers, check_logger_alterations
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.calls import forwarded
from millstream.broker.handler_support.config_resources import Kind, alter_each
from millstream.broker.handler_support.tls_changes import trying_tls_changes
from millstream.broker.network.request import RequestContext
from millstream.protocol.config_numbers import ResourceType
from millstream.protocol.messages.configs import (
    AlterConfigsResource,
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)


async def handle(
    services: Services, context: RequestContext, request: IncrementalAlterConfigsRequest
) -> IncrementalAlterConfigsResponse:
    responses = await alter_each(
        services,
        context,
        request.resources,
        AlterConfigsResourceResponse,
        partial(_changes, validate_only=request.validate_only),
        validate_only=request.validate_only,
    )
    return IncrementalAlterConfigsResponse(responses=responses)


def _changes(
    kind: Kind, existing: Mapping[str, str], resource: AlterConfigsResource, *, validate_only: bool
) -> Changes:
    """The changes to store for a resource. Log levels are changed at once instead: the cluster does not store them."""
    alterations = [Alteration(config.name, config.config_operation, config.value) for config in resource.configs]
    if kind.definition_of is not None:
        return apply_alterations(existing, alterations, kind.definition_of)
    check_logger_alterations(alterations)
    if not validate_only:
        alter_loggers(alterations)
    return {}


async def handle_or_forward(
    services: Services, context: RequestContext, request: IncrementalAlterConfigsRequest
) -> IncrementalAlterConfigsResponse:
    """Change the log levels of this broker here, and forward all other changes to the controller."""
    loggers, others = await services.slices.run(_sort(request.resources))
    if not loggers:
        response: IncrementalAlterConfigsResponse = await _FORWARDED(services, context, request)
        return response
    here = await handle(
        services, context, IncrementalAlterConfigsRequest(resources=loggers, validate_only=request.validate_only)
    )
    if others:
        there = await _FORWARDED(
            services, context, IncrementalAlterConfigsRequest(resources=others, validate_only=request.validate_only)
        )
        here.responses += there.responses
        places = {(each.resource_type, each.resource_name): place for place, each in enumerate(request.resources)}
        here.responses.sort(key=lambda each: places[each.resource_type, each.resource_name])
    return here


def _sort(
    resources: Sequence[AlterConfigsResource],
) -> Steps[tuple[list[AlterConfigsResource], list[AlterConfigsResource]]]:
    """Split `resources` into those of the type BROKER_LOGGER and all others."""
    loggers: list[AlterConfigsResource] = []
    others: list[AlterConfigsResource] = []
    for resource in resources:
        (loggers if resource.resource_type == ResourceType.BROKER_LOGGER else others).append(resource)
        yield
    return loggers, others


_FORWARDED = trying_tls_changes(
    forwarded(handle, IncrementalAlterConfigsResponse), partial(_changes, validate_only=True)
)
