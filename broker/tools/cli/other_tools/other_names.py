"""Translates the commands of other tools to ours: kcat, rpk, and Kafka's scripts.

kcat has options instead of commands (`-C -t orders`). rpk and others use the singular (`topic list`). A command without
a direct equivalent is refused, and the error names the one to use instead."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from itertools import takewhile

from millstream.broker.text.config_errors import ConfigError
from millstream.broker.tools.cli.kafka_tools.invocation import KafkaTool
from millstream.broker.tools.cli.other_tools.console_client_options import REGISTRY_NEEDED, names_registry
from millstream.broker.tools.cli.other_tools.kcat_options import CONNECTION_SETTINGS, spelled_out
from millstream.broker.tools.cli.output import say_no_effect

# The first words of another tool's command -> our equivalent command.
_SAME: Mapping[tuple[str, ...], Sequence[str]] = {
    ("topics", "consume"): ["consume"],
    ("topics", "produce"): ["produce"],
    ("cluster", "info"): ["cluster", "describe"],
    ("broker", "list"): ["cluster", "describe"],
    ("brokers", "list"): ["cluster", "describe"],
    ("brokers",): ["cluster", "describe"],
    ("node", "list"): ["cluster", "describe"],
    ("nodes", "list"): ["cluster", "describe"],
    ("nodes",): ["cluster", "describe"],
    ("users", "create"): ["users", "set"],
    ("get-offsets",): ["offsets"],
    ("version",): ["--version"],
}
# Kafka's scripts, which can end in .sh. Their options work with our commands.
_SCRIPTS: Mapping[str, Sequence[str]] = {
    "kafka-acls": ["acls"],
    "kafka-broker-api-versions": ["cluster", "api-versions"],
    "kafka-cluster": ["cluster"],
    "kafka-configs": ["configs"],
    "kafka-console-consumer": ["consume"],
    "kafka-console-producer": ["produce"],
    "kafka-consumer-groups": ["groups"],
    "kafka-delete-records": ["records", "delete"],
    "kafka-features": ["features"],
    "kafka-get-offsets": ["offsets"],
    "kafka-leader-election": ["partitions", "elect-leaders"],
    "kafka-log-dirs": ["partitions", "sizes"],
    "kafka-metadata-quorum": ["quorum"],
    "kafka-reassign-partitions": ["partitions"],
    "kafka-share-groups": ["groups"],
    "kafka-storage": ["storage"],
    "kafka-topics": ["topics"],
    "kafka-transactions": ["transactions"],
}
# The classes that scripts start with kafka-run-class, without their package.
_CLASSES = {
    "ConfigCommand": "kafka-configs",
    "ConsoleConsumer": "kafka-console-consumer",
    "ConsoleProducer": "kafka-console-producer",
    "ConsumerGroupCommand": "kafka-consumer-groups",
    "GetOffsetShell": "kafka-get-offsets",
    "TopicCommand": "kafka-topics",
}
# Confluent's console clients for values with a schema.
_SCHEMA_SCRIPT = re.compile(r"kafka-(?:avro|protobuf|json-schema)-console-(consume|produce)r")
_AVRO_OPTIONS = {"kafka-avro-console-producer": ["--format=avro-json"], "kafka-avro-console-consumer": ["--avro-json"]}
_SINGULARS = (
    "topic", "group", "user", "acl", "partition", "transaction", "quota", "mirror", "feature", "record", "schema",
)  # fmt: skip
_VERBS = {"ls": "list", "rm": "delete", "show": "describe"}
_INSTEAD: Mapping[tuple[str, ...], str] = {
    ("topics", "alter-config"): "configs alter topic orders --set retention.ms=3600000",
    ("topics", "add-partitions"): "topics alter orders --partitions 12, with the new total number",
    ("topics", "trim-prefix"): "records delete orders --to-offset 5000",
    ("groups", "seek"): "groups reset-offsets billing --topic orders --to-earliest --execute",
    ("cluster", "status"): "cluster health, or millstream cluster describe for a list of the brokers",
    ("start",): "serve, or millstream cluster start for three nodes",
    ("kafka-server-start",): "serve --config server.properties",
    ("kafka-dump-log",): "log dump data/orders-0/00000000000000000000.log",
    ("kafka-producer-perf-test",): "bench",
    ("kafka-consumer-perf-test",): "bench",
    ("kafka-mirror-maker",): "mirrors create main --from kafka:9092 --topics 'orders.*'",
    ("connect-mirror-maker",): "mirrors create main --from kafka:9092 --topics 'orders.*'",
}
_BROKERS = ("-b", "--bootstrap-server")
_RPK_BROKERS = re.compile(r"^--brokers(?==|$)")


def kafka_tool_of(arguments: Sequence[str]) -> KafkaTool | None:
    """The tool of Kafka that a command line names, if any."""
    _, name, rest = _split(arguments)
    return KafkaTool(name, rest[1:]) if name in _SCRIPTS else None


def known_command(arguments: Sequence[str]) -> list[str]:
    """Translate another tool's command to ours. Raises ConfigError with an alternative if it has no equivalent."""
    brokers, name, rest = _split(arguments)
    if script := _SCRIPTS.get(name):
        if "--version" in takewhile(lambda argument: argument != "--", rest):
            return ["--version"]
        rest[:1] = script
    elif found := _SCHEMA_SCRIPT.fullmatch(name):
        # Without a registry, our commands would read and write the bytes as they are.
        if not names_registry(rest) and {"--help", "-h"}.isdisjoint(rest):
            raise ConfigError(f"{name} is `millstream {found[1]}` here, and {REGISTRY_NEEDED}", key=None)
        rest[:1] = [found[1], *_AVRO_OPTIONS.get(name, ())]
    elif (name,) in _INSTEAD:
        rest[0] = name
    elif rest[:1] and rest[0].startswith("-"):
        rest = _from_kcat(spelled_out(rest))
    elif rest[:1] == ["help"]:
        rest = [*rest[1:], "--help"]
    if rest[:1] and rest[0] in _SINGULARS:
        rest[0] += "s"
    if len(rest) > 1 and rest[0].removesuffix("s") in _SINGULARS and rest[1] in _VERBS:
        rest[1] = _VERBS[rest[1]]
    for length in (2, 1):
        words = tuple(rest[:length])
        if words in _INSTEAD:
            typed = " ".join(arguments[:length])
            raise ConfigError(f"there is no command {typed}. Type: millstream {_INSTEAD[words]}", key=None)
        if words in _SAME:
            rest[:length] = _SAME[words]
    end = rest.index("--") if "--" in rest else len(rest)
    options = [_RPK_BROKERS.sub("--bootstrap-server", argument) for argument in rest[:end]]
    return [*options, *brokers, *rest[end:]]


