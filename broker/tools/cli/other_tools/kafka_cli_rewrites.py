"""Translates options of Kafka's tools that depend on each other, or name a file, to `millstream` arguments."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence

import typer

from millstream.broker.text.properties import read_properties_file
from millstream.broker.tools.cli.kafka_tools.invocation import imitated_tool
from millstream.broker.tools.cli.output import say_no_effect
from millstream.broker.tools.cli.partitions.reassignment_files import read_partitions
from millstream.protocol.primitives import STRING_SIZE_MAX

# The levels of metadata.version that Kafka's releases use.
RELEASES = {
    "4.0": 25,
    "4.0-IV3": 25,
    "4.1-IV0": 26,
    "4.1": 27,
    "4.1-IV1": 27,
    "4.2-IV0": 28,
    "4.2": 29,
    "4.2-IV1": 29,
    "4.3": 30,
    "4.3-IV0": 30,
    "4.4-IV0": 31,
    "4.4-IV1": 32,
    # Millstream matches Kafka 4.4, so an upgrade to that release includes Millstream's own levels.
    "4.4": 37,
    "4.4-IV2": 37,
}

_QUOTA_ENTITIES = {"users": "--user", "clients": "--client", "ips": "--ip"}
_QUOTA_OPTIONS = {f"{option}{end}" for option in _QUOTA_ENTITIES.values() for end in ("", "-defaults")}
_CONFIG_ENTITIES = {
    "topics": "topic",
    "brokers": "broker",
    "broker-loggers": "logger",
    "groups": "group",
    "client-metrics": "client-metrics",
}
# The options that only a rewrite reads. No table of a command lists them, but an error must not call them unknown.
REWRITTEN_OPTIONS = frozenset({
    "--entity-type", "--entity-name", "--entity-default", "--broker-defaults", "--add-config", "--add-config-file",
    "--delete-config", "--topics-to-move-json-file", "--feature", "--metadata", "--release-version", "--topic-list",
    *(f"--{entity_type.removesuffix('s')}" for entity_type in _CONFIG_ENTITIES),
})  # fmt: skip
# Matches the name of a setting. Names of loggers are settings, too.
_SETTING_NAME = re.compile(r"[\w.$-]{1,500}")
# Matches the commas between settings, but not those inside of brackets: a=1,b=[2,3]
_COMMA = re.compile(r",(?![^\[]*\])")


def names_quota_entity(arguments: Sequence[str]) -> bool:
    """Whether the options of kafka-configs are for users, clients or ips."""
    values = [value for option in take_option(list(arguments), "--entity-type") for value in option.split(",")]
    options = {argument.partition("=")[0] for argument in arguments}
    return not _QUOTA_ENTITIES.keys().isdisjoint(values) or not _QUOTA_OPTIONS.isdisjoint(options)


def quota_entities(arguments: Sequence[str], *, is_filter: bool = False) -> list[str]:
    """Replace `--entity-type users --entity-name alice` with `--user alice`. Types and names are paired in order.

    In a filter, an --entity-type may lack its name."""
    types: list[str] = []
    names: list[str | None] = []
    rest: list[str] = []
    given = list(arguments)
    quotas = [f"{key}={value}" for path in take_option(given, "--add-config-file") for key, value in _in_file(path)]
    remaining = iter([*quotas, *given])
    for argument in remaining:
        option, has_value, value = argument.partition("=")
        if option == "--entity-default":
            names.append(None)
        elif option == "--entity-type":
            types.append(value if has_value else next(remaining, ""))
        elif option == "--entity-name":
            names.append(value if has_value else next(remaining, ""))
        else:
            rest.append(argument)
    if not set(types) <= _QUOTA_ENTITIES.keys():
        raise typer.BadParameter(
            "quotas are for users, clients and ips; `millstream configs` has the settings of topics and brokers",
            param_hint="--entity-type",
        )
    if is_filter or not names:
        for entity_type in types[len(names) :] if is_filter and not imitated_tool() else ():
            say_no_effect(f"--entity-type {entity_type}", "without a name, the quotas of other types are listed, too")
        del types[len(names) :]
    if len(types) != len(names):
        raise typer.BadParameter("each --entity-type needs one --entity-name or --entity-default")
    for entity_type, name in zip(types, names, strict=True):
        option = _QUOTA_ENTITIES[entity_type]
        rest += [f"{option}-defaults"] if name is None else [option, name]
    return rest


def _in_file(path: str) -> Iterable[tuple[str, str]]:
    """The settings in a properties file. As in Kafka, brackets around a list are optional."""
    settings = read_properties_file(path)
    for key, value in settings.items():
        if not _SETTING_NAME.fullmatch(key):
            raise typer.BadParameter(f"{path} must have lines of the form name=value, with the names of settings")
        if len(value.encode(errors="replace")) > STRING_SIZE_MAX:
            raise typer.BadParameter(f"{path} has a value of more than {STRING_SIZE_MAX:,} bytes")
    return [(key, value.removeprefix("[").removesuffix("]")) for key, value in settings.items()]


def config_entity(arguments: Sequence[str]) -> list[str]:
    """Replace `--entity-type topics --entity-name orders` or `--topic orders` with `topic orders`."""
    rest = list(arguments)
    types = take_option(rest, "--entity-type")
    names = take_option(rest, "--entity-name")
    for entity_type in _CONFIG_ENTITIES:
        if found := take_option(rest, f"--{entity_type.removesuffix('s')}"):
            types, names = [entity_type], found
    if "--broker-defaults" in rest:
        rest.remove("--broker-defaults")
        types = ["brokers"]
    if "--entity-default" in rest:
        rest.remove("--entity-default")
    if types and types[0] not in _CONFIG_ENTITIES:
        raise typer.BadParameter(
            "use `millstream quotas` for the quotas of users, clients and ips, and `millstream users` for passwords",
            param_hint="--entity-type",
        )
    for entity_type in types[1:]:
        say_no_effect(f"--entity-type {entity_type}", f"settings belong to one type, here {types[0]}")
    for path in take_option(rest, "--add-config-file"):
        for key, value in _in_file(path):
            rest += ["--set", f"{key}={value}"]
    for option, ours in (("--add-config", "--set"), ("--delete-config", "--delete")):
        for settings in take_option(rest, option):
            for setting in _COMMA.split(settings):
                key, separator, value = setting.strip().partition("=")
                rest += [ours, f"{key}{separator}{value.removeprefix('[').removesuffix(']')}"]
    return [_CONFIG_ENTITIES[types[0]], *names, *rest] if types else rest


def group_filters(arguments: Sequence[str]) -> list[str]:
    """With --state or --type, `kafka-consumer-groups --list` prints a table instead of names."""
    rest = list(arguments)
    if rest[:1] == ["--list"]:
        has_filter = any(each.partition("=")[0] in ("--state", "--type") for each in rest)
        rest[:1] = [] if has_filter else ["--names"]
    return rest


def as_arguments(option: str, names_in: Callable[[str], Iterable[str]]) -> Callable[[Sequence[str]], list[str]]:
    """A rewrite that replaces an option with the names that `names_in` finds in its value, such as a file's topics."""

    def rewrite(arguments: Sequence[str]) -> list[str]:
        rest = list(arguments)
        return [name for value in take_option(rest, option) for name in names_in(value)] + rest

    return rewrite


