"""Messages are deleted after a preview."""

from __future__ import annotations

import pytest
from confluent_kafka import Producer
from support.processes.console_client import ConsoleClient
from support.waiting import pause

import millstream

pytestmark = pytest.mark.slow

TIMEOUT_S = 60.0


def produce(cluster: millstream.Cluster, topic: str) -> None:
    """Ten messages in each of two partitions, one in each second since 1970."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for number in range(20):
        producer.produce(topic, value=b"x", partition=number % 2, timestamp=1000 * (number // 2 + 1))
    assert producer.flush(TIMEOUT_S) == 0


def test_messages_before_an_offset_or_a_time_are_previewed_and_deleted(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("trimmed", partitions=2, configs={"retention.ms": -1})
    produce(cluster, "trimmed")
    path = "/topics/trimmed/deletion"

    plan = console.view(f"{path}?before=offset&offset=4&partition=1")
    lost = [{"partition": 1, "first": 0, "before": 4}]
    assert plan == {"topic": "trimmed", "lost": lost, "notes": [], "emptied": [], "is_everything": False}
    assert "trimmed will lose the messages of 4 offsets in 1 partition." in console.page(
        f"{path}?before=offset&offset=4&partition=1"
    )
    assert "type its name" in console.refusal(path, {"offsets": '{"1": 4}', "confirm": "other"})[1]
    while console.view("/topics/trimmed")["summary"]["records"] != 20:
        pause()  # the page may have counted the messages while they were written; the test's timeout is the limit
    console.change(path, offsets='{"1": 4}', confirm="trimmed")

    lost = console.view(f"{path}?before=time&time=1970-01-01T00:00:07")["lost"]
    assert lost == [{"partition": 0, "first": 0, "before": 6}, {"partition": 1, "first": 4, "before": 6}]
    lost = console.view(f"{path}?before=time&time=2020-01-01")["lost"]
    assert [each["before"] for each in lost] == [10, 10]


def test_topic_is_emptied(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("emptied", partitions=2, configs={"retention.ms": -1})
    produce(cluster, "emptied")

    lost = console.view("/topics/emptied/deletion")["lost"]
    assert lost == [{"partition": number, "first": 0, "before": 10} for number in range(2)]
    console.change("/topics/emptied/deletion", offsets='{"0": 10, "1": 10}', confirm="emptied")

    assert console.view("/topics/emptied")["messages"] == []
    assert "nothing would be deleted" in console.page("/topics/emptied/deletion")


@pytest.mark.parametrize(
    ("query", "reason"),
    [
        ("before=offset", "type the offset"),
        ("before=time", "type the time"),
        ("before=yesterday", "before must be one of end, time, offset"),
        ("before=end&time=&offset=65", 'the offset is filled in, but "All of them" is chosen'),
        ("before=end&time=2026-01-31T12:00&offset=", 'Choose "Those before a time" (before=time)'),
        ("before=time&time=2026-01-31T12:00&offset=0", "leave the offset empty"),
        ("before=offset&time=2026-01-31T12:00&offset=0", "leave the time empty"),
        ("offset=65", "the offset is filled in"),
        ("partition=9", "has no partition 9"),
    ],
)
def test_incomplete_deletion_is_refused(
    cluster: millstream.Cluster, console: ConsoleClient, query: str, reason: str
) -> None:
    if console.view("/topics?filter=incomplete")["found"] == 0:
        cluster.create_topic("incomplete")
    assert reason in console.refusal(f"/topics/incomplete/deletion?{query}")[1]


def test_compacted_topic_says_how_to_delete_its_messages(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("last-values", configs={"cleanup.policy": "compact"})
    cluster.produce("last-values", [("a", "1")])

    assert "--set cleanup.policy=compact,delete" in console.refusal("/topics/last-values/deletion")[1]


def test_preview_says_when_no_message_is_left(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("whole", partitions=2, configs={"retention.ms": -1})
    produce(cluster, "whole")
    path = "/topics/whole/deletion"

    for query in ("before=end&time=&offset=", "before=offset&offset=10", "before=time&time=2020-01-01"):
        assert "whole will lose all of its messages: 20 offsets in 2 partitions." in console.page(f"{path}?{query}")
    assert "10 offsets in 1 partition, including all messages of partition 1." in console.page(f"{path}?partition=1")


def test_nothing_is_deleted_when_an_offset_is_beyond_the_end(
    cluster: millstream.Cluster, console: ConsoleClient
) -> None:
    cluster.create_topic("beyond", partitions=2, configs={"retention.ms": -1})
    produce(cluster, "beyond")
    path = "/topics/beyond/deletion"

    previewed = console.refusal(f"{path}?before=offset&offset=99999")
    sent = console.refusal(path, {"offsets": '{"0": 5, "1": 11}', "confirm": "beyond"})

    assert previewed == (400, "beyond-0 ends at the offset 10, so nothing was deleted")
    assert (
        sent[1] == "beyond-1 ends at the offset 10, so nothing was deleted. These partitions are long enough: beyond:0"
    )
    assert [each["first"] for each in console.view(path)["lost"]] == [0, 0]
