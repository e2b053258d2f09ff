"""The layout of `--help`.

Typer's own layout differs between its versions, shows Python types, and cuts names in narrow terminals. This one reads
only those attributes of a parameter that all versions have.
"""

from __future__ import annotations

import inspect
import textwrap
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum
from typing import TYPE_CHECKING, Any, get_args

from typer.core import TyperArgument, TyperCommand, TyperGroup, TyperOption

from millstream.broker.tools.terminal import literal_console

if TYPE_CHECKING:
    from rich.console import Console

HELP_ALL = "--help-all"
# For commands with very many options: the options that --help explains. The other options are only named.
MAIN_OPTIONS: Mapping[str, Sequence[str]] = {
    "bench": (
        "--bootstrap-servers", "--topic", "--mode", "--duration", "--concurrency", "--message-size", "--acks",
        "--partitions", "--replication-factor", "--json",
    ),
}  # fmt: skip
# The maximum width of the column of names in --help. A longer name gets a line of its own.
NAME_COLUMNS_MAX = 24
TEXT_COLUMNS_MIN = 30
_FRAME_COLUMNS = 4
_KEEP_LINES = "\b"

Row = tuple[str, str]


class HelpCommand(TyperCommand):
    """A command with our layout of `--help`."""

    def parse_args(self, ctx: Any, args: list[str]) -> list[str]:
        if self.name in MAIN_OPTIONS and HELP_ALL in args:
            ctx.meta[HELP_ALL] = True
            args = ["--help"]
        return super().parse_args(ctx, args)

    def collect_usage_pieces(self, ctx: Any) -> list[str]:
        return ["[OPTIONS]", *(_usage_of(each) for each in self.params if isinstance(each, TyperArgument))]

    def format_help(self, ctx: Any, formatter: Any) -> None:
        _print_help(self, ctx, commands={})


class HelpGroup(TyperGroup):
    """A group of commands with our layout of `--help`."""

    def format_help(self, ctx: Any, formatter: Any) -> None:
        panels = {
            title: [(name, _summary(self.commands[name])) for name in names] for title, names in self.panels().items()
        }
        _print_help(self, ctx, commands=panels)

    def panels(self) -> Mapping[str, Sequence[str]]:
        """The names of the commands, by the title of their panel."""
        return {"Commands": [name for name, each in self.commands.items() if not each.hidden]}


def parameter_rows(command: HelpCommand | HelpGroup) -> list[Row]:
    """The name and explanation of each argument and option, for the reference of commands."""
    hints = _types_of(command.callback) if command.callback else {}
    parameters: list[Any] = [each for each in command.params if not getattr(each, "hidden", False)]
    arguments = [(_argument_name(each), each) for each in parameters if isinstance(each, TyperArgument)]
    options = [(_names(each, hints.get(each.name or "")), each) for each in parameters if isinstance(each, TyperOption)]
    return [(name, _explanation(each)) for name, each in (*arguments, *options)]


def _types_of(callback: Callable[..., Any]) -> dict[str, Any]:
    """From the signature, because from Python 3.14 on, typer's wrapper lacks annotations that were assigned."""
    return {name: each.annotation for name, each in inspect.signature(callback, eval_str=True).parameters.items()}


def _print_help(command: HelpCommand | HelpGroup, context: Any, *, commands: Mapping[str, Sequence[Row]]) -> None:
    console = literal_console()
    console.print(" ".join(["Usage:", context.command_path, *command.collect_usage_pieces(context)]), style="bold")
    _print_text(console, command.help or "")
    console.print()
    hints = _types_of(command.callback) if command.callback else {}
    parameters: list[Any] = [each for each in command.get_params(context) if not getattr(each, "hidden", False)]
    arguments = [each for each in parameters if isinstance(each, TyperArgument)]
    options = [each for each in parameters if not isinstance(each, TyperArgument)]
    main = None if context.meta.get(HELP_ALL) else MAIN_OPTIONS.get(command.name or "")
    others = [each for each in options if main and each.opts[0] not in main]
    rows = [(_names(each, hints.get(each.name)), _explanation(each)) for each in options if each not in others]
    _print_panel(console, "Arguments", [(_argument_name(each), _explanation(each)) for each in arguments])
    _print_panel(console, "Options", rows)
    for title, summaries in commands.items():
        _print_panel(console, title, summaries)
    if others:
        names = [name for each in others for name in (*each.opts, *each.secondary_opts) if name.startswith("--")]
        _print_text(console, f"{HELP_ALL} also explains these: {', '.join(names)}.")
    _print_text(console, command.epilog or "")


def _print_text(console: Console, text: str) -> None:
    """Lines of examples are not broken, so that they can be copied."""
    for paragraph in filter(None, inspect.cleandoc(text).split("\n\n")):
        if paragraph.startswith(_KEEP_LINES):
            lines = paragraph.splitlines()[1:]
        else:
            lines = _wrapped(paragraph, console.width)
        console.print("\n".join(["", *lines]), soft_wrap=True)


def _print_panel(console: Console, title: str, rows: Sequence[Row]) -> None:
    from rich.panel import Panel
    from rich.text import Text

    if not rows:
        return
    columns = console.width - _FRAME_COLUMNS
    name_columns_max = max(min(NAME_COLUMNS_MAX, columns - TEXT_COLUMNS_MIN - 2), 0)
    indent = 2 + max((len(name) for name, _ in rows if len(name) <= name_columns_max), default=2)
    lines = []
    for name, explanation in rows:
        rest = _wrapped(explanation, columns - indent)
        first = " " * (indent - len(name)) + rest.pop(0) if rest and len(name) + 2 <= indent else ""
        lines += [Text.assemble((name, "bold cyan"), first), *(Text(" " * indent + line) for line in rest)]
    console.print(Panel(Text("\n").join(lines), title=title, title_align="left", border_style="dim"))


def _wrapped(text: str, columns: int) -> list[str]:
    return textwrap.wrap(" ".join(text.split()), max(columns, 1), break_long_words=False, break_on_hyphens=False)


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
