"""A note or an error about the command line names the option that is wrong, as the user typed it."""

import socket

import pytest
from support.boxed_text import unwrapped

from millstream.broker.tools.cli.app import run


@pytest.fixture
def messages(capsys):
    """Runs a command line in which BROKER is the option for an address that refuses connections."""

    def call(line, *, code):
        assert run(line.replace("BROKER", f"--bootstrap-server 127.0.0.1:{unused.getsockname()[1]}").split()) == code
        output = capsys.readouterr()
        return unwrapped(output.err + output.out)

    with socket.socket() as unused:
        unused.bind(("127.0.0.1", 0))
        yield call


@pytest.mark.parametrize(
    ("line", "note"),
    [
        ("kafka-topics --list --json", "--json has no effect: --list overrules it"),
        ("kafka-consumer-groups --list --json", "--json has no effect: --list overrules it"),
        ("topics list --names --json", "--json has no effect: --names overrules it"),
        ("consume t -J --format key-value", "--format has no effect: -J overrules it"),
    ],
)
def test_note_names_the_option_that_was_typed(messages, line, note):
    assert note in messages(f"{line} BROKER --help", code=0)


@pytest.mark.parametrize(
    ("line", "option"),
    [
        ("kafka-console-producer --topic t --request-required-acks 3", "--request-required-acks"),
        ("kafka-console-consumer --topic t --from-beginning --offset 3", "--from-beginning / --offset"),
        ("kafka-acls --list --resource-pattern-type=x", "--resource-pattern-type"),
    ],
)
def test_error_names_the_option_that_was_typed(messages, line, option):
    assert f"Invalid value for {option}: " in messages(f"{line} BROKER", code=1)


@pytest.mark.parametrize(
    "line",
    [
        "kafka-topics BROKER",
        "kafka-topics BROKER --topic t",
        "kafka-acls BROKER --allow-principal User:a --force",
        "kafka-cluster BROKER",
        "kafka-configs BROKER --entity-type topics --entity-name t --add-config a=1",
        "kafka-configs BROKER --entity-type users --entity-default",
        "kafka-consumer-groups BROKER --group g --shift-by -1 --verbose",
        "kafka-features BROKER --feature a=1",
        "kafka-metadata-quorum BROKER --status",
        "kafka-reassign-partitions BROKER --topics-to-move-json-file f --broker-list 1",
        "kafka-storage --config f",
        "kafka-transactions BROKER",
    ],
)
def test_only_an_unknown_option_is_blamed_when_the_action_is_missing(messages, line):
    assert "No such option" not in messages(line, code=1)
    assert "No such option: --bogus" in messages(f"{line} --bogus", code=1)


@pytest.mark.parametrize(
    ("line", "advice"),
    [
        ("kafka-topics BROKER", "add one of --list, --create, --describe, --alter, --delete"),
        ("kafka-metadata-quorum BROKER descrbe", "add one of describe, add-controller, remove-controller"),
        ("kafka-storage --config f format", "before the options: random-uuid, format"),
    ],
)
def test_error_lists_the_actions_when_none_is_given(messages, line, advice):
    assert advice in messages(line, code=1)


def test_help_is_shown_when_it_follows_options_without_an_action(messages):
    assert "Usage: millstream topics" in messages("kafka-topics BROKER --help", code=0)
