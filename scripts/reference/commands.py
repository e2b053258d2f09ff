"""The reference of commands, from their `--help`."""

from __future__ import annotations

import inspect
import textwrap
from collections.abc import Iterator, Sequence
from typing import Any

from typer.main import get_group

from millstream.broker.tools.cli.app import FAILURE, INTERRUPTED, SUCCESS, USAGE_ERROR
from millstream.broker.tools.cli.commands import SUMMARIES, app_for
from millstream.broker.tools.cli.help_pages import HelpGroup, Row, parameter_rows
from reference.markdown import GENERATED, plain, table

COMMON_OPTIONS = ("--bootstrap-server", "--command-config", "--json")
EXIT_CODES = [
    [f"{SUCCESS}", "all", "success. For `serve`, also after Ctrl-C or SIGTERM"],
    [f"{FAILURE}", "all", "the broker refused the request, was unreachable, or failed"],
    ["", "`produce`", "a line cannot be written. With `--acks 0`, a broker closed the connection"],
    ["", "`groups delete`, `reset-offsets`", "`--all-groups` left out groups whose coordinator is missing"],
    ["", "`health`", "the node does not serve clients"],
    ["", "`cluster health`", "there is a [health warning](health-warnings.md)"],
    ["", "`partitions check`", "corrupt records remain, or a replica was not checked"],
    ["", "`apply`", "some changes may be made. The next run makes the others"],
    ["", "`mirrors promote`, `failover`", "nothing has changed. If the connection broke, check `mirrors status`"],
    ["", "`mirrors verify`, `copy-late`", "something was not compared, such as records behind an open transaction"],
    ["", "`mirrors sync`", "the offsets of groups or the schemas cannot be copied, or `--to` has records left to send"],
    [f"{USAGE_ERROR}", "all", "the command line, configuration or set-up file is invalid, or names a missing file"],
    ["", "`bench`", "a record was lost, duplicated, reordered or corrupt, or a run failed"],
    ["3", "`apply`", "the cluster differs from the file, for example in an extra ACL or in the replication factor"],
    ["", "`mirrors verify`, `sync`", "the two clusters differ, or a copy has failed"],
    ["", "`mirrors create --once`", "the copy lacks topics, records, offsets of groups, or schemas"],
    ["", "`mirrors pause`, `resume`", "some topics go on copying, or stay failed. If no topic changed, the code is 1"],
    ["", "`mirrors promote`, `failover`", "only some topics are promoted or writable, or the source has late records"],
    [f"{INTERRUPTED}", "all", "interrupted with Ctrl-C"],
]


def page() -> str:
    """The text of docs/reference/commands.md."""
    commands: dict[str, Any] = {name: get_group(app_for([name])).commands[name] for name in SUMMARIES}
    common = [row for row in parameter_rows(commands["topics"].commands["list"]) if row[0].startswith(COMMON_OPTIONS)]
    index = [[f"[`{name}`](#millstream-{name})", summary] for name, summary in SUMMARIES.items()]
    sections = [part for name, command in commands.items() for part in _section([name], command, common)]
    return f"""{GENERATED}
# Commands

Each command prints its part of this page with `--help`. [Command line](../guides/command-line.md) shows common tasks.

{table(["Command", "What it does"], index)}
## Exit codes

{table(["Code", "Command", "Meaning"], EXIT_CODES)}
`cluster run` exits with the code of the command that it ran, and `serve --processes N` with that of a process that
cannot start. Results go to stdout, messages and errors to stderr. With `--json`, stdout has only JSON.

## Common options

{_options(common)}
{chr(10).join(sections)}"""


def _section(path: Sequence[str], command: Any, common: Sequence[Row]) -> Iterator[str]:
    yield f"#{'#' * len(path)} millstream {' '.join(path)}\n"
    yield from _paragraphs(command.help or "")
    rows = parameter_rows(command)
    if own := [row for row in rows if row not in common]:
        yield _options(own)
    if shared := [f"`{row[0].split()[0].rstrip(',')}`" for row in common if row in rows]:
        yield f"Common options: {', '.join(shared)}.\n"
    yield from _paragraphs(command.epilog or "")
    if isinstance(command, HelpGroup):
        for name, subcommand in command.commands.items():
            if not subcommand.hidden:
                yield from _section([*path, name], subcommand, common)


def _options(rows: Sequence[Row]) -> str:
    return table(["Parameter", "Meaning"], [[f"`{name}`", plain(" ".join(text.split()))] for name, text in rows])


def _paragraphs(text: str) -> Iterator[str]:
    for paragraph in filter(None, inspect.cleandoc(text).split("\n\n")):
        if paragraph.startswith("\b"):
            lines = textwrap.dedent(paragraph.partition("\n")[2].removeprefix("Examples:\n"))
            yield f"```\n{lines}\n```\n"
        else:
            yield plain(" ".join(paragraph.split())) + "\n"
