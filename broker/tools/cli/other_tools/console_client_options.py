"""Translates options of kcat and rpk to arguments of `millstream produce` and `consume`."""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Collection, Sequence
from itertools import pairwise

import typer

from millstream.broker.text.number_types import TYPE_OF_LETTER
from millstream.broker.tools.cli.kafka_tools.invocation import current_tool
from millstream.broker.tools.cli.options import SCHEMA_REGISTRY_VARIABLE
from millstream.broker.tools.cli.other_tools.kcat_options import CONNECTION_SETTINGS, spelled_out, with_file_options
from millstream.broker.tools.cli.output import say_no_effect
from millstream.broker.tools.cli.records.console_properties import (
    ALWAYS_SET,
    CONSUMER_OPTIONS,
    NOT_TUNED,
    PRODUCER_OPTIONS,
    STARTS,
    TUNING,
)

# A value of kcat's -s. `>` means big-endian, which is the default, `s` a string, and `$` the end of the data.
_DESERIALIZER = re.compile(rf"(?:(key|value)=)?(?:(avro)|>?([s{''.join(TYPE_OF_LETTER)}])\$?)")
_REGISTRY = re.compile(r"-r|--schema-registry(=|$)|(--[a-z-]*property=)?schema\.registry\.url=")
REGISTRY_NEEDED = (
    "needs the address of the schema registry: add --schema-registry http://127.0.0.1:8081, or set "
    + SCHEMA_REGISTRY_VARIABLE
)
# The options that give the template with which `rpk topic produce` reads its input.
_TEMPLATE_OPTIONS = ("-f", "-F", "--format")
_TEMPLATE_FIELD = re.compile(r"%[kvs]")
_KEY_AND_VALUE = re.compile(r"%k([^%{\\]+|\\t)%[vs](?:\\n)?")

_LIBRDKAFKA_NAMES = {"request.required.acks": "acks", "compression.codec": "compression.type"}
_OF_GROUPS = ("group.id", "auto.offset.reset", "enable.auto.commit", "enable.auto.offset.store")
# Like kcat, each command passes over the settings of the other, so that both can use one file.
_LIBRDKAFKA_TUNING = ("debug", "log", "statistics.", "compression.level", "enable.partition.eof", "check.crcs")
_UNUSED_BY_PRODUCERS = (*_LIBRDKAFKA_TUNING, *_OF_GROUPS, "group.", "isolation.level", "partition.assignment.")
_UNUSED_BY_CONSUMERS = (*_LIBRDKAFKA_TUNING, *PRODUCER_OPTIONS, "enable.idempotence", "transaction")


def consumer_options(arguments: Sequence[str]) -> list[str]:
    """Translate options of other consumers to those of `millstream consume`.

    These are kcat's `-f TEMPLATE`, `-s`, `-o s@TIME`, `-o e@TIME`, `-K` and `-X`, and rpk's
    `--use-schema-registry`."""
    translated: list[str] = []
    deserializers: list[str] = []
    rest = spelled_out(arguments)
    if "-e" in rest:  # kcat's -G alone never ends
        rest = [argument for argument in rest if argument != "--follow"]
    has_format = bool({"-f", "-F", "--format", "-J", "--json"} & {each.partition("=")[0] for each in rest})
    if any(option == "-o" and value.startswith(("s@", "e@")) for option, value in pairwise(rest)):
        translated.append("--times-as-positions")
    while rest:
        argument = rest.pop(0)
        if argument == "-f" and rest and "%" in rest[0]:
            # Our own -f means --follow. What follows it here is kcat's template: no topic name has a percent sign.
            argument = "--format"
        elif argument == "-s" and rest:
            deserializers.append(rest.pop(0))
            continue
        elif argument.partition("=")[0] == "--use-schema-registry":
            _require_registry(arguments, "--use-schema-registry")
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
    translated[:0] = _number_options(deserializers, arguments)
    return _with_kafkas_settings(translated, (*CONSUMER_OPTIONS, "enable.auto.commit"), _UNUSED_BY_CONSUMERS)


def _number_options(deserializers: Sequence[str], arguments: Sequence[str]) -> list[str]:
    """Our options for the values of kcat's -s. The last one for the key counts, and the last one for the value."""
    chosen: dict[str, str] = {}
    for text in deserializers:
        found = _DESERIALIZER.fullmatch(text)
        if found is None:
            raise typer.BadParameter(
                f"{text!r} is not supported. Use avro, s for text, or one big-endian number: b, h, i or q for 8 to 64 "
                "bits, their capitals without a sign, or d for a double. For example: -s key=i -s value=q",
                param_hint="-s",
            )
        chosen |= dict.fromkeys([found[1]] if found[1] else ["key", "value"], found[2] or found[3])
    numbers = {side: TYPE_OF_LETTER[name] for side, name in chosen.items() if name in TYPE_OF_LETTER}
    if with_schema := [side for side, name in chosen.items() if name == "avro"]:
        _require_registry(arguments, "-s")
        if len(with_schema) == 1 and not numbers:
            say_no_effect(f"-s {with_schema[0]}=avro", "both keys and values are decoded if they have a schema")
    return [f"--{side}-type={kind}" for side, kind in numbers.items()]


def producer_options(arguments: Sequence[str]) -> list[str]:
    """Translate kcat's options and producer settings to the options of `millstream produce`."""
    rest = with_file_options(spelled_out(arguments))
    _refuse_template(rest)
    return _with_kafkas_settings(rest, PRODUCER_OPTIONS, _UNUSED_BY_PRODUCERS)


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


def _with_kafkas_settings(arguments: list[str], used: Collection[str], unused: tuple[str, ...]) -> list[str]:
    """Replace bootstrap.servers with our option, and most -X with --command-property. Raises typer.BadParameter."""
    first: list[str] = []
    translated: list[str] = []
    rest = iter(arguments)
    for argument in rest:
        option, has_value, setting = argument.partition("=")
        if option not in ("-X", "--command-property", "--consumer-property", "--producer-property"):
            translated.append(argument)
            continue
        setting = setting if has_value else next(rest, "")
        name, _, value = setting.removeprefix("topic.").partition("=")
        name = _LIBRDKAFKA_NAMES.get(name, name)
        if name == "bootstrap.servers":
            # The last address counts, but Kafka's tools prefer that of --bootstrap-server.
            (first if current_tool() and option != "-X" else translated).append(f"--bootstrap-server={value}")
        elif option != "-X":
            translated.append(f"{option}={setting}")
        elif name.startswith(CONNECTION_SETTINGS):
            translated += ["-X", f"{name}={value}"]
        elif name.startswith(unused) or (name, value) == ("enable.idempotence", "false"):
            say_no_effect(name, "this command does not use it")
        elif name.startswith(TUNING):
            say_no_effect(name, NOT_TUNED)
        elif name in used and (name != "auto.offset.reset" or value in STARTS):
            translated.append(f"--command-property={name}={value}")
        elif (name, value) not in ALWAYS_SET:
            raise typer.BadParameter(
                f"{name} is not supported here. The file of --command-config has the settings for TLS and the login",
                param_hint=option,
            )
    return first + translated
