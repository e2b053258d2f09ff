"""The tools kafka-topics, kafka-configs, kafka-cluster and others that describe a broker, from Kafka 4.3."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest
from support.toolchains.kafka_tools import Finished, KafkaTools

pytestmark = pytest.mark.toolchain
Tool = Callable[..., Finished]


@pytest.fixture
def topics(kafka_tools: KafkaTools, bootstrap: str) -> Tool:
    return lambda *arguments, **how: kafka_tools.run("kafka-topics", "--bootstrap-server", bootstrap, *arguments, **how)


@pytest.fixture
def configs(kafka_tools: KafkaTools, bootstrap: str) -> Tool:
    return lambda *arguments, **how: kafka_tools.run(
        "kafka-configs", "--bootstrap-server", bootstrap, *arguments, **how
    )


def refusal(finished: Finished) -> str:
    assert finished.status != 0
    return finished.output + finished.errors


def described(finished: Finished) -> dict[str, str]:
    """The name=value pairs in the indented lines of kafka-configs."""
    lines = [line.strip().split(" ")[0] for line in finished.output.splitlines() if line.startswith("  ")]
    return dict(line.split("=", 1) for line in lines)


def test_created_topic_is_listed(topics: Tool, topic: str) -> None:
    created = topics("--create", "--topic", topic, "--partitions", "3")
    assert f"Created topic {topic}." in created.output
    assert topic in topics("--list").lines


def test_describe_topic_shows_partitions_leaders_and_configs(topics: Tool, topic: str) -> None:
    topics("--create", "--topic", topic, "--partitions", "2", "--config", "retention.ms=3600000")
    heading, *partitions = topics("--describe", "--topic", topic).lines
    assert "PartitionCount: 2" in heading
    assert "ReplicationFactor: 1" in heading
    assert "retention.ms=3600000" in heading
    assert re.search(r"TopicId: [\w-]{22}\t", heading)
    for number, line in enumerate(partitions):
        found = re.search(r"Partition: (\d)\tLeader: (\d+)\tReplicas: (\d+)\tIsr: (\d+)", line)
        assert found is not None
        assert int(found[1]) == number
        assert found[2] == found[3] == found[4]


def test_describe_topics_shows_no_unhealthy_partitions_on_a_single_node(topics: Tool, topic: str) -> None:
    topics("--create", "--topic", topic)
    for question in ("--under-replicated-partitions", "--unavailable-partitions", "--under-min-isr-partitions"):
        assert topics("--describe", question).lines == []


def test_partitions_can_be_added(topics: Tool, topic: str) -> None:
    topics("--create", "--topic", topic, "--partitions", "1")
    topics("--alter", "--topic", topic, "--partitions", "4")
    assert "PartitionCount: 4" in topics("--describe", "--topic", topic).output


def test_alter_topic_fails_when_the_number_of_partitions_is_lower(topics: Tool, topic: str) -> None:
    topics("--create", "--topic", topic, "--partitions", "3")
    refused = topics("--alter", "--topic", topic, "--partitions", "2", succeeds=False)
    assert "InvalidPartitionsException" in refusal(refused)
    assert "PartitionCount: 3" in topics("--describe", "--topic", topic).output


def test_deleted_topic_no_longer_exists(topics: Tool, topic: str) -> None:
    topics("--create", "--topic", topic)
    topics("--delete", "--topic", topic)
    assert topic not in topics("--list").lines
    assert "does not exist" in refusal(topics("--describe", "--topic", topic, succeeds=False))


def test_create_topic_fails_when_the_topic_exists(topics: Tool, topic: str) -> None:
    topics("--create", "--topic", topic)
    refused = refusal(topics("--create", "--topic", topic, succeeds=False))
    assert "TopicExistsException" in refused
    # Scripts search for this text.
    assert f"opic '{topic}' already exists" in refused
    topics("--create", "--topic", topic, "--if-not-exists")


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (["--topic", "white space"], "InvalidTopicException"),
        (["--topic", "a" * 250], "InvalidTopicException"),
        (["--topic", "a.b", "--replication-factor", "3"], "InvalidReplicationFactorException"),
        (["--topic", "a.b", "--replica-assignment", "7777"], "InvalidReplicaAssignmentException"),
        # The tool itself detects these errors.
        (["--topic", "a.b", "--config", "retention.ms=soon"], "ConfigException"),
        (["--topic", "a.b", "--config", "segment.bytes=1"], "ConfigException"),
    ],
    ids=lambda value: " ".join(value)[8:40] if isinstance(value, list) else "",
)
def test_create_topic_fails_when_its_specification_is_invalid(topics: Tool, arguments: list[str], error: str) -> None:
    refused = topics("--create", *arguments, succeeds=False)
    assert error in refusal(refused)


def test_topic_configs_can_be_set_and_deleted(topics: Tool, configs: Tool, topic: str) -> None:
    topics("--create", "--topic", topic)
    configs("--alter", "--topic", topic, "--add-config", "cleanup.policy=[compact,delete],retention.ms=3600000")
    assert described(configs("--describe", "--topic", topic)) == {
        "cleanup.policy": "compact,delete",
        "retention.ms": "3600000",
    }
    configs("--alter", "--topic", topic, "--delete-config", "retention.ms")
    assert described(configs("--describe", "--topic", topic)) == {"cleanup.policy": "compact,delete"}


def test_topic_configs_have_the_names_and_defaults_of_kafka(topics: Tool, configs: Tool, topic: str) -> None:
    topics("--create", "--topic", topic)
    found = described(configs("--describe", "--topic", topic, "--all"))
    assert len(found) > 25
    assert found["cleanup.policy"] == "delete"
    assert found["retention.ms"] == "604800000"
    assert found["max.message.bytes"] == "1048588"
    assert found["compression.type"] == "producer"
    assert found["message.timestamp.type"] == "CreateTime"


def test_describe_configs_shows_the_sources_of_a_value(topics: Tool, configs: Tool, topic: str) -> None:
    topics("--create", "--topic", topic, "--config", "segment.bytes=2097152")
    [line] = [line for line in configs("--describe", "--topic", topic).lines if "segment.bytes" in line]
    assert "synonyms={DYNAMIC_TOPIC_CONFIG:segment.bytes=2097152" in line
    assert "DEFAULT_CONFIG:log.segment.bytes=1073741824}" in line


def test_alter_configs_changes_nothing_when_the_value_is_invalid(topics: Tool, configs: Tool, topic: str) -> None:
    topics("--create", "--topic", topic)
    refused = configs("--alter", "--topic", topic, "--add-config", "cleanup.policy=shred", succeeds=False)
    assert "InvalidConfigurationException" in refusal(refused)
    assert described(configs("--describe", "--topic", topic)) == {}


def test_alter_configs_fails_when_the_topic_is_unknown(configs: Tool, topic: str) -> None:
    refused = configs("--alter", "--topic", topic, "--add-config", "retention.ms=1000", succeeds=False)
    assert refused.status != 0


def broker_id(kafka_tools: KafkaTools, bootstrap: str) -> str:
    return kafka_tools.run("kafka-cluster", "list-endpoints", "--bootstrap-server", bootstrap).rows()[0]["ID"]


def test_broker_configs_can_be_set_and_deleted(kafka_tools: KafkaTools, bootstrap: str, configs: Tool) -> None:
    node = broker_id(kafka_tools, bootstrap)
    configs("--alter", "--broker", node, "--add-config", "log.retention.ms=123456789")
    assert described(configs("--describe", "--broker", node)) == {"log.retention.ms": "123456789"}
    configs("--alter", "--broker", node, "--delete-config", "log.retention.ms")
    assert described(configs("--describe", "--broker", node)) == {}


def test_cluster_wide_broker_configs_can_be_set_and_deleted(configs: Tool) -> None:
    configs("--alter", "--broker-defaults", "--add-config", "log.segment.bytes=123456789")
    assert described(configs("--describe", "--broker-defaults"))["log.segment.bytes"] == "123456789"
    configs("--alter", "--broker-defaults", "--delete-config", "log.segment.bytes")
    assert "log.segment.bytes" not in described(configs("--describe", "--broker-defaults"))


def test_describe_configs_shows_all_settings_of_a_broker(
    kafka_tools: KafkaTools, bootstrap: str, configs: Tool
) -> None:
    found = described(configs("--describe", "--broker", broker_id(kafka_tools, bootstrap), "--all"))
    assert len(found) > 40
    assert found["auto.create.topics.enable"] == "false"
    assert found["num.partitions"] == "1"


def test_kafka_cluster_shows_the_cluster_id(kafka_tools: KafkaTools, bootstrap: str) -> None:
    found = kafka_tools.run("kafka-cluster", "cluster-id", "--bootstrap-server", bootstrap)
    assert re.fullmatch(r"Cluster ID: [\w-]{22}", found.lines[-1])


def test_kafka_cluster_lists_the_broker(kafka_tools: KafkaTools, bootstrap: str) -> None:
    [node] = kafka_tools.run("kafka-cluster", "list-endpoints", "--bootstrap-server", bootstrap).rows()
    assert f"{node['HOST']}:{node['PORT']}" == bootstrap
    assert node["STATE"] == "unfenced"


def test_every_advertised_api_is_usable_by_the_newest_kafka_client(kafka_tools: KafkaTools, bootstrap: str) -> None:
    found = kafka_tools.run("kafka-broker-api-versions", "--bootstrap-server", bootstrap).output
    usable = dict(re.findall(r"\t(\w+)\(\d+\): [\d to]+ \[usable: (\d+)\]", found))
    assert {"Produce", "Fetch", "Metadata", "JoinGroup", "CreateTopics", "DescribeTopicPartitions"} <= set(usable)
    assert usable["Produce"] == "13"
    assert usable["Fetch"] == "18"
    # The tool prints NONE for an API without a common version.
    assert "NONE" not in found


@pytest.mark.usefixtures("strict_broker")
def test_metadata_quorum_status_shows_the_single_node_as_leader(kafka_tools: KafkaTools, bootstrap: str) -> None:
    finished = kafka_tools.run("kafka-metadata-quorum", "--bootstrap-server", bootstrap, "describe", "--status")
    status = dict(line.split(":", 1) for line in finished.lines if ":" in line)
    assert status["LeaderId"].strip() == "1"
    assert int(status["HighWatermark"]) > 0
