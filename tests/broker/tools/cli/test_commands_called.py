"""Which modules a command imports: only its own, and for `serve` only what the broker needs."""

from __future__ import annotations

import json
import subprocess
import sys

import pytest
import typer

from millstream.broker.tools.cli.commands import SUMMARIES, command_named, location_of
from millstream.broker.tools.cli.node_commands import serve
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import KafkaCommand
from millstream.broker.tools.cli.serve import LogLevel, ServeOptions, parse_simple_arguments

WAIT_S = 60


def imported_by(code: str) -> set[str]:
    """The modules that a new Python process has imported after running `code`."""
    code = f"import sys\n{code}\nimport json; print(json.dumps(sorted(sys.modules)))"
    ran = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=WAIT_S, check=True)
    names: list[str] = json.loads(ran.stdout.splitlines()[-1])
    return set(names)


@pytest.mark.exhaustive
@pytest.mark.slow
def test_broker_imports_no_other_command_and_no_typer() -> None:
    """They would slow down the start and stay in the broker's memory."""
    rejected_start = "from millstream.broker.tools.cli.app import run; assert run(['serve', '--set', 'no.such=1']) == 2"

    imported = imported_by(f"{rejected_start}; import millstream.broker.node.process")

    assert "millstream.broker.node.node" in imported
    prefix = "millstream.broker.tools.cli."
    cli_modules = {name.removeprefix(prefix) for name in imported if name.startswith(prefix)}
    of_announcement = {"announced_settings", "announcement", "cluster", "cluster.local_listeners"}
    assert cli_modules == {"app", "node_log", "output", "serve", *of_announcement}
    client_modules = {name for name in imported if name.startswith("millstream.broker.client.")}
    assert client_modules == {"millstream.broker.client.errors"}
    unwanted = ("tools.bench", "extensions", "network.http", "security.kerberos")
    assert not {name for name in imported if name.startswith(tuple(f"millstream.broker.{each}" for each in unwanted))}
    assert not imported & {"typer", "pydantic", "rich", "confluent_kafka"}


@pytest.mark.exhaustive
@pytest.mark.slow
@pytest.mark.parametrize("arguments", [["--help"], ["topics", "list", "--help"]], ids=" ".join)
def test_other_commands_are_not_imported(arguments: list[str]) -> None:
    imported = imported_by(f"from millstream.broker.tools.cli.app import run; assert run({arguments}) == 0")

    # `topics empty` is in the module of `records`.
    wanted = {location_of(name)[0] for name in ("topics", "records") if "topics" in arguments}
    assert {location_of(name)[0] for name in SUMMARIES} & imported == wanted
    assert not imported & {
        "millstream.broker.tools.bench.cli",
        "millstream.broker.node.process",
        "millstream.broker.node.node",
        "millstream.broker.config",
        "millstream.broker.metadata",
        "millstream.wal",
        "asyncio",
    }


@pytest.mark.parametrize("name", SUMMARIES)
def test_summary_equals_first_sentence_of_command_help(name: str) -> None:
    command = command_named(name)
    text = command.info.help if isinstance(command, typer.Typer) else command.__doc__

    assert text and " ".join(text.split("\n\n")[0].split()) == SUMMARIES[name]


@pytest.mark.parametrize(
    ("arguments", "options"),
    [
        ([], ServeOptions()),
        (["--json", "--data", "d", "--config", "c"], ServeOptions(as_json=True, data="d", config="c")),
        (["--port", "9093", "-p", "0"], ServeOptions(port=0)),
        (["-c", "c", "-d", "d", "-d", "e"], ServeOptions(config="c", data="e")),
        (["--set", "a=b", "--set=c=d", "-s", "e="], ServeOptions(settings=["a=b", "c=d", "e="])),
        (["--log-level", "debug", "--data="], ServeOptions(log_level=LogLevel.DEBUG, data="")),
    ],
)
def test_simple_arguments_are_parsed_as_typer_does(
    arguments: list[str], options: ServeOptions, monkeypatch: pytest.MonkeyPatch
) -> None:
    by_typer: list[ServeOptions] = []
    monkeypatch.setattr("millstream.broker.tools.cli.node_commands.run_broker", by_typer.append)
    app = typer.Typer()
    app.command(cls=KafkaCommand)(serve)

    app(args=arguments, standalone_mode=False)

    assert parse_simple_arguments(arguments) == options == by_typer.pop()


@pytest.mark.parametrize(
    "arguments",
    [
        ["--help"],
        ["server.properties"],
        ["--override", "a=b"],
        ["--dat", "d"],
        ["--data"],
        ["--data", "--json"],
        ["--json=yes"],
        ["--log-level", "loud"],
        ["-dd"],
        ["--"],
    ],
    ids=" ".join,
)
def test_other_arguments_are_left_to_typer(arguments: list[str]) -> None:
    assert parse_simple_arguments(arguments) is None
