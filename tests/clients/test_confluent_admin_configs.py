"""confluent-kafka's AdminClient: topic and broker configs."""

from __future__ import annotations

from typing import Any

from confluent_kafka import KafkaError, Producer
from confluent_kafka.admin import (
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
    ConfigSource,
    ResourceType,
)
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import DEADLINE_S, create_topic, delivery_error, producer
from support.processes.confluent_admin import refusal, result


def configs_of(admin: AdminClient, kind: ResourceType, name: str) -> dict[str, ConfigEntry]:
    return result(admin.describe_configs([ConfigResource(kind, name)]))  # type: ignore[no-any-return]


def test_describe_configs_returns_values_and_sources(admin: AdminClient, broker: BrokerProcess, topic: str) -> None:
    create_topic(broker.bootstrap, topic, configs={"cleanup.policy": "compact"})

    configs = configs_of(admin, ResourceType.TOPIC, topic)

    assert configs["cleanup.policy"].value == "compact"
    assert configs["cleanup.policy"].source == ConfigSource.DYNAMIC_TOPIC_CONFIG.value
    assert configs["retention.ms"].value == "604800000"
    assert configs["retention.ms"].is_default
    assert configs["retention.ms"].source == ConfigSource.DEFAULT_CONFIG.value
    assert "log.cleanup.policy" in set(configs["cleanup.policy"].synonyms)


def test_incremental_alter_configs_changes_only_the_named_configs(
    admin: AdminClient, broker: BrokerProcess, topic: str
) -> None:
    create_topic(broker.bootstrap, topic, configs={"retention.ms": "1000000", "cleanup.policy": "delete"})

    def alter(name: str, operation: AlterConfigOpType, value: str | None = None) -> dict[Any, Any]:
        entry = ConfigEntry(name, value, incremental_operation=operation)
        resource = ConfigResource(ResourceType.TOPIC, topic, incremental_configs=[entry])
        return admin.incremental_alter_configs([resource])  # type: ignore[no-any-return]

    result(alter("max.message.bytes", AlterConfigOpType.SET, "2000"))
    result(alter("cleanup.policy", AlterConfigOpType.APPEND, "compact"))
    result(alter("retention.ms", AlterConfigOpType.DELETE))

    configs = configs_of(admin, ResourceType.TOPIC, topic)
    assert configs["max.message.bytes"].value == "2000"
    assert configs["cleanup.policy"].value == "delete,compact"
    assert configs["retention.ms"].value == "604800000"
    assert refusal(alter("segment.bytes", AlterConfigOpType.SET, "many")).code() == KafkaError.INVALID_CONFIG
    assert refusal(alter("no.such.config", AlterConfigOpType.SET, "1")).code() == KafkaError.INVALID_CONFIG
    # The new limit applies at once.
    assert delivery_error(producer(broker.bootstrap), topic, value=b"x" * 3000).code() == KafkaError.MSG_SIZE_TOO_LARGE


def test_alter_configs_resets_configs_that_are_not_named(admin: AdminClient, broker: BrokerProcess, topic: str) -> None:
    create_topic(broker.bootstrap, topic, configs={"retention.ms": "1000000"})

    result(admin.alter_configs([ConfigResource(ResourceType.TOPIC, topic, set_config={"segment.ms": "60000"})]))

    configs = configs_of(admin, ResourceType.TOPIC, topic)
    assert configs["segment.ms"].value == "60000"
    assert configs["retention.ms"].value == "604800000"


def test_describe_configs_returns_broker_configs(admin: AdminClient) -> None:
    [node_id] = admin.list_topics(timeout=DEADLINE_S).brokers

    configs = configs_of(admin, ResourceType.BROKER, str(node_id))

    # ksqlDB fails with a null pointer exception if this config is missing.
    assert configs["default.replication.factor"].value == "1"
    assert configs["group.initial.rebalance.delay.ms"].value == "0"
    assert configs["group.initial.rebalance.delay.ms"].source == ConfigSource.STATIC_BROKER_CONFIG.value


def test_describe_configs_fails_when_the_topic_is_unknown(admin: AdminClient, topic: str) -> None:
    refused = refusal(admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]))

    assert refused.code() == KafkaError.UNKNOWN_TOPIC_OR_PART


def test_producer_is_refused_when_a_record_unpacks_to_more_than_the_topic_allows(
    broker: BrokerProcess, topic: str
) -> None:
    create_topic(broker.bootstrap, topic, configs={"max.decompressed.message.bytes": "512"})
    writer = Producer({"bootstrap.servers": broker.bootstrap, "compression.type": "lz4"})
    errors = []

    for size in (400, 4096, 400):
        writer.produce(topic, bytes(size), b"key", on_delivery=lambda error, _: errors.append(error and error.code()))
        assert writer.flush(DEADLINE_S) == 0

    assert errors == [None, KafkaError.INVALID_RECORD, None]