def election(arguments: Sequence[str]) -> list[str]:
    """Translate the options of kafka-leader-election. That tool never asks, so an unclean election gets --yes."""
    rest = list(arguments)
    kinds = {value.lower() for value in take_option(rest, "--election-type")}
    for kind in sorted(kinds - {"preferred", "unclean"}):
        say_no_effect(f"--election-type {kind}", "the types are preferred, which is the default, and unclean")
    if "unclean" in kinds:
        rest += ["--unclean", "--yes"]
    topics, partitions = take_option(rest, "--topic"), take_option(rest, "--partition")
    if len(topics) != len(partitions):
        raise typer.BadParameter("--topic and --partition belong together")
    files = take_option(rest, "--path-to-json-file")
    names = [f"{topic}:{partition}" for topic, partition in zip(topics, partitions, strict=True)]
    return names + [name for path in files for name in read_partitions(path)] + rest


def feature_levels(arguments: Sequence[str]) -> list[str]:
    """Translate the options of kafka-features. Adds --execute, because that tool applies changes by default."""
    rest = list(arguments)
    # `kafka-features disable` names features without a level, which means level 0.
    levels = [level if "=" in level else f"{level}=0" for level in take_option(rest, "--feature")]
    for release in take_option(rest, "--metadata"):
        levels.append(f"metadata.version={_metadata_version(release)}")
    for release in take_option(rest, "--release-version"):
        metadata_version = _metadata_version(release)
        levels += [f"metadata.version={metadata_version}", "transaction.version=2", "group.version=1"]
        if metadata_version >= RELEASES["4.2"]:
            # New clusters have share.version=2, which this command must not lower.
            share_version = 2 if metadata_version >= RELEASES["4.3"] else 1
            levels += [f"share.version={share_version}", "streams.version=1"]
    # --execute comes first, so that a --dry-run of the user overrides it.
    return ["--execute", *levels, *rest] if levels else rest


def _metadata_version(release: str) -> int:
    if release not in RELEASES:
        raise typer.BadParameter(f"{release!r} is not one of the known releases: {', '.join(RELEASES)}")
    return RELEASES[release]


def new_voter(arguments: Sequence[str]) -> list[str]:
    """If no node id is given, add `node.id` from the --command-config file, as Kafka's add-controller does."""
    rest = list(arguments)
    if any(argument.isdecimal() for argument in rest):
        return rest
    for path in take_option(list(rest), "--command-config"):
        if node_id := read_properties_file(path).get("node.id"):
            return [node_id, *rest]
    return rest


def take_option(arguments: list[str], option: str) -> list[str]:
    """Remove an option from the arguments. Returns its values."""
    values: list[str] = []
    position = 0
    while position < len(arguments):
        name, has_value, value = arguments[position].partition("=")
        if name != option:
            position += 1
            continue
        del arguments[position]
        if not has_value:
            if position == len(arguments):
                raise typer.BadParameter("a value is missing", param_hint=option)
            value = arguments.pop(position)
        values.append(value)
    return values
