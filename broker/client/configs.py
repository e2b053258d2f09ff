"""DescribeConfigs and IncrementalAlterConfigs requests."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from millstream.broker.client.client import Client
from millstream.broker.client.connection import Connection
from millstream.broker.client.errors import InvalidArgument, check, error_of
from millstream.protocol import ApiKey, ErrorCode, KafkaError
from millstream.protocol.config_numbers import AlterOperation, ConfigSource, ConfigType, ResourceType
from millstream.protocol.messages.configs import (
    AlterableConfig,
    AlterConfigsResource,
    DescribeConfigsRequest,
    DescribeConfigsResource,
    DescribeConfigsResourceResult,
    DescribeConfigsResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
    ListConfigResourcesRequest,
    ListConfigResourcesResponse,
)

TOPICS_PER_REQUEST = 1000
# Apache Kafka refuses a request that changes more than 10,000 settings.
ALTERED_PER_REQUEST = 100
LIST_ANY_KIND_MIN_VERSION = 1

SOURCES: Mapping[int, str] = {
    ConfigSource.UNKNOWN: "unknown",
    ConfigSource.TOPIC: "topic",
    ConfigSource.DYNAMIC_BROKER: "broker, at run time",
    ConfigSource.DYNAMIC_DEFAULT_BROKER: "all brokers, at run time",
    ConfigSource.STATIC_BROKER: "broker",
    ConfigSource.DEFAULT: "default",
    ConfigSource.BROKER_LOGGER: "logger",
    ConfigSource.CLIENT_METRICS: "client metrics",
    ConfigSource.GROUP: "group",
}
TYPES: Mapping[int, str] = {number: number.name.lower() for number in ConfigType}


@dataclass(slots=True)
class Alterations:
    """Changes to the configuration of one resource."""

    set: Mapping[str, str] = field(default_factory=dict)
    delete: list[str] = field(default_factory=list)
    append: Mapping[str, str] = field(default_factory=dict)
    subtract: Mapping[str, str] = field(default_factory=dict)

    def entries(self) -> list[AlterableConfig]:
        changes = [
            AlterableConfig(name=name, config_operation=operation, value=value)
            for operation, values in (
                (AlterOperation.SET, self.set),
                (AlterOperation.APPEND, self.append),
                (AlterOperation.SUBTRACT, self.subtract),
            )
            for name, value in values.items()
        ]
        deletions = [
            AlterableConfig(name=name, config_operation=AlterOperation.DELETE, value=None) for name in self.delete
        ]
        return changes + deletions


def describe_configs(
    client: Client, kind: ResourceType, name: str, *, keys: list[str] | None = None, documentation: bool = False
) -> list[DescribeConfigsResourceResult]:
    """The configuration of one resource, sorted by name, with synonyms. `keys` limits it to some settings."""
    request = DescribeConfigsRequest(
        resources=[DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=keys or None)],
        include_synonyms=True,
        include_documentation=documentation,
    )
    response = client.retry(lambda: _broker_for(client, kind, name).send(request, DescribeConfigsResponse))
    result = response.results[0]
    check(result.error_code, result.error_message, about=about(kind, name))
    return sorted(result.configs, key=lambda config: config.name)


def describe_topics_configs(
    client: Client,
    topics: Sequence[str],
    *,
    keys: list[str] | None = None,
    refused: dict[str, KafkaError] | None = None,
) -> dict[str, dict[str, DescribeConfigsResourceResult]]:
    """The configuration of many topics, by name. Topics that no longer exist are left out.

    `refused` receives the errors of single topics. Without it, the first one is raised."""
    return describe_many_configs(client, ResourceType.TOPIC, topics, keys=keys, refused=refused)


def describe_many_configs(
    client: Client,
    kind: ResourceType,
    names: Sequence[str],
    *,
    keys: list[str] | None = None,
    refused: dict[str, KafkaError] | None = None,
) -> dict[str, dict[str, DescribeConfigsResourceResult]]:
    """As `describe_topics_configs`, for topics or groups."""
    found = {}
    for start in range(0, len(names), TOPICS_PER_REQUEST):
        request = DescribeConfigsRequest(
            resources=[
                DescribeConfigsResource(resource_type=kind, resource_name=name, configuration_keys=keys)
                for name in names[start : start + TOPICS_PER_REQUEST]
            ]
        )
        for result in client.send_to_any(request, DescribeConfigsResponse).results:
            name = result.resource_name
            if not result.error_code:
                found[name] = {config.name: config for config in sorted(result.configs, key=lambda each: each.name)}
            elif result.error_code != ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                error = error_of(result.error_code, result.error_message, about=about(kind, name))
                if refused is None:
                    raise error
                refused[name] = error
    return found


def can_list_configured(client: Client) -> bool:
    """Apache Kafka can from version 4.1 on."""
    return client.any().api_versions.get(ApiKey.LIST_CONFIG_RESOURCES, (0, 0))[1] >= LIST_ANY_KIND_MIN_VERSION


def list_configured(client: Client, kind: ResourceType) -> list[str]:
    """The resources of this kind that have settings. Empty if the cluster cannot list them."""
    if not can_list_configured(client):
        return []
    return [name for _, name in list_config_resources(client, [kind])]


def list_config_resources(client: Client, kinds: list[int]) -> list[tuple[int, str]]:
    """The kind and the name of each resource that has settings. Without `kinds`, those of all kinds."""
    response = client.send_to_any(ListConfigResourcesRequest(resource_types=kinds), ListConfigResourcesResponse)
    check(response.error_code, None, about="cannot list the resources")
    return [(each.resource_type, each.resource_name) for each in response.config_resources]


def alter_configs(
    client: Client, kind: ResourceType, name: str, alterations: Alterations, *, validate_only: bool
) -> None:
    """Change the configuration of one resource. Raises KafkaError if the broker rejects it."""
    request = IncrementalAlterConfigsRequest(
        resources=[AlterConfigsResource(resource_type=kind, resource_name=name, configs=alterations.entries())],
        validate_only=validate_only,
    )

    def send() -> IncrementalAlterConfigsResponse:
        # Any broker forwards the change for one that is down, or refuses it.
        is_absent = kind == ResourceType.BROKER and name.isdecimal() and int(name) not in client.brokers()
        connection = client.any() if is_absent else _broker_for(client, kind, name)
        return connection.send(request, IncrementalAlterConfigsResponse)

    response = client.retry(send)
    result = response.responses[0]
    check(result.error_code, result.error_message, about=about(kind, name))


def alter_many_configs(client: Client, kind: ResourceType, alterations: Mapping[str, Alterations]) -> set[str]:
    """Change the configurations of topics or groups, by name. Returns the names whose change the broker accepted."""
    resources = [
        AlterConfigsResource(resource_type=kind, resource_name=name, configs=each.entries())
        for name, each in alterations.items()
    ]
    accepted: set[str] = set()
    for start in range(0, len(resources), ALTERED_PER_REQUEST):
        request = IncrementalAlterConfigsRequest(resources=resources[start : start + ALTERED_PER_REQUEST])
        response = client.send_to_any(request, IncrementalAlterConfigsResponse)
        accepted.update(each.resource_name for each in response.responses if not each.error_code)
    return accepted


def is_set(config: DescribeConfigsResourceResult) -> bool:
    """Whether the setting was changed from its default. `config` must have been described with its synonyms."""
    if config.config_source == ConfigSource.DYNAMIC_DEFAULT_BROKER:
        # KIP-966: every cluster sets min.insync.replicas dynamically, initially to its default value. So a dynamic
        # value only counts as a change if it differs from the default.
        return (config.value, ConfigSource.DEFAULT) not in [(one.value, one.source) for one in config.synonyms]
    return config.config_source != ConfigSource.DEFAULT


def about(kind: ResourceType, name: str) -> str:
    if kind == ResourceType.BROKER and not name:
        return "all brokers"
    return f"{kind.name.lower().replace('_', ' ')} {name or 'without a name'}"


def _broker_for(client: Client, kind: ResourceType, name: str) -> Connection:
    """Settings of a broker or its loggers are requested from that broker, all others from any broker."""
    if kind in (ResourceType.BROKER, ResourceType.BROKER_LOGGER) and name:
        if not name.strip().isdecimal():
            raise InvalidArgument(f"a broker is named by its id, such as 1, and not {name!r}")
        return client.broker(int(name))
    return client.any()
