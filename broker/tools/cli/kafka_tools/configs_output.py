"""The standard output of kafka-configs, for settings, quotas and passwords."""

from __future__ import annotations

from collections.abc import Mapping

from millstream.broker.client.client import Client
from millstream.broker.client.configs import describe_configs, list_configured
from millstream.broker.client.quotas import ENTITY_TYPES, Entity, describe_quotas
from millstream.broker.client.users import describe_users
from millstream.broker.text.printing import java_double_text
from millstream.broker.tools.cli.kafka_tools.invocation import KafkaTool
from millstream.broker.tools.cli.other_tools.kafka_cli_rewrites import take_option
from millstream.broker.tools.cli.output import show, warn
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.config_numbers import ConfigSource, ResourceType
from millstream.protocol.messages.configs import DescribeConfigsResourceResult

# Kafka's word for each type, and the source of the settings that belong to a resource itself.
_TYPES = {
    ResourceType.TOPIC: ("topic", ConfigSource.TOPIC),
    ResourceType.BROKER: ("broker", ConfigSource.DYNAMIC_BROKER),
    ResourceType.BROKER_LOGGER: ("broker-logger", ConfigSource.BROKER_LOGGER),
    ResourceType.GROUP: ("group", ConfigSource.GROUP),
    ResourceType.CLIENT_METRICS: ("client-metric", ConfigSource.CLIENT_METRICS),
}
_SOURCES: Mapping[int, str] = {
    ConfigSource.TOPIC: "DYNAMIC_TOPIC_CONFIG",
    ConfigSource.DYNAMIC_BROKER: "DYNAMIC_BROKER_CONFIG",
    ConfigSource.DYNAMIC_DEFAULT_BROKER: "DYNAMIC_DEFAULT_BROKER_CONFIG",
    ConfigSource.STATIC_BROKER: "STATIC_BROKER_CONFIG",
    ConfigSource.DEFAULT: "DEFAULT_CONFIG",
    ConfigSource.BROKER_LOGGER: "DYNAMIC_BROKER_LOGGER_CONFIG",
    ConfigSource.CLIENT_METRICS: "DYNAMIC_CLIENT_METRICS_CONFIG",
    ConfigSource.GROUP: "DYNAMIC_GROUP_CONFIG",
}
_ENTITY_TYPES = {"users": "user", "clients": "client-id", "ips": "ip"}


def show_configs(client: Client, tool: KafkaTool, kind: ResourceType, name: str, *, everything: bool) -> None:
    """Without a name, show all resources of this kind."""
    word, own_source = _TYPES[kind]
    is_default = tool.has("--entity-default") or tool.has("--broker-defaults")
    for each in [name] if name or is_default else _all_names(client, kind):
        try:
            configs = describe_configs(client, kind, each)
        except KafkaError as error:
            if error.code is not ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
                raise
            show(f"The {word} '{each}' doesn't exist and doesn't have dynamic config.")
            continue
        if each:
            show(f"{'All' if everything else 'Dynamic'} configs for {word} {each} are:")
        else:
            show(f"Default configs for {word}s in the cluster are:")
        source = own_source if each else ConfigSource.DYNAMIC_DEFAULT_BROKER
        show(*(_config_line(config) for config in configs if everything or config.config_source == source))


def _all_names(client: Client, kind: ResourceType) -> list[str]:
    if kind is ResourceType.TOPIC:
        return [topic.name or "" for topic in client.topics(None)]
    if kind is ResourceType.BROKER:
        return [*map(str, client.retry(client.brokers)), ""]
    return sorted(list_configured(client, kind))


def _config_line(config: DescribeConfigsResourceResult) -> str:
    synonyms = [f"{_SOURCES.get(each.source, 'UNKNOWN')}:{each.name}={_text(each.value)}" for each in config.synonyms]
    sensitive = str(config.is_sensitive).lower()
    return f"  {config.name}={_text(config.value)} sensitive={sensitive} synonyms={{{', '.join(synonyms)}}}"


def _text(value: str | None) -> str:
    return "null" if value is None else value


def show_quotas(client: Client, tool: KafkaTool, entity: Entity) -> None:
    """Show the quotas of exactly the chosen types of entities, and the passwords of users."""
    names = dict(entity)
    types = names.keys() | {_ENTITY_TYPES[each] for each in take_option(list(tool.arguments), "--entity-type")}
    for found, quotas in describe_quotas(client, entity).items():
        if dict(found).keys() == types:
            values = ", ".join(f"{key}={java_double_text(value)}" for key, value in sorted(quotas.items()))
            show(f"Quota configs for {', '.join(_entity_text(*part) for part in _ordered(found))} are {values}")
    if types == {"user"} and ("user", None) not in entity:
        _show_passwords(client, names.get("user"))


def _show_passwords(client: Client, user: str | None) -> None:
    try:
        users = describe_users(client, [user] if user else None)
    except KafkaError as error:
        if error.code is ErrorCode.CLUSTER_AUTHORIZATION_FAILED:
            warn("SCRAM credentials are left out, because they need the permission DESCRIBE for the cluster")
        elif error.code is not ErrorCode.RESOURCE_NOT_FOUND:
            raise
        return
    for name, mechanisms in users.items():
        values = ", ".join(f"{mechanism}=iterations={count}" for mechanism, count in mechanisms.items())
        show(f"SCRAM credential configs for {_entity_text('user', name)} are {values}")


def _ordered(entity: Entity) -> list[tuple[str, str | None]]:
    return sorted(entity, key=lambda part: ENTITY_TYPES.index(part[0]))


def _entity_text(entity_type: str, name: str | None) -> str:
    word = "user-principal" if entity_type == "user" else entity_type
    return f"the default {word}" if name is None else f"{word} '{name}'"


def show_altered_resource(kind: ResourceType, name: str) -> None:
    show_altered(_TYPES[kind][0], name)


def show_altered_quotas(entity: Entity) -> None:
    entity_type, name = _ordered(entity)[-1]
    show_altered(entity_type.removesuffix("-id"), name)


def show_altered(word: str, name: str | None) -> None:
    subject = f"config for {word} {name}" if name else f"default config for {word}s in the cluster"
    show(f"Completed updating {subject}.")
