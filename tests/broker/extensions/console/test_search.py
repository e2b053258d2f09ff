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
    for name in ("findme", "eu.findme", "notfindme", "f-i-n-d-m-e"):
        cluster.create_topic(name)
    consumer = Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "Findme readers"})
    consumer.commit(offsets=[TopicPartition("findme", 0, 0)], asynchronous=False)
    consumer.close()
    console.change("/access/users", name="findme", password="secret")

    topics = [("topic", name) for name in ("findme", "eu.findme", "notfindme", "f-i-n-d-m-e")]
    # A search omits the groups of a node that does not answer within a second.
    wait_until(lambda: names(console, "FindMe") == [*topics, ("group", "Findme readers"), ("user", "findme")])
    wait_until(lambda: 'href="/groups/Findme%20readers"' in console.page("/search?q=findme"))
    assert names(console, "") == names(console, "*") == []
    console.change("/access/users/delete", name="findme")


def test_search_ends_soon_for_a_name_with_many_equal_letters(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("a" * 200)

    assert names(console, "a" * 60) == [("topic", "a" * 200)]
    assert names(console, "a" * 60 + "b") == []
