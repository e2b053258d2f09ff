"""Translates options of kcat and of Kafka's console clients to arguments of `millstream produce` and `consume`."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable, Mapping, Sequence

import typer

from millstream.broker.config.properties import read_properties_file
from millstream.broker.tools.cli.kcat_options import CONNECTION_SETTINGS, spelled_out, with_file_options
from millstream.broker.tools.cli.options import SCHEMA_REGISTRY_VARIABLE
from millstream.broker.tools.cli.output import say_no_effect

_FORMATTERS = ("--key-deserializer", "--value-deserializer", "--formatter")
_TEXT = ("StringDeserializer", "DefaultMessageFormatter")
_SCHEMA_TYPES = ("avro", "key=avro", "value=avro")
_REGISTRY = re.compile(r"-r|--schema-registry(=|$)|(--[a-z-]*property=)?schema\.registry\.url=")
REGISTRY_NEEDED = (
    "needs the address of the schema registry: add --schema-registry http://127.0.0.1:8081, or set "
    + SCHEMA_REGISTRY_VARIABLE
)
# The options that give the template with which `rpk topic produce` reads its input.
_TEMPLATE_OPTIONS = ("-f", "-F", "--format")
_TEMPLATE_FIELD = re.compile(r"%[kvs]")
_KEY_AND_VALUE = re.compile(r"%k([^%{\\]+|\\t)%[vs](?:\\n)?")

# Settings of Kafka's clients that do not change which records are written or read.
_TUNING = (
    "client.id", "linger.ms", "batch.", "buffer.", "max.", "min.", "fetch.", "request.", "retry.", "retries",
    "delivery.", "metadata.", "connections.", "reconnect.", "receive.", "send.", "socket.", "session.", "heartbeat.",
    "default.", "auto.commit.", "queue.", "queued.", "message.", "api.version.", "broker.",
)  # fmt: skip
NOT_TUNED = "this command has its own batching, buffers and retries, and --timeout limits each request"
# Client settings that change which records are read or written, with our options for them.
_OF_CONSUMERS = {"group.id": "--group", "isolation.level": "--isolation-level", "auto.offset.reset": "--from"}
_OF_PRODUCERS = {"acks": "--acks", "compression.type": "--compression"}
_SETTINGS_FILES = ("--command-config", "--consumer.config", "--producer.config")
ACKS = {"-1": "all"}
STARTS = {"earliest": "beginning", "latest": "end"}
STARTS |= {"smallest": "beginning", "beginning": "beginning", "largest": "end", "end": "end"}  # librdkafka's
_LIBRDKAFKA_NAMES = {"request.required.acks": "acks", "compression.codec": "compression.type"}
_OF_GROUPS = ("group.id", "auto.offset.reset", "enable.auto.commit", "enable.auto.offset.store")
# Like kcat, each command passes over the settings of the other, so that both can use one file.
_LIBRDKAFKA_TUNING = ("debug", "log", "statistics.", "compression.level", "enable.partition.eof", "check.crcs")
_UNUSED_BY_PRODUCERS = (*_LIBRDKAFKA_TUNING, *_OF_GROUPS, "group.", "isolation.level", "partition.assignment.")
_UNUSED_BY_CONSUMERS = (*_LIBRDKAFKA_TUNING, *_OF_PRODUCERS, "enable.idempotence", "partitioner", "transaction")


def consumer_options(arguments: Sequence[str]) -> list[str]:
    """Translate options of other consumers to those of `millstream consume`.

    These are kcat's `-f TEMPLATE`, `-s avro`, `-o s@TIME`, `-o e@TIME` and `-K`, rpk's `--use-schema-registry`, and
    client settings."""
    translated: list[str] = []
    rest = spelled_out(arguments)
    _report_settings_in_file(rest, _OF_CONSUMERS)
    if "-e" in rest:  # kcat's -G alone never ends
        rest = [argument for argument in rest if argument != "--follow"]
    has_format = bool({"-f", "-F", "--format", "-J", "--json"} & {each.partition("=")[0] for each in rest})
    while rest:
        argument = rest.pop(0)
        if argument == "-f" and rest and "%" in rest[0]:
            # Our own -f means --follow. What follows it here is kcat's template: no topic name has a percent sign.
            argument = "--format"
        elif argument == "-s" and rest:
            if (schema_type := rest.pop(0)) not in _SCHEMA_TYPES:
                raise typer.BadParameter("only avro is supported, with --schema-registry", param_hint="-s")
            _require_registry(arguments, "-s")
            if "=" in schema_type:
                say_no_effect(f"-s {schema_type}", "both keys and values are decoded if they have a schema")
            continue
        elif argument.partition("=")[0] == "--use-schema-registry":
            _require_registry(arguments, "--use-schema-registry")
            continue
        elif argument.partition("=")[0] in _FORMATTERS:
            value = argument.partition("=")[2] or (rest.pop(0) if rest else "")
            if not value.endswith(_TEXT):
                reason = "only text is supported. `millstream consume TOPIC --json` shows other bytes as value_base64"
                raise typer.BadParameter(reason, param_hint=argument)
            continue
        elif argument == "-o" and rest and rest[0].startswith("s@"):
            rest[0] = rest[0].removeprefix("s")
        elif argument == "-o" and rest and rest[0].startswith("e@"):
            argument, rest[0] = "--until", rest[0].removeprefix("e")
        elif argument == "-X" and rest and (reason := _why_unused_by_kcat(rest[0], [*translated, *rest])):
            say_no_effect(rest.pop(0).partition("=")[0], reason)
            continue
        elif argument == "-K" and "-C" in arguments and not has_format:
            translated += ["--format", "key-value"]
        translated.append(argument)
    return _without_properties(translated, "--consumer-property", _consumer_setting, _UNUSED_BY_CONSUMERS)


def producer_options(arguments: Sequence[str]) -> list[str]:
    """Translate kcat's options and producer settings to the options of `millstream produce`."""
    rest = with_file_options(spelled_out(arguments))
    _refuse_template(rest)
    _report_settings_in_file(rest, _OF_PRODUCERS)
    return _without_properties(rest, "--producer-property", _producer_setting, _UNUSED_BY_PRODUCERS)


