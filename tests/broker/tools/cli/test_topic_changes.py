"""`topics delete` and `topics alter` ask before they lose state, or move the keys of a compacted topic."""

import io

import pytest
from support.thread_node import ThreadNode

from millstream.broker.client.mirrors import TABLE_TOPIC
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.extensions.mirrors.verify.late_records import PROGRESS_TOPIC
from millstream.broker.metadata import CONSUMER_OFFSETS, SCHEMAS
from millstream.broker.tools.cli.app import run

STATE = [CONSUMER_OFFSETS, SCHEMAS, PROGRESS_TOPIC, TABLE_TOPIC.format("main")]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with ThreadNode(tmp_path_factory.mktemp("node")) as running:
        yield running


@pytest.fixture
def command(node, monkeypatch):
    def call(line, answer=""):
        monkeypatch.setattr("sys.stdin", io.StringIO(answer))
        return run([*line.split(), "-b", node.bootstrap])

    return call


@pytest.fixture
def names(node, command):
    """Creates the topics with state, and `_other`. Returns a function that lists all topics."""
    for name in (*STATE[1:], "_other"):
        command(f"topics create {name} --if-not-exists")
    commit_offsets(node.client, "billing", {("_other", 0): 0})
    return lambda: {each.name for each in node.client.topics(None)}


@pytest.mark.parametrize("line", ["topics delete --matching .* --yes", "kafka-topics --delete --topic .*"])
def test_pattern_leaves_out_topics_with_state(command, names, capfd, line):
    assert command("topics list --names --matching _.*") == 0
    assert capfd.readouterr().out == "_other\n"

    assert command("topics alter --matching _sch.* --partitions 2") == 1
    assert command(line) == 0

    assert names() == set(STATE)


@pytest.mark.parametrize("name", STATE)
def test_nothing_is_deleted_when_a_topic_with_state_is_not_confirmed(command, names, name):
    assert command(f"topics delete _other {name}", "y\n") == 1

    assert names() >= {"_other", name}


@pytest.mark.parametrize(
    ("line", "answer"),
    [("topics delete", "delete state\n"), ("topics delete --yes", ""), ("kafka-topics --delete --topic", "")],
)
def test_topic_with_state_is_deleted_when_that_is_confirmed(command, names, line, answer):
    assert command(f"{line} {SCHEMAS}", answer) == 0

    assert SCHEMAS not in names()
    assert command(f"topics delete {SCHEMAS} --if-exists") == 0


@pytest.mark.parametrize(
    ("policy", "letters", "line", "answer", "partitions"),
    [
        ("compact", "A", "topics alter", "", 1),
        ("compact,delete", "A", "topics alter --matching", "", 1),
        ("compact", "A", "topics alter", "move keys\n", 2),
        ("compact", "A", "topics alter --yes", "", 2),
        ("compact", "A", "kafka-topics --alter --topic", "", 2),
        ("compact", "", "topics alter", "", 2),
        ("delete", "A", "topics alter", "", 2),
    ],
)
def test_only_a_filled_compacted_topic_needs_a_confirmation_for_more_partitions(
    node, command, topic, policy, letters, line, answer, partitions
):
    node.create(topic, letters, configs={"cleanup.policy": policy})

    assert command(f"{line} {topic} --partitions 2", answer) == (partitions == 1)

    assert len(node.client.partitions(topic)) == partitions
