"""The tool kafka-share-groups."""

from __future__ import annotations

from collections.abc import Callable

import pytest
from support.toolchains.kafka_tools import Finished, KafkaTools

pytestmark = pytest.mark.toolchain
Tool = Callable[..., Finished]


@pytest.fixture
def share_groups(kafka_tools: KafkaTools, bootstrap: str) -> Tool:
    return lambda *arguments, **how: kafka_tools.run(
        "kafka-share-groups", "--bootstrap-server", bootstrap, *arguments, **how
    )


@pytest.fixture
def group(kafka_tools: KafkaTools, share_groups: Tool, bootstrap: str, topic: str) -> str:
    """A share group without members, at the first of two records. Its name is the topic's name."""
    server = ("--bootstrap-server", bootstrap)
    kafka_tools.run("kafka-topics", *server, "--create", "--topic", topic)
    kafka_tools.run("kafka-console-producer", *server, "--topic", topic, typed="a\nb\n")
    share_groups("--reset-offsets", "--group", topic, "--topic", topic, "--to-earliest", "--execute")
    return topic


def test_group_is_listed_and_described(share_groups: Tool, group: str) -> None:
    assert group in {row["GROUP"] for row in share_groups("--list", "--state", "empty").rows()}
    [row] = share_groups("--describe", "--group", group).rows()
    assert (row["TOPIC"], row["PARTITION"], row["START-OFFSET"], row["LAG"]) == (group, "0", "0", "2")


def test_offsets_are_reset_and_deleted(share_groups: Tool, group: str) -> None:
    [moved] = share_groups("--reset-offsets", "--group", group, "--topic", group, "--to-latest", "--execute").rows()
    assert moved["NEW-OFFSET"] == "2"
    [deleted] = share_groups("--delete-offsets", "--group", group, "--topic", group).rows()
    assert (deleted["TOPIC"], deleted["STATUS"]) == (group, "Successful")


def test_group_is_deleted(share_groups: Tool, group: str) -> None:
    share_groups("--delete", "--group", group)
    assert group not in share_groups("--list").lines
