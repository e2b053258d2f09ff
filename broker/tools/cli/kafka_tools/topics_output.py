"""The standard output of kafka-topics."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, UnknownTopic
from millstream.broker.client.topics import describe_partitions
from millstream.broker.text.printing import java_string_hash
from millstream.broker.tools.cli.kafka_tools.invocation import KafkaTool
from millstream.broker.tools.cli.other_tools.kafka_cli_rewrites import take_option
from millstream.broker.tools.cli.output import format_cell, show
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.config_numbers import ConfigSource
from millstream.protocol.messages.configs import DescribeConfigsResourceResult
from millstream.protocol.messages.replicas import OngoingPartitionReassignment

Configs = Mapping[str, DescribeConfigsResourceResult]
Moves = Mapping[TopicPartition, OngoingPartitionReassignment]

# The size of a HashMap with 25 to 48 entries, such as the settings of a topic.
_HASH_BUCKETS = 64
_ABOUT_TOPIC = {
    ErrorCode.UNKNOWN_TOPIC_OR_PARTITION: "does not exist as expected",
    ErrorCode.TOPIC_ALREADY_EXISTS: "already exists.",
}
_COLLISION_WARNING = (
    "WARNING: Due to limitations in metric names, topics with a period ('.') or underscore ('_') could collide. "
    "To avoid issues it is best to use either, but not both."
)


@contextmanager
def errors_shown(tool: KafkaTool) -> Iterator[None]:
    """Print an error to standard output too, where scripts search for words such as "already exists"."""
    try:
        yield
    except (ClientError, KafkaError) as error:
        code = ErrorCode.UNKNOWN_TOPIC_OR_PARTITION if isinstance(error, UnknownTopic) else None
        message = str(error)
        if isinstance(error, KafkaError):
            code, message = error.code, re.sub(r"^topic \S+: ", "", error.message)
        if code in _ABOUT_TOPIC and len(topics := take_option(list(tool.arguments), "--topic")) == 1:
            message = f"Topic '{topics[0]}' {_ABOUT_TOPIC[code]}"
        show(f"Error while executing topic command : {message}")
        raise


def show_creation(topic: str, *, created: bool) -> None:
    if "." in topic or "_" in topic:
        show(_COLLISION_WARNING)
    if created:
        show(f"Created topic {topic}.")


def show_topics(
    client: Client,
    described: Sequence[Mapping[str, Any]],
    configs: Mapping[str, Configs],
    moves: Moves,
    *,
    with_summaries: bool,
    with_partitions: bool,
) -> None:
    """`described` are the objects of `millstream topics describe --json`."""
    details = describe_partitions(client, [topic["topic"] for topic in described]) if with_partitions else {}
    for topic in described:
        name = topic["topic"]
        settings = _settings(configs.get(name, {}))
        if with_summaries and (with_partitions or settings):
            print(_line(_summary(topic, moves) | {"Configs": settings}))
        for row in topic["partitions"] if with_partitions else ():
            fields = {"Topic": name, "Partition": row["partition"]}
            fields["Leader"] = row["leader"] if row["leader"] >= 0 else "none"
            fields |= {"Replicas": row["replicas"], "Isr": row["isr"]}
            if move := moves.get((name, row["partition"])):
                fields |= {"Adding Replicas": move.adding_replicas, "Removing Replicas": move.removing_replicas}
            detail = details.get((name, row["partition"]))
            fields["Elr"] = detail.eligible_leader_replicas or [] if detail else "N/A"
            fields["LastKnownElr"] = detail.last_known_elr or [] if detail else "N/A"
            print(f"\t{_line(fields)}")


def _settings(configs: Configs) -> list[str]:
    ordered = [configs[name] for name in sorted(configs, key=_hash_order)]
    return [f"{each.name}={each.value}" for each in ordered if each.config_source != ConfigSource.DEFAULT]


def _hash_order(name: str) -> tuple[int, int]:
    """Kafka's tool prints the settings in the order of Java's HashMap."""
    code = java_string_hash(name)
    return (code ^ (code >> 16)) % _HASH_BUCKETS, code


def _summary(topic: Mapping[str, Any], moves: Moves) -> dict[str, object]:
    move = moves.get((topic["topic"], 0))
    return {
        "Topic": topic["topic"],
        "TopicId": topic["topic_id"],
        "PartitionCount": len(topic["partitions"]),
        "ReplicationFactor": len(set(topic["partitions"][0]["replicas"]) - set(move.adding_replicas if move else ())),
    }


def _line(fields: Mapping[str, object]) -> str:
    return "\t".join(f"{name}: {format_cell(value)}" for name, value in fields.items())
