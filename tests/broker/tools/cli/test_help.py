"""`--help` of every command, in a terminal of 80 columns."""

from __future__ import annotations

import re

import pytest
import typer
from support.boxed_text import unwrapped

from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.commands import SUMMARIES, app_for


@pytest.fixture
def help_of(capfd, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")

    def help_of(*words):
        assert run(words) == 0
        return capfd.readouterr().out

    return help_of


def commands_below(name):
    """The words and the parameters of a command, and of its subcommands."""
    command = typer.main.get_command(app_for([name])).commands[name]
    yield [name], command.params
    for word, subcommand in getattr(command, "commands", {}).items():
        yield [name, word], subcommand.params


@pytest.mark.parametrize("name", SUMMARIES)
def test_help_has_whole_names_and_no_python_types(name, help_of):
    for words, parameters in commands_below(name):
        text = help_of(*words, "--help")

        options = [each for each in parameters if each.param_type_name == "option" and not each.hidden]
        names = {option for each in options for option in (*each.opts, *each.secondary_opts) if option[1] == "-"}
        assert names <= set(re.findall(r"--[\w.-]*\w", text)), words
        assert not re.search(r"<(bool|str|int|float|path|list)|[…\b]|Annotated|\bNone\]", text), words
        assert all(len(line) <= 80 for line in text.splitlines() if not line.startswith("  ")), words


def test_help_shows_the_shared_options_with_default_and_variables(help_of):
    text = unwrapped(help_of("topics", "list", "--help"))

    assert "--bootstrap-server, -b HOST:PORT,..." in text and "--json Print the result" in text
    assert "[default: 127.0.0.1:9092; env: MILLSTREAM_BOOTSTRAP_SERVERS, KAFKA_BOOTSTRAP_SERVERS]" in text


def test_help_shows_the_choices_of_an_option(help_of):
    assert "--isolation-level read_uncommitted|read_committed" in help_of("consume", "--help")


def test_help_lists_every_command_once_with_the_everyday_ones_first(help_of):
    panels = help_of("--help").split("Commands")[-1].split("╭")
    names = [re.findall(r"^│ ([a-z]+)  ", panel, re.MULTILINE) for panel in panels]

    assert sorted(name for panel in names for name in panel) == sorted(SUMMARIES)
    assert {"produce", "consume", "topics", "configs"} <= set(names[0]) and not {"recover", "config"} & set(names[0])


def test_group_without_arguments_lists_its_commands(capfd):
    assert run(["topics"]) == 2
    assert "│ create " in capfd.readouterr().out


def test_narrow_terminal_has_the_whole_names_of_commands(help_of, monkeypatch):
    monkeypatch.setenv("COLUMNS", "30")

    assert "│ delete-offsets " in help_of("groups", "--help")