def names_registry(arguments: Sequence[str]) -> bool:
    """Whether an option, a property or the environment has the address of a schema registry."""
    return bool(os.environ.get(SCHEMA_REGISTRY_VARIABLE)) or any(map(_REGISTRY.match, arguments))


def _why_unused_by_kcat(setting: str, arguments: Sequence[str]) -> str:
    """A file of settings often names an application's group. `kcat -C` neither joins it, nor moves its offsets."""
    name = setting.partition("=")[0].removeprefix("topic.")
    has_group = any(each.partition("=")[0] in ("-g", "--group") for each in arguments)
    if name in _OF_GROUPS and "-C" in arguments and not has_group:
        return "only -G reads as a group"
    return "-o overrules it" if name == "auto.offset.reset" and "-o" in arguments else ""


def _report_settings_in_file(arguments: Sequence[str], options: Mapping[str, str]) -> None:
    """Only the settings for connections are read from a file, which other clients often share."""
    for argument, following in zip(arguments, [*arguments[1:], ""], strict=False):
        option, has_value, value = argument.partition("=")
        path = value if has_value else following
        if option in _SETTINGS_FILES and os.path.isfile(path):  # a pipe can be read only once
            for name in sorted(options.keys() & read_properties_file(path).keys()):
                say_no_effect(f"{name} in {path}", f"the file is only for TLS and the login. Use {options[name]}")


def _require_registry(arguments: Sequence[str], option: str) -> None:
    if not names_registry(arguments):
        raise typer.BadParameter(f"it {REGISTRY_NEEDED}", param_hint=option)


def _refuse_template(arguments: Sequence[str]) -> None:
    """Refuse an input template such as `-f '%k %v'`, which `rpk topic produce` accepts.

    Our -f means --file, so a value that names an existing file is accepted."""
    for argument, following in zip(arguments, [*arguments[1:], ""], strict=False):
        option, has_value, value = argument.partition("=")
        template = value if has_value else following
        if option in _TEMPLATE_OPTIONS and _TEMPLATE_FIELD.search(template) and not os.path.exists(template):
            reason = "it names a file, and there is no such file" if option == "-f" else "it is value or json"
            raise typer.BadParameter(f"{reason}. Instead of a template, {_instead_of(template)}", param_hint=option)


def _instead_of(template: str) -> str:
    if template.removesuffix("\\n") in ("%v", "%s"):
        return "use no option: each line is a value"
    if found := _KEY_AND_VALUE.fullmatch(template):
        separator = "$'\\t'" if found[1] == "\\t" else shlex.quote(found[1])
        return f"use -K{separator} for lines with a key and a value"
    return "use -K: for lines such as key:value, or --format json for lines with more fields"


def _without_properties(
    arguments: list[str], own_option: str, translate: Callable[[str, str], list[str]], unused: tuple[str, ...]
) -> list[str]:
    """Replace each option for a setting, and its NAME=VALUE, with the arguments that `translate` returns.

    Tuning settings get a note. `translate` raises KeyError for an unsupported setting, which becomes a usage error."""
    translated: list[str] = []
    rest = iter(arguments)
    for argument in rest:
        option, has_value, setting = argument.partition("=")
        if option not in (own_option, "--command-property", "-X"):
            translated.append(argument)
            continue
        name, _, value = (setting if has_value else next(rest, "")).partition("=")
        if option == "-X":
            name = name.removeprefix("topic.")
            name = _LIBRDKAFKA_NAMES.get(name, name)
            if name.startswith(CONNECTION_SETTINGS):
                translated += ["-X", f"{name}={value}"]
                continue
            if name.startswith(unused) or (name, value) == ("enable.idempotence", "false"):
                say_no_effect(name, "this command does not use it")
                continue
        if name.startswith(_TUNING):
            say_no_effect(name, NOT_TUNED)
            continue
        try:
            translated += translate(name, value)
        except KeyError:
            raise typer.BadParameter(
                f"{name} is not supported here. The file of --command-config has the settings for TLS and the login",
                param_hint=option,
            ) from None
    return translated


def _producer_setting(name: str, value: str) -> list[str]:
    if (name, value) == ("enable.idempotence", "true"):
        return []  # nothing to add: with acks=all, our producer is always idempotent
    if name == "partitioner" and value in ("murmur2", "murmur2_random"):
        return []  # that is ours
    options: Mapping[str, list[str]] = {
        "acks": ["--acks", ACKS.get(value, value)],
        "compression.type": ["--compression", value],
        "bootstrap.servers": ["--bootstrap-server", value],
    }
    return options[name]


def _consumer_setting(name: str, value: str) -> list[str]:
    if name == "auto.offset.reset":
        return ["--from", STARTS[value]]
    if (name, value) == ("enable.auto.commit", "true"):
        return []  # nothing to add: with a group, our consumer always commits
    options: Mapping[str, list[str]] = {
        "group.id": ["--group", value],
        "isolation.level": ["--isolation-level", value],
        "bootstrap.servers": ["--bootstrap-server", value],
    }
    return options[name]
