"""Records the DescribeConfigs responses of Apache Kafka for tests/broker/config/test_described_like_kafka.py.

python scripts/record_kafka_configs.py SERVER_PROPERTIES HOST:PORT

Start Kafka with SERVER_PROPERTIES and empty data directories. The script records all settings, changes some of them,
and then records those that differ.
"""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
sys.path.insert(0, str(ROOT))

from millstream.broker.client.client import Bootstrap, Client, parse_addresses  # noqa: E402
from millstream.broker.client.configs import Alterations, alter_configs, describe_configs  # noqa: E402
from millstream.broker.text.properties import parse_properties  # noqa: E402
from millstream.protocol.config_numbers import ResourceType  # noqa: E402
from millstream.protocol.messages.topics import (  # noqa: E402
    CreatableTopic,
    CreatableTopicConfig,
    CreateTopicsRequest,
    CreateTopicsResponse,
)

RECORDING = ROOT / "tests/broker/config/kafka_configs.json"
# A broker applies new topics and settings shortly after the controller has confirmed them.
SETTLE_S = 2.0
# Unusual spellings of valid values.
TOPIC = {
    "cleanup.policy": " compact ,delete ",
    "compression.type": "zstd",
    "delete.retention.ms": "-0",
    "leader.replication.throttled.replicas": "0:1 , 1:1",
    "max.message.bytes": "0001000",
    "min.cleanable.dirty.ratio": "0.00050",
    "retention.ms": " +5 ",
    "unclean.leader.election.enable": "True",
}
GROUP = {"consumer.assignment.interval.ms": "05", "consumer.session.timeout.ms": " 050000 "}
ALL_BROKERS = {
    "log.cleanup.policy": "delete , compact",
    "log.flush.interval.ms": "7",
    "log.retention.ms": "0006",
    "message.max.bytes": "0003",
    "min.insync.replicas": "01",
    "unclean.leader.election.enable": "False",
}
ONE_BROKER = {"log.cleaner.min.cleanable.ratio": "0.10", "log.retention.ms": "05", "num.io.threads": "05"}

Described = dict[str, dict[str, list[Any]]]


def main(properties_file: str, address: str) -> None:
    properties = parse_properties(Path(properties_file).read_text(), origin=properties_file)
    client = Client(Bootstrap(parse_addresses(address), 10.0))
    node_id = properties["node.id"]
    create_topic(client, "plain", {})
    create_topic(client, "typed", TOPIC)
    alter_configs(client, ResourceType.GROUP, "typed", Alterations(set=GROUP), validate_only=False)
    time.sleep(SETTLE_S)
    static = describe_everything(client, node_id)
    alter_configs(client, ResourceType.BROKER, "", Alterations(set=ALL_BROKERS), validate_only=False)
    alter_configs(client, ResourceType.BROKER, node_id, Alterations(set=ONE_BROKER), validate_only=False)
    time.sleep(SETTLE_S)
    altered = {
        resource: {name: entry for name, entry in configs.items() if static[resource].get(name) != entry}
        for resource, configs in describe_everything(client, node_id).items()
    }
    given = {
        "properties": properties,
        "topic": TOPIC,
        "group": GROUP,
        "all brokers": ALL_BROKERS,
        "one broker": ONE_BROKER,
    }
    text = json.dumps({"given": given, "static": static, "altered": altered}, indent=1)
    RECORDING.write_text(one_line_each(text) + "\n")


def create_topic(client: Client, name: str, configs: dict[str, str]) -> None:
    entries = [CreatableTopicConfig(name=key, value=value) for key, value in configs.items()]
    topic = CreatableTopic(name=name, num_partitions=1, replication_factor=1, configs=entries)
    response = client.controller().send(CreateTopicsRequest(topics=[topic], timeout_ms=10_000), CreateTopicsResponse)
    assert not response.topics[0].error_code, response


def describe_everything(client: Client, node_id: str) -> Described:
    """For each resource and setting: value, source, type, sensitive, read-only, and synonyms (name, value, source)."""
    resources = {
        "plain topic": (ResourceType.TOPIC, "plain"),
        "typed topic": (ResourceType.TOPIC, "typed"),
        "plain group": (ResourceType.GROUP, "plain"),
        "typed group": (ResourceType.GROUP, "typed"),
        "broker": (ResourceType.BROKER, node_id),
        "all brokers": (ResourceType.BROKER, ""),
    }
    return {
        label: {
            found.name: [
                found.value,
                found.config_source,
                found.config_type,
                found.is_sensitive,
                found.read_only,
                [[synonym.name, synonym.value, synonym.source] for synonym in found.synonyms],
            ]
            for found in describe_configs(client, kind, name)
        }
        for label, (kind, name) in resources.items()
    }


def one_line_each(text: str) -> str:
    """Indented JSON with each setting on one line."""
    lines: list[str] = []
    for line in text.splitlines():
        depth = len(line) - len(line.lstrip())
        if depth > 3:
            lines[-1] += line.strip() + (" " if line.endswith(",") else "")
        elif line.strip().startswith("]"):
            lines[-1] += line.strip()
        else:
            lines.append(line)
    return "\n".join(lines)


if __name__ == "__main__":
    main(*sys.argv[1:])
