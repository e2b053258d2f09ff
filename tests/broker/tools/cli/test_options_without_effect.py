"""An option that is accepted either has an effect, or the command says that it has none."""

import ast
import inspect
import textwrap

import pytest
import typer

from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.commands import SUMMARIES, app_for
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import translate_options
from millstream.broker.tools.cli.other_tools.other_names import known_command


def notes_of(line, capsys):
    """`--help` ends the command after its options were read."""
    assert run([*line.split(), "--help"]) == 0
    return [
        each.removeprefix("Note: ").partition(" has no effect: ")[0] for each in capsys.readouterr().err.splitlines()
    ]


@pytest.mark.parametrize(
    ("line", "notes"),
    [
        ("produce --topic t --batch-size 5 --sync", ["--batch-size", "--sync"]),
        ("produce t --producer-property linger.ms=5 --property key.separator=:", ["linger.ms", "key.separator"]),
        ("produce t --producer-property acks=1 --property key.separator=: --property parse.key=true", []),
        ("consume t --skip-message-on-error -F key-value --json", ["--skip-message-on-error", "--format"]),
        ("consume t --json", []),
        ("topics --list --json", ["--json"]),
        ("groups --describe --group g --offsets --verbose", ["--verbose"]),
        ("acls --add --idempotent --allow-principal User:a", ["--idempotent"]),
        ("quorum describe --status --json --human-readable", ["--human-readable", "--json"]),
        ("partitions elect-leaders --election-type unclear", ["--election-type unclear"]),
        ("configs --describe --entity-type clients", ["--entity-type clients"]),
        ("config example --nodes 3 --hosts a,b", ["--nodes"]),
        ("partitions move t --to 1 --to 2", ["the earlier --to"]),
        ("health --live --safe-to-stop", ["--live"]),
    ],
)
def test_command_names_the_options_that_have_no_effect(line, notes, capsys):
    assert notes_of(line, capsys) == notes


def test_command_names_the_settings_of_a_file_that_it_does_not_apply(tmp_path, capsys):
    (file := tmp_path / "client.properties").write_text("security.protocol=PLAINTEXT\ngroup.id=billing\nacks=1\n")
    assert notes_of(f"consume t --consumer.config {file}", capsys) == [f"group.id in {file}"]
    assert notes_of(f"produce t --producer.config={file}", capsys) == [f"acks in {file}"]


def test_group_consumer_of_kcat_stops_at_the_end_when_it_is_asked_to():
    assert "--follow" in translate_options("consume", known_command(["-G", "billing", "orders"])[1:])
    assert "--follow" not in translate_options("consume", known_command(["-G", "billing", "orders", "-e"])[1:])


def commands_of(command):
    if not hasattr(command, "commands"):
        yield command
    for each in getattr(command, "commands", {}).values():
        yield from commands_of(each)


def test_every_command_reads_all_its_parameters():
    unread = []
    commands = [
        each for name in SUMMARIES for each in commands_of(typer.main.get_command(app_for([name])).commands[name])
    ]
    for command in commands:
        function = inspect.unwrap(command.callback)
        [definition] = ast.parse(textwrap.dedent(inspect.getsource(function))).body
        names = {each.id for line in definition.body for each in ast.walk(line) if isinstance(each, ast.Name)}
        checked = {each.name for each in command.params if each.callback is not None and each.hidden}
        if "locals" not in names:
            unread += [
                (function.__name__, each) for each in inspect.signature(function).parameters.keys() - names - checked
            ]
    assert len(commands) > 50 and not unread
