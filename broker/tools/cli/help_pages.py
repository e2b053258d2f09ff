"""`--help`, in Typer's plain layout. Its panels would cut names, break examples, and take long to import.

The rows of parameters are ours, because Typer's show Python types and differ between its versions.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum
from typing import Any, get_args

from typer.core import TyperArgument, TyperCommand, TyperGroup, TyperOption

from millstream.broker.tools.terminal import literal_console

Row = tuple[str, str]


class HelpCommand(TyperCommand):
    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        return ["[OPTIONS]", *(_usage_of(each) for each in self.params if isinstance(each, TyperArgument))]

    def format_help(self, ctx: Any, formatter: Any) -> None:
        _format_command(self, ctx, formatter)
        self.format_epilog(ctx, formatter)


class HelpGroup(TyperGroup):
    def format_help(self, ctx: Any, formatter: Any) -> None:
        """Prints the help, as Typer's does: without arguments, Typer would drop the text of `formatter`."""
        from rich.panel import Panel
        from rich.table import Column, Table

        console, head = literal_console(), ctx.make_formatter()
        _format_command(self, ctx, head)
        console.print(head.getvalue(), soft_wrap=True)
        for title, names in self.panels().items():
            rows = Table.grid(Column(no_wrap=True), Column(overflow="fold"), padding=(0, 2))
            for name in names:
                rows.add_row(name, _summary(self.commands[name]))
            console.print(Panel(rows, title=title, title_align="left", border_style="dim"))
        self.format_epilog(ctx, formatter)

    def panels(self) -> Mapping[str, Sequence[str]]:
        """The names of the commands, by the title of their panel."""
        return {"Commands": [name for name, each in self.commands.items() if not each.hidden]}


def parameter_rows(command: HelpCommand | HelpGroup) -> list[Row]:
    """The name and explanation of each argument and option, also for the reference of commands."""
    hints = _types_of(command.callback) if command.callback else {}
    parameters: list[Any] = [each for each in command.params if not getattr(each, "hidden", False)]
    arguments = [(_argument_name(each), each) for each in parameters if isinstance(each, TyperArgument)]
    options = [(_names(each, hints.get(each.name or "")), each) for each in parameters if isinstance(each, TyperOption)]
    return [(name, _explanation(each)) for name, each in (*arguments, *options)]


def _types_of(callback: Callable[..., Any]) -> dict[str, Any]:
    """From the signature, because from Python 3.14 on, typer's wrapper lacks annotations that were assigned."""
    return {name: each.annotation for name, each in inspect.signature(callback, eval_str=True).parameters.items()}


def _format_command(command: HelpCommand | HelpGroup, context: Any, formatter: Any) -> None:
    command.format_usage(context, formatter)
    command.format_help_text(context, formatter)
    rows = [*parameter_rows(command), (", ".join(context.help_option_names), "Show this message and exit.")]
    for title, is_option in (("Arguments", False), ("Options", True)):
        if chosen := [row for row in rows if row[0].startswith("-") == is_option]:
            with formatter.section(title):
                formatter.write_dl(chosen)


def _summary(command: Any) -> str:
    return str(command.short_help or inspect.cleandoc(command.help or "").partition("\n\n")[0])


def _argument_name(argument: TyperArgument) -> str:
    return argument.metavar or (argument.name or "").upper()


def _usage_of(argument: TyperArgument) -> str:
    name = _argument_name(argument)
    return (name if argument.required else f"[{name}]") + ("..." if argument.nargs != 1 else "")


def _names(option: TyperOption, hint: Any) -> str:
    """For example `--partitions, -p N`."""
    names = ", ".join(sorted([*option.opts, *option.secondary_opts], key=lambda name: not name.startswith("--")))
    return names if option.is_flag else f"{names} {option.metavar or _value_name(hint)}"


def _value_name(hint: Any) -> str:
    for kind in _types_in(hint):
        if isinstance(kind, type) and issubclass(kind, Enum):
            return "|".join(str(member.value) for member in kind)
        if kind in (int, float):
            return "N"
    return "TEXT"


def _types_in(hint: Any) -> Iterator[Any]:
    yield hint
    for inner in get_args(hint):
        yield from _types_in(inner)


def _explanation(parameter: Any) -> str:
    notes = []
    if parameter.required and not isinstance(parameter, TyperArgument):
        notes.append("required")
    if default := _default_text(parameter):
        notes.append(f"default: {default}")
    if variables := parameter.envvar:
        notes.append(f"env: {variables if isinstance(variables, str) else ', '.join(variables)}")
    return f"{parameter.help or ''} [{'; '.join(notes)}]" if notes else parameter.help or ""


def _default_text(parameter: Any) -> str:
    """The default value of a parameter, as the help shows it. Empty if there is none to show."""
    default = parameter.default
    if parameter.secondary_opts and isinstance(default, bool):
        return str((parameter.opts if default else parameter.secondary_opts)[0])
    if isinstance(default, bool) or not isinstance(default, str | int | float):
        return ""
    text = f"{default:g}" if isinstance(default, float) else str(default)
    return text if text.isprintable() else repr(text)
