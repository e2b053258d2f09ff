"""DescribeConfigs (API key 32): the settings of topics, brokers and groups, and the source of each value.

v1 adds sources and synonyms (KIP-226), v3 types and documentation (KIP-569), v4 is flexible. Sensitive values are null.

Not implemented:
- settings that Kafka reads only at its start and that have no effect here: they are not listed.
"""

from __future__ import annotations

from millstream.broker.config import DescribedConfig
from millstream.broker.config.describe import with_default_min_isr
from millstream.broker.controller.placement import default_replication_factor
from millstream.broker.event_loop.slices import Steps
from millstream.broker.handler_support import Services
from millstream.broker.handler_support.config_resources import describe_resource, find_kind
from millstream.broker.network.request import RequestContext
from millstream.broker.security import Operation
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.configs import (
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    DescribeConfigsResult,
    DescribeConfigsSynonym,
)

# Settings whose default depends on the number of brokers.
REPLICATION_FACTORS = (
    "default.replication.factor",
    "offsets.topic.replication.factor",
    "transaction.state.log.replication.factor",
)


def handle(
    services: Services, context: RequestContext, request: DescribeConfigsRequest
) -> Steps[DescribeConfigsResponse]:
    """Describe each resource. If a resource is named several times with the same settings, it is described once."""
    response = DescribeConfigsResponse()
    descriptions = _Descriptions(services, request)
    answered: set[tuple[int, str, frozenset[str]]] = set()
    for resource in request.resources:
        # Null and an empty list both mean all settings, as in Kafka.
        wanted = frozenset(resource.configuration_keys or ())
        key = (resource.resource_type, resource.resource_name, wanted)
        if key not in answered:
            answered.add(key)
            response.results.append(_describe(services, context, descriptions, resource, wanted))
        yield
    return response


def _describe(
    services: Services,
    context: RequestContext,
    descriptions: _Descriptions,
    resource: DescribeConfigsResource,
    wanted: frozenset[str],
) -> DescribeConfigsResult:
    kind, name = resource.resource_type, resource.resource_name
    result = DescribeConfigsResult(error_message=None, resource_type=kind, resource_name=name)
    try:
        find_kind(services, context, Operation.DESCRIBE_CONFIGS, kind, name)
    except KafkaError as error:
        result.error_code, result.error_message = error.code, error.message
        return result
    entries = descriptions.of(kind, name)
    result.configs = [entry for entry in entries if entry.name in wanted] if wanted else entries
    return result


class _Descriptions:
    """Builds the config entries for one request. Resources with the same type and settings share one list."""

    def __init__(self, services: Services, request: DescribeConfigsRequest) -> None:
        self._services = services
        self._request = request
        # The value to report for unset `REPLICATION_FACTORS`. Some tools, such as ksqlDB, fail if they have no value.
        image = services.metadata.image
        self._replication_factor = default_replication_factor(image, services.controller.broker_wait.of_voters(image))
        self._new_topic_replicas = services.config.default_replication_factor or self._replication_factor
        self._described: dict[object, list[DescribeConfigsResourceResult]] = {}

    def of(self, resource_type: int, name: str) -> list[DescribeConfigsResourceResult]:
        image = self._services.metadata.image
        topic = image.topic(name) if resource_type == ResourceType.TOPIC else None
        # A broker reports the min.insync.replicas of a new topic.
        machine_count = self._new_topic_replicas if topic is None else image.most_machines(topic)
        key = (resource_type, bool(name), machine_count, frozenset(image.resource_configs(resource_type, name).items()))
        if key not in self._described:
            config = with_default_min_isr(self._services.config, machine_count)
            configs = describe_resource(config, image, resource_type, name)
            self._described[key] = [_entry(each, resource_type, self._request) for each in configs]
            for entry in self._described[key]:
                if entry.value is None and entry.name in REPLICATION_FACTORS:
                    entry.value = str(self._replication_factor)
        return self._described[key]


def _entry(
    config: DescribedConfig, resource_type: int, request: DescribeConfigsRequest
) -> DescribeConfigsResourceResult:
    synonyms = config.synonyms if request.include_synonyms else ()
    if resource_type == ResourceType.TOPIC:
        is_default = config.source is not ConfigSource.TOPIC
    else:
        is_default = config.source is ConfigSource.DEFAULT
    return DescribeConfigsResourceResult(
        name=config.name,
        value=None if config.definition.sensitive else config.value,
        read_only=config.read_only,
        is_default=is_default,
        config_source=config.source,
        is_sensitive=config.definition.sensitive,
        synonyms=[
            DescribeConfigsSynonym(name=synonym.name, value=synonym.value, source=synonym.source)
            for synonym in synonyms
        ],
        config_type=config.definition.type,
        documentation=config.definition.doc if request.include_documentation else None,
    )
