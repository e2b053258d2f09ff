"""Options that have another meaning under the names of Kafka's tools, and the properties of the console tools.

Properties become ordinary options where these exist. The others reach the command in two hidden options:
`--client-setting` for the connection, and `--console-property` for the rest.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Mapping, Sequence

import typer

from millstream.broker.config.properties import read_properties_file
from millstream.broker.tools.cli.console_client_options import ACKS, STARTS
from millstream.broker.tools.cli.kafka_cli_rewrites import take_option
from millstream.broker.tools.cli.kafka_tools.invocation import CONSUMER, GROUPS, PRODUCER, KafkaTool
from millstream.broker.tools.cli.kcat_options import CONNECTION_SETTINGS, with_attached_values
from millstream.broker.tools.cli.options import START_WAIT_SETTINGS
from millstream.broker.tools.cli.output import say_no_effect

Translate = Callable[[Sequence[str]], list[str]]

# The --timeout of kafka-consumer-groups has milliseconds, and ours has seconds. Smaller numbers are seconds.
TIMEOUT_MS_MIN = 1000
_OF_CONNECTIONS = (*CONNECTION_SETTINGS, *START_WAIT_SETTINGS, "client.id")
# Records would differ without these settings, so the command line must not have them.
_UNSUPPORTED = ("partitioner.class", "partitioner.ignore.keys", "interceptor.classes", "transactional.id")
_SETTING_NAME = re.compile(r"[a-z]+(\.[a-z]+)+|acks|retries")
_OWN_FORMATS = ("--format", "-F", "--json", "-J", "--key-separator", "-K", "-Z")
_READER_PROPERTIES = ("parse.headers", "null.marker", "ignore.error", "headers.")


def tool_arguments(tool: KafkaTool, arguments: Sequence[str], translate: Translate) -> list[str]:
    """The arguments of our command. `translate` replaces the options that mean the same under every name."""
    rest = list(arguments)
    if tool.has("--zookeeper"):
        raise typer.BadParameter("use --bootstrap-server HOST:PORT of a broker instead", param_hint="--zookeeper")
    if tool.name == CONSUMER:
        return _consumer_arguments(with_attached_values(rest), translate)
    if tool.name == PRODUCER:
        return _producer_arguments(with_attached_values(rest), translate)
    if tool.name == GROUPS:
        timeouts = [f"--timeout={_seconds(value)}" for value in take_option(rest, "--timeout")]
        # `groups_output` applies --verbose.
        return timeouts + translate([each for each in rest if each != "--verbose" or not tool.has_kafkas_output])
    return translate(rest)


def _seconds(timeout: str) -> str:
    return str(int(timeout) / 1000) if timeout.isdecimal() and int(timeout) >= TIMEOUT_MS_MIN else timeout


def _consumer_arguments(rest: list[str], translate: Translate) -> list[str]:
    settings = _ClientSettings(rest, "consumer")
    properties = {} if _has(rest, *_OWN_FORMATS) else _take_formatter_properties(rest)
    if registry := properties.pop("schema.registry.url", None):
        rest = ["--schema-registry", registry, *rest]
    for count in take_option(rest, "--max-messages"):
        if count == "0":
            properties["max.messages"] = count
        elif count != "-1":
            rest = ["--max-messages", count, *rest]
    words = translate(["--follow", *rest])
    settings.move_to(words, "group.id", ("--group", "-g"))
    settings.move_to(words, "isolation.level", ("--isolation-level",), str.lower)
    reset = settings.values.get("auto.offset.reset", "").lower()
    if reset in STARTS and not _has(rest, "--offset"):
        settings.move_to(words, "auto.offset.reset", ("--from", "-o"), lambda _: STARTS[reset])
    if not _has(words, "--from", "-o", "--until") and "--follow" in words:
        words[:0] = ["--from", "end"]
        properties |= settings.take("auto.offset.reset")
    properties |= settings.take("enable.auto.commit", "allow.auto.create.topics")
    return settings.other_arguments() + _hidden("--console-property", properties) + words


def _take_formatter_properties(rest: list[str]) -> dict[str, str]:
    properties = _take_properties(rest, "formatter")
    for side in ("key", "value"):
        properties |= {f"{side}.deserializer": name for name in take_option(rest, f"--{side}-deserializer")}
    return properties


def _producer_arguments(rest: list[str], translate: Translate) -> list[str]:
    settings = _ClientSettings(rest, "producer")
    for value in take_option(rest, "--max-block-ms"):
        settings.values["max.block.ms"] = value
    if take_option(rest, "--timeout"):
        say_no_effect("--timeout", "lines are sent as soon as they are read. --max-block-ms limits the wait")
    properties = _take_properties(rest, "reader")
    if any(name.startswith(_READER_PROPERTIES) for name in properties):
        words = _hidden("--console-property", properties) + translate(rest)
    else:
        words = translate(_hidden("--property", properties) + rest)
    settings.move_to(words, "acks", ("--acks",), lambda value: ACKS.get(value, value))
    settings.move_to(words, "compression.type", ("--compression", "-z"), str.lower)
    return settings.other_arguments() + words


class _ClientSettings:
    """The client settings of a console tool, which it removes from `rest`. Properties overrule the file."""

    def __init__(self, rest: list[str], role: str) -> None:
        self._files = [*take_option(rest, "--command-config"), *take_option(rest, f"--{role}.config")][-1:]
        self._typed = _take_pairs(rest, "--command-property", f"--{role}-property")
        if unsupported := self._typed.keys() & _UNSUPPORTED:
            raise typer.BadParameter(f"{min(unsupported)} is not supported here", param_hint="--command-property")
        if "bootstrap.servers" in self._typed:
            rest[:0] = ["--bootstrap-server", self._typed.pop("bootstrap.servers")]
        in_file = read_properties_file(self._files[0]) if self._files else {}
        self.values = {name: value.strip() for name, value in (in_file | self._typed).items()}

    def take(self, *names: str) -> dict[str, str]:
        return {name: self.values.pop(name) for name in names if name in self.values}

    def move_to(self, words: list[str], name: str, options: Sequence[str], ours: Callable[[str], str] = str) -> None:
        """Add a setting to `words` as the first of `options`. One of `options` in `words` overrules the file."""
        if (value := self.values.pop(name, "")) and (name in self._typed or not _has(words, *options)):
            words.insert(0, f"{options[0]}={ours(value)}")

    def other_arguments(self) -> list[str]:
        """The arguments for the connection. The settings that then remain get a note."""
        connection = self.take(*(name for name in self.values if name.startswith(_OF_CONNECTIONS)))
        for name in self.values:
            # In a file, the rest of a broken line with a password looks like a name.
            if name in self._typed or _SETTING_NAME.fullmatch(name):
                say_no_effect(name, "this command does not use it")
        # A pipe can be read only once.
        files = [f"--command-config={path if os.path.isfile(path) else os.devnull}" for path in self._files]
        return files + _hidden("--client-setting", connection)


def _take_properties(rest: list[str], owner: str) -> dict[str, str]:
    properties: dict[str, str] = {}
    for path in take_option(rest, f"--{owner}-config"):
        properties |= read_properties_file(path)
    return properties | _take_pairs(rest, "--property", f"--{owner}-property")


def _take_pairs(rest: list[str], *options: str) -> dict[str, str]:
    pairs = [pair.partition("=") for option in options for pair in take_option(rest, option)]
    return {name: value for name, _, value in pairs}


def _has(words: Sequence[str], *options: str) -> bool:
    """Whether `words` contain one of `options`. A value may be attached, as in --from=5 and -o5."""
    return any(word.partition("=")[0] in options or word[:2] in options for word in words)


def _hidden(option: str, properties: Mapping[str, str]) -> list[str]:
    return [f"{option}={name}={value}" for name, value in properties.items()]
