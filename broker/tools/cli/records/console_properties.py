"""The NAME=VALUE properties of Kafka's console tools, which `consume` and `produce` accept under every name.

Properties become ordinary options where these exist. The others reach the command in two hidden options:
`--client-setting` for the connection, and `--console-property` for the rest.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence

import typer

from millstream.broker.text.properties import read_properties_file
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.options import START_WAIT_SETTINGS
from millstream.broker.tools.cli.other_tools.kafka_cli_rewrites import take_option
from millstream.broker.tools.cli.other_tools.kcat_options import CONNECTION_SETTINGS
from millstream.broker.tools.cli.output import say, say_no_effect

# Client settings that change which records are read or written, with the spellings of our option for each.
CONSUMER_OPTIONS = {
    "group.id": ("--group", "-g"),
    "isolation.level": ("--isolation-level",),
    "auto.offset.reset": ("--from", "-o"),
}
PRODUCER_OPTIONS = {"acks": ("--acks",), "compression.type": ("--compression", "-z"), "partitioner": ("--partitioner",)}
STARTS = {"earliest": "beginning", "latest": "end"}
STARTS |= {"smallest": "beginning", "beginning": "beginning", "largest": "end", "end": "end"}  # librdkafka's
# librdkafka's names for the values of --partitioner. The suffix _random concerns records without a key.
_PARTITIONERS = {"murmur2": "java", "consistent": "librdkafka"}
# Our producer is idempotent with acks=all.
ALWAYS_SET = (("enable.idempotence", "true"),)
# Settings of Kafka's clients that do not change which records are written or read.
TUNING = (
    "client.id", "linger.ms", "batch.", "buffer.", "max.", "min.", "fetch.", "request.", "retry.", "retries",
    "delivery.", "metadata.", "connections.", "reconnect.", "receive.", "send.", "socket.", "session.", "heartbeat.",
    "default.", "auto.commit.", "queue.", "queued.", "message.", "api.version.", "broker.",
)  # fmt: skip
NOT_TUNED = "this command has its own batching, buffers and retries, and --timeout limits each request"
# Records would differ without these settings, so the command line must not have them.
_UNSUPPORTED = ("partitioner.class", "partitioner.ignore.keys", "interceptor.classes", "transactional.id")
_SETTING_NAME = re.compile(r"[a-z]+(\.[a-z]+)+|acks|retries")
# The properties that need `ConsoleReader`.
_READER_PROPERTIES = ("parse.headers", "null.marker", "ignore.error", "headers.")
# The properties of Confluent's kafka-avro-console-producer, and our options for them.
_SCHEMA_PROPERTIES = {
    "schema.registry.url": "--schema-registry",
    "value.schema.id": "--schema-id",
    "key.schema.id": "--key-schema-id",
}


class Properties:
    """The values of --console-property. Each can be read once, so that the unused ones are known."""

    def __init__(self, values: Mapping[str, str]) -> None:
        self._unread = dict(values)

    def text(self, name: str, default: str = "") -> str:
        return self._unread.pop(name, default)

    def peek(self, name: str) -> str:
        """Like `text`, but the value can be read again."""
        return self._unread.get(name, "")

    def flag(self, name: str, *, default: bool = False) -> bool:
        value = self.text(name, str(default)).strip().lower()
        if value not in ("true", "false"):
            if not current_tool():
                raise typer.BadParameter(f"it must be true or false, not {value!r}", param_hint=name)
            say(f"Note: {name} is neither true nor false, so it counts as false.")
        return value == "true"

    def data(self, name: str, default: str = "") -> bytes:
        return self.text(name, default).encode("utf-8", "surrogateescape")

    def __contains__(self, name: str) -> bool:
        return name in self._unread

    def report_unused(self) -> None:
        for name in self._unread:
            say_no_effect(name, "this command does not use it")


def consumer_properties(words: list[str], typed: Sequence[str]) -> list[str]:
    """Replace the properties in `words`, which are the translation of `typed`. Raises typer.BadParameter."""
    settings = _ClientSettings(words, typed, "consumer", CONSUMER_OPTIONS)
    properties = _take_formatter_properties(words)
    registry = properties.pop("schema.registry.url", None)
    if registry or (registry is not None and not current_tool()):
        words[:0] = ["--schema-registry", registry]
    # Only in Kafka's spelling: for kcat's -c and rpk's --num, 0 means no limit.
    for count in take_option(words, "--max-messages") if _has(typed, "--max-messages") else ():
        if count == "0":
            properties["max.messages"] = count
        elif count != "-1":
            words[:0] = ["--max-messages", count]
    settings.move_to(words, "group.id")
    settings.move_to(words, "isolation.level", str.lower)
    reset = settings.values.get("auto.offset.reset", "").lower()
    if reset in STARTS and not _has(typed, "--offset"):
        settings.move_to(words, "auto.offset.reset", lambda _: STARTS[reset])
    if not _has(words, "--from", "-o", "--until") and ("--follow" in words or not current_tool()):
        words[:0] = ["--from", "end"] if current_tool() else []
        properties |= settings.take("auto.offset.reset")
    properties |= settings.take("enable.auto.commit", "allow.auto.create.topics")
    return settings.other_arguments() + _hidden("--console-property", properties) + words


def _take_formatter_properties(words: list[str]) -> dict[str, str]:
    """Leaves out the deserializers for strings, which are the default."""
    if not all(name.endswith("DefaultMessageFormatter") for name in take_option(words, "--formatter")):
        reason = "only text is supported. `millstream consume TOPIC --json` shows other bytes as value_base64"
        raise typer.BadParameter(reason, param_hint="--formatter")
    properties = _take_properties(words, "formatter")
    for side in ("key", "value"):
        properties |= {f"{side}.deserializer": name for name in take_option(words, f"--{side}-deserializer")}
    return {name: value for name, value in properties.items() if not value.strip().endswith("StringDeserializer")}


def producer_properties(words: list[str], typed: Sequence[str]) -> list[str]:
    """Like `consumer_properties`, for `produce`."""
    settings = _ClientSettings(words, typed, "producer", PRODUCER_OPTIONS)
    properties = _take_properties(words, "reader")
    settings.move_to(words, "acks", lambda value: "all" if value == "-1" else value)
    settings.move_to(words, "compression.type", str.lower)
    settings.move_to(words, "partitioner", lambda value: _PARTITIONERS.get(value.removesuffix("_random"), value))
    if not (settings.values.get("partitioner.class") or "DefaultPartitioner").endswith("DefaultPartitioner"):
        raise typer.BadParameter("it is not supported here: remove it from the file", param_hint="partitioner.class")
    return settings.other_arguments() + _reader_arguments(properties) + words


def _reader_arguments(properties: dict[str, str]) -> list[str]:
    # `ConsoleReader` encodes nothing. Only Kafka's own producer may pass over a schema, as the original does.
    needs_schema = not current_tool() and any("schema" in name for name in properties)
    if any(name.startswith(_READER_PROPERTIES) for name in properties) and not needs_schema:
        return _hidden("--console-property", properties)
    arguments: list[str] = []
    for name, value in properties.items():
        if name in _SCHEMA_PROPERTIES:
            arguments += [_SCHEMA_PROPERTIES[name], value]
        elif name.removesuffix(".file") in ("key.schema", "value.schema"):
            part = name.partition(".")[0]
            raise typer.BadParameter(
                f"this command registers no schemas. Register it for the subject TOPIC-{part} and leave out {name}, "
                f"or name a registered one with --property {part}.schema.id=ID",
                param_hint="--property",
            )
        elif name == "parse.key" and value.lower() not in ("true", "false"):
            raise typer.BadParameter(f"parse.key must be true or false, not {value!r}", param_hint="--property")
        elif name not in ("parse.key", "key.separator"):
            reason = f"{name}={value} is not supported; --help shows the available options"
            raise typer.BadParameter(reason, param_hint="--property")
    if properties.get("parse.key", "").lower() == "true":
        # Kafka's key.separator has no escapes, unlike our option.
        arguments += ["--key-separator", properties.get("key.separator", "\t").replace("\\", "\\x5c")]
    elif "key.separator" in properties:
        say_no_effect("key.separator", "lines have a key only with --property parse.key=true")
    return arguments


class _ClientSettings:
    """The client settings of a command line, which it removes from `words`. Properties overrule the file.

    Under our own names, the file is only for the connection, because other clients often share it."""

    def __init__(self, words: list[str], typed: Sequence[str], role: str, options: Mapping[str, Sequence[str]]) -> None:
        self._options = options
        self._typed = _take_pairs(words, "--command-property", f"--{role}-property")
        if unsupported := self._typed.keys() & _UNSUPPORTED:
            raise typer.BadParameter(f"{min(unsupported)} is not supported here", param_hint="--command-property")
        in_file: dict[str, str] = {}
        preferred = take_option(list(typed), f"--{role}.config") if current_tool() else []
        for path in [*take_option(words, "--command-config"), *preferred][-1:]:
            is_file = os.path.isfile(path)  # a pipe can be read only once
            if current_tool():
                in_file = read_properties_file(path)
            elif is_file:
                for name in sorted(options.keys() & read_properties_file(path).keys()):
                    reason = f"the file is only for TLS and the login. Use {options[name][0]}"
                    say_no_effect(f"{name} in {path}", reason)
            words.insert(0, f"--command-config={os.devnull if current_tool() and not is_file else path}")
        self.values = {name: value.strip() for name, value in (in_file | self._typed).items()}

    def take(self, *names: str) -> dict[str, str]:
        return {name: self.values.pop(name) for name in names if name in self.values}

    def move_to(self, words: list[str], name: str, ours: Callable[[str], str] = str) -> None:
        """Add a setting to `words` as our option. An option that is in `words` already overrules the file."""
        options = self._options[name]
        if (value := self.values.pop(name, "")) and (name in self._typed or not _has(words, *options)):
            words.insert(0, f"{options[0]}={ours(value)}")

    def other_arguments(self) -> list[str]:
        """The arguments for the connection. The settings that then remain get a note."""
        connection = self.take(*(name for name in self.values if name.startswith(CONNECTION_SETTINGS)))
        if current_tool():
            connection |= self.take(*START_WAIT_SETTINGS, "client.id")
        else:
            self.take(*(name for name, _ in self.values.items() & ALWAYS_SET))
        for name in self.values:
            # In a file, the rest of a broken line with a password looks like a name.
            if name in self._typed or _SETTING_NAME.fullmatch(name):
                is_tuning = name.startswith(TUNING) and not current_tool()
                say_no_effect(name, NOT_TUNED if is_tuning else "this command does not use it")
        return _hidden("--client-setting", connection)


def _take_properties(words: list[str], owner: str) -> dict[str, str]:
    properties: dict[str, str] = {}
    for path in take_option(words, f"--{owner}-config"):
        properties |= read_properties_file(path)
    return properties | _take_pairs(words, "--property", f"--{owner}-property")


def _take_pairs(words: list[str], *options: str) -> dict[str, str]:
    pairs: dict[str, str] = {}
    for name, _, value in [pair.partition("=") for option in options for pair in take_option(words, option)]:
        if pairs.get(name, value) != value:
            say_no_effect(f"one value of {name}", "it is given twice")
        pairs[name] = value
    return pairs


def _has(words: Sequence[str], *options: str) -> bool:
    """Whether `words` contain one of `options`. A value may be attached, as in --from=5 and -o5."""
    return any(word.partition("=")[0] in options or word[:2] in options for word in words)


def _hidden(option: str, properties: Mapping[str, str]) -> list[str]:
    return [f"{option}={name}={value}" for name, value in properties.items()]
