"""Accepts the options of Kafka's own command-line tools, and translates them to ours before parsing.

    kafka-server-start server.properties                  millstream serve --config server.properties
    kafka-console-consumer --topic t --from-beginning     millstream consume t --from beginning
    kafka-console-producer --topic t --property k=v       millstream produce t ...
    kafka-topics --describe --topic t                     millstream topics describe t
    kafka-topics --describe --topic 't.*'                 millstream topics describe --matching 't.*'
    kafka-delete-records --offset-json-file f             millstream records delete --file f --yes
    kafka-consumer-groups --describe --group g            millstream groups describe g
    kafka-share-groups --describe --group g               millstream groups describe g
    kafka-acls --add --allow-principal User:a --topic t   millstream acls create --allow User:a --topic t
    kafka-configs --describe --topic t                    millstream configs describe topic t
    kafka-configs --describe --entity-type users          millstream quotas list (`configs` calls it)
    kafka-transactions describe --transactional-id i      millstream transactions describe i
    kafka-reassign-partitions --verify ...                millstream partitions status plan.json
    kafka-leader-election --topic t --partition 0 ...     millstream partitions elect-leaders t:0
    kafka-log-dirs --describe --topic-list a,b            millstream partitions sizes a b
    kafka-metadata-quorum describe --status               millstream quorum describe --status
    kafka-features upgrade --feature f=2                  millstream features upgrade f=2 --execute
    kafka-cluster cluster-id                              millstream cluster id
    kcat -C -t t -c 5                                     millstream consume t --max-messages 5

Options with another meaning are rejected with a message that names the alternative. For those without an effect, the
command prints a note. The package `kafka_tools` has what applies only under the names of Kafka's tools.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from itertools import pairwise, takewhile
from typing import Any

import typer
from typer.core import TyperOption

from millstream.broker.tools.cli.help_pages import HelpCommand, HelpGroup
from millstream.broker.tools.cli.kafka_tools.arguments import tool_arguments
from millstream.broker.tools.cli.kafka_tools.invocation import TIMEOUT_S, current_tool
from millstream.broker.tools.cli.other_tools.kafka_cli_options import (
    ACTIONS,
    OVERRULED,
    TRANSLATIONS,
    Translation,
)
from millstream.broker.tools.cli.other_tools.kafka_cli_rewrites import REWRITTEN_OPTIONS, names_quota_entity
from millstream.broker.tools.cli.output import say_no_effect

_PASSWORD_CHANGE = re.compile(r"--(add|delete)-config SCRAM-")
_EXAMPLE = re.compile(r"Examples?:\n *(.+)")
# Options that may be given twice; the last value wins. Shell aliases, wrapper scripts and container images often set
# them already.
OVERRIDABLE = {"--bootstrap-server", "--command-config", "--timeout", "--config", "--data", "--port", "--log-level"}
# The key in `Context.meta` of a group's arguments, before their action is replaced.
_TYPED = "millstream.typed"


# Click's UsageError. Newer versions of typer have their own copy of click, and export only its subclass BadParameter.
UsageError: Any = typer.BadParameter.__mro__[1]


class KafkaCommand(HelpCommand):
    """A command that also accepts the options of Kafka's tool, and refuses an option with two different values."""

    def parse_args(self, ctx: typer.Context, args: list[str]) -> list[str]:  # type: ignore[override]
        tool = current_tool()
        arguments = translate_options(_name(ctx), args if tool is None else tool_arguments(tool, args))
        if tool is not None and tool.waits_for_broker:
            ctx.default_map = {"timeout": TIMEOUT_S}
        options = [each for each in self.params if isinstance(each, TyperOption)]
        typed_names = _typed_names(_name(ctx), options, ctx.meta.get(_TYPED, args))
        # As in Kafka's tools. Otherwise `quotas set ... --user alice --user bob` would only limit bob.
        for option in _repeated_options(options, arguments):
            typed = typed_names.get(option, option)
            raise typer.BadParameter("it is given twice, but can only have one value", param_hint=typed)
        _report_pointless_options(_name(ctx), options, arguments, typed_names)
        try:
            return super().parse_args(ctx, arguments)
        except UsageError as error:
            if isinstance(getattr(error, "param", None), TyperOption):
                error.param_hint = typed_names.get(error.param.opts[0], error.param_hint)
            elif example := first_example(self.help):
                # Put typer's suggestions of similar options into the message now, or they would follow the example.
                if getattr(error, "possibilities", None):
                    error.message, error.possibilities = error.format_message(), None
                error.message = f"{error.message or ''}\nExample: {example}".lstrip()
            raise


