"""What the field in the header of the console finds."""

from __future__ import annotations

import pytest
from confluent_kafka import Consumer, TopicPartition
from support.processes.console_client import ConsoleClient
from support.waiting import wait_until

import millstream

pytestmark = pytest.mark.slow


def names(console: ConsoleClient, letters: str) -> list[tuple[str, str]]:
    return [(match["kind"], match["name"]) for match in console.view(f"/search?q={letters}")["matches"]]


def test_best_matches_of_every_kind_come_first(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    # Rare letters, because the search also finds them scattered over the long topic names of other tests.
    for name in ("jazzquiz", "eu.jazzquiz", "notjazzquiz", "j-a-z-z-q-u-i-z"):
        cluster.create_topic(name)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "Jazzquiz readers"})
    consumer.commit(offsets=[TopicPartition("jazzquiz", 0, 0)], asynchronous=False)
    consumer.close()
    console.change("/access/users", name="jazzquiz", password="secret")

    topics = [("topic", name) for name in ("jazzquiz", "eu.jazzquiz", "notjazzquiz", "j-a-z-z-q-u-i-z")]
    # A search omits the groups of a node that does not answer within a second.
    wait_until(lambda: names(console, "JazzQuiz") == [*topics, ("group", "Jazzquiz readers"), ("user", "jazzquiz")])
    wait_until(lambda: 'href="/groups/Jazzquiz%20readers"' in console.page("/search?q=jazzquiz"))
    assert names(console, "") == names(console, "*") == []
    console.change("/access/users/delete", name="jazzquiz")


def test_search_ends_soon_for_a_name_with_many_equal_letters(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("a" * 200)

    assert names(console, "a" * 60) == [("topic", "a" * 200)]
    assert names(console, "a" * 60 + "b") == []
