"""`--topic` of kafka-topics and kafka-get-offsets takes a regular expression."""

from __future__ import annotations

import json
import uuid

import pytest

from millstream.broker.client.offsets import commit_offsets
from millstream.broker.client.topics import create_topic
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected


@pytest.fixture
def millstream(broker, capfd):
    """Runs a command line with three new topics. In it and in the output, @ stands for the start of their names."""
    prefix = uuid.uuid4().hex[:8]
    with connected(broker.bootstrap) as client:
        for name in ("a.b", "a-b", "other"):
            create_topic(client, f"{prefix}{name}", partitions=1)

    def call(line, status=0):
        capfd.readouterr()
        assert run([*line.replace("@", prefix).split(), "-b", broker.bootstrap]) == status
        printed = capfd.readouterr()
        return (printed.err if status else printed.out).replace(prefix, "@")

    return call


@pytest.mark.parametrize("command", ["kafka-topics --list", "kafka-topics --describe", "kafka-get-offsets"])
@pytest.mark.parametrize(
    ("option", "names"),
    [
        ("--topic @a.*", ["@a-b", "@a.b"]),
        ("--topic=@a.b", ["@a.b"]),
        ("--topic @a-b,@other", ["@a-b", "@other"]),
        ("--topic @a.b,@other", ["@a.b", "@other"]),
        ("--topic '@a.b'", ["@a.b"]),
        ("--topic '@[a-z]{4,5}'", ["@other"]),
    ],
)
def test_topics_are_chosen_by_their_whole_name(millstream, command, option, names):
    if "--list" in command:
        assert millstream(f"{command} {option}").split() == names
    else:
        assert [each["topic"] for each in json.loads(millstream(f"{command} {option} --json"))] == names


def test_pattern_alters_and_deletes_only_what_matches(millstream):
    millstream("kafka-topics --alter --topic @a.* --partitions 2")
    assert [each["partitions"] for each in json.loads(millstream("topics list --matching @.* --json"))] == [2, 2, 1]

    millstream("kafka-topics --delete --topic @a.b")
    assert millstream("kafka-topics --list --topic @.*").split() == ["@a-b", "@other"]

    millstream("kafka-topics --delete --topic @o.+")
    assert millstream("kafka-topics --list --topic @.*").split() == ["@a-b"]


def test_pattern_never_deletes_internal_topics(millstream, broker):
    with connected(broker.bootstrap) as client:
        commit_offsets(client, "readers", {(client.topics(None)[0].name, 0): 0})

    assert "no topic matches" in millstream("kafka-topics --delete --topic __.*", status=1)
    assert "__consumer_offsets" in millstream("kafka-topics --describe --topic __.*")
    assert "__consumer_offsets" not in millstream("kafka-topics --describe --exclude-internal")


def test_mistakes_get_a_sentence(millstream):
    assert "no topic matches the regular expression @x.*" in millstream("kafka-topics --describe --topic @x.*", 1)
    assert "Any text is `.*`" in millstream("topics --delete --topic *", 2)
    assert "Any text is `.*`" in millstream("kafka-topics --delete --topic *", 1)
    assert "not a valid name" in millstream("topics describe @a.*", 1)
    assert "name a topic" in millstream("topics delete", 2)
    assert json.loads(millstream("kafka-topics --delete --if-exists --topic @x.* --json")) == {"deleted": []}