class OwnCommand(HelpCommand):
    """A command without a counterpart in Kafka. Of an option that is given twice, the last value counts."""

    def parse_args(self, ctx: typer.Context, args: list[str]) -> list[str]:  # type: ignore[override]
        options = [each for each in self.params if isinstance(each, TyperOption)]
        # The arguments of `cluster run` are another program's, and may look like its own options.
        for option in _repeated_options(options, args) if ctx.allow_interspersed_args else ():
            say_no_effect(f"the earlier {option}", "it can only have one value")
        _report_pointless_options(_name(ctx), options, args, {})
        return super().parse_args(ctx, args)


class KafkaGroup(HelpGroup):
    """A group of subcommands that also accepts a subcommand as an option, as in `topics --list`."""

    def parse_args(self, ctx: typer.Context, args: list[str]) -> list[str]:  # type: ignore[override]
        ctx.meta[_TYPED] = args
        try:
            return super().parse_args(ctx, translate_action(_name(ctx), args))
        except UsageError as error:
            if not hasattr(error, "option_name"):
                raise
            # No subcommand comes first, so the parser has refused the first option, even if that is a valid one.
            words = _words(args)
            if any(word in ctx.help_option_names for word in words):
                return super().parse_args(ctx, ["--help"])
            given = [error.option_name, *(word for word in words if word.startswith("--"))]
            raise UsageError(self._missing_action_text(_name(ctx), given), ctx) from None

    def _missing_action_text(self, group: str, given: Sequence[str]) -> str:
        """The error for options without an action. It also reports the first option that no subcommand accepts."""
        known = set(REWRITTEN_OPTIONS)
        for name, command in self.commands.items():
            known.update(option for each in command.params for option in (*each.opts, *each.secondary_opts))
            known.update(TRANSLATIONS.get(f"{group} {name}", Translation()).option_names())
        lines = [f"No such option: {option}" for option in given if option not in known][:1]
        if group in ACTIONS:
            lines.append(f"An action is missing: add one of {', '.join(ACTIONS[group])}")
        commands = ", ".join(name for name, command in self.commands.items() if not command.hidden)
        lines.append(f"{'Or put' if group in ACTIONS else 'Put'} a command before the options: {commands}")
        return "\n".join(lines)


def first_example(text: str | None) -> str:
    """The first example in the help of a command. Empty if there is none."""
    found = _EXAMPLE.search(text or "")
    return found[1] if found else ""


def _name(context: typer.Context) -> str:
    """The command without the program's name, for example `topics create`."""
    return context.command_path.partition(" ")[2]


def with_own_command(arguments: Sequence[str]) -> list[str]:
    """Replace the command `configs` with `quotas` or `users` if its options are about quotas or passwords."""
    rest = list(arguments)
    if rest[:1] == ["configs"] and names_quota_entity(rest):
        rest[0] = "users" if any("SCRAM-" in argument for argument in rest) else "quotas"
    elif rest[:1] == ["configs"] and any(_PASSWORD_CHANGE.match(" ".join(pair)) for pair in pairwise(rest)):
        rest[0] = "users"
    return rest


def translate_action(group: str, arguments: Sequence[str]) -> list[str]:
    """Replace an action of Kafka's tool, such as `--list`, with our subcommand."""
    rest = list(arguments)
    actions = ACTIONS.get(group, {})
    found = [action for action in actions if action in rest] if rest and rest[0].startswith("-") else rest[:1]
    if not found or found[0] not in actions:
        return rest
    rest.remove(found[0])
    return [*actions[found[0]].split(), *rest]