def _split(arguments: Sequence[str]) -> tuple[list[str], str, list[str]]:
    """The addresses before the command, the command's name, and the command with its arguments."""
    rest = list(arguments)
    brokers: list[str] = []
    while rest[:1] and rest[0] in _BROKERS and len(rest) > 1:
        brokers += [rest.pop(0), rest.pop(0)]
    name = rest[0].removesuffix(".sh") if rest else ""
    if name == "kafka-run-class":
        name = _CLASSES.get("".join(rest[1:2]).rpartition(".")[2], "")
        if not name:
            raise ConfigError(f"there is no Java here, so kafka-run-class only knows {', '.join(_CLASSES)}", key=None)
        rest[:2] = [name]
    return brokers, name, rest


def _from_kcat(arguments: list[str]) -> list[str]:
    """The command for the modes -C, -P, -L, -Q and -G."""
    if "-C" in arguments:
        return ["consume", *arguments]
    if "-P" in arguments:
        return ["produce", *arguments]
    rest = list(arguments)
    for mode in ("-L", "-Q", "-G"):
        if mode not in rest:
            continue
        place = rest.index(mode)
        del rest[place]
        group = [rest.pop(place)] if mode == "-G" and place < len(rest) else []
        rest = ["--json" if each == "-J" else each for each in rest]
        topic = ""
        if "-t" in rest[:-1]:
            place = rest.index("-t")
            topic = rest[place + 1]
            del rest[place : place + 2]
        if mode == "-G":
            return ["consume", "-C", *rest, "--follow", "--group", *group]
        rest = _only_connection_settings(rest)
        if mode == "-L":
            return ["topics", "describe", topic, *rest] if topic else ["topics", "list", *rest]
        name, _, time = topic.rpartition(":")
        return ["offsets", name, "--at", time, *rest]
    return rest


def _only_connection_settings(arguments: list[str]) -> list[str]:
    kept: list[str] = []
    for argument in arguments:
        if kept[-1:] == ["-X"] and not argument.startswith(CONNECTION_SETTINGS):
            say_no_effect(
                f"{kept.pop()} {argument.partition('=')[0]}", "this command only takes settings for TLS and SASL"
            )
        else:
            kept.append(argument)
    return kept