def translate_options(command: str, arguments: Sequence[str]) -> list[str]:
    """Replace the options of Kafka's tool with ours. Raises typer.BadParameter for unsupported ones."""
    translation = TRANSLATIONS.get(command)
    if translation is None:
        return list(arguments)
    translated: list[str] = []
    rest = translation.rewrite(arguments)
    if translation.first_argument and rest and not rest[0].startswith("-"):
        translated += [*translation.first_argument, rest.pop(0)]
    while rest:
        argument = rest.pop(0)
        if argument == "--":
            translated += [argument, *rest]
            break
        option, has_value, value = argument.partition("=")
        if option in translation.unsupported:
            raise typer.BadParameter(f"not supported: {translation.unsupported[option]}", param_hint=option)
        if argument in translation.defaults and (not rest or rest[0].startswith("-")):
            rest.insert(0, translation.defaults[argument])
        if argument in translation.flags:
            translated += translation.flags[argument]
        elif argument in translation.ignored_flags:
            say_no_effect(argument, translation.ignored_flags[argument])
        elif option in translation.options or option in translation.ignored:
            if not has_value and not rest:
                raise typer.BadParameter("a value is missing", param_hint=option)
            value = value if has_value else rest.pop(0)
            if option in translation.options:
                translated += [*translation.options[option], _translate_value(option, value)]
            else:
                say_no_effect(option, translation.ignored[option])
        else:
            translated.append(argument)
    return translation.properties(translated, arguments)


def _translate_value(option: str, value: str) -> str:
    return "all" if option == "--request-required-acks" and value == "-1" else value


def _words(arguments: Sequence[str]) -> list[str]:
    """The arguments before `--`, without attached values."""
    return [argument.partition("=")[0] for argument in takewhile(lambda each: each != "--", arguments)]


def _typed_names(command: str, options: Sequence[TyperOption], typed: Sequence[str]) -> dict[str, str]:
    """Our option -> what the user typed for it, for messages. Contains only the options that a translation added."""
    translation = TRANSLATIONS.get(command, Translation())
    replaced = {"--list": ("--names",), **translation.flags, **translation.options}
    words = dict.fromkeys(_words(typed))
    names: dict[str, str] = {}
    for option in options:
        found = [word for word in words if any(each in option.opts for each in replaced.get(word, (word,)))]
        if any(word in replaced for word in found):
            names |= dict.fromkeys(option.opts, " / ".join(found))
    return names


def _report_pointless_options(
    command: str, options: Sequence[TyperOption], arguments: Sequence[str], typed_names: Mapping[str, str]
) -> None:
    words = set(_words(arguments))
    given = {name for option in options if not words.isdisjoint(option.opts) for name in option.opts}
    for option, other in OVERRULED.get(command, {}).items():
        if option in given and other in given:
            say_no_effect(typed_names.get(option, option), f"{typed_names.get(other, other)} overrules it")


def _repeated_options(options: Sequence[TyperOption], arguments: Sequence[str]) -> Iterator[str]:
    """Those of a command's `options` that are given twice with different values."""
    by_name = {
        name: option
        for option in options
        for name in option.opts
        if not option.is_flag and not option.multiple and not OVERRIDABLE & set(option.opts)
    }
    found: dict[str, str] = {}
    for name, value in _given(by_name, arguments):
        option = by_name[name].opts[0]
        if found.setdefault(option, value) != value:
            yield option


def _given(names: dict[str, TyperOption], arguments: Sequence[str]) -> Iterator[tuple[str, str]]:
    """The options with a value, in order."""
    rest = iter(arguments)
    for argument in rest:
        if argument == "--":
            return
        name, has_value, value = argument.partition("=")
        if not argument.startswith("--") and len(argument) > 2:
            name, has_value, value = argument[:2], "=", argument[2:]  # the value is attached, as in -p3
        if name in names:
            yield name, value if has_value else next(rest, "")
