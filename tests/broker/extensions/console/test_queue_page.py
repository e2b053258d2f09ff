"""A share group as a queue in the console: its jobs, those that failed, and its control."""

from __future__ import annotations

import json

import pytest
from confluent_kafka import Producer, ShareConsumer
from support import waiting
from support.processes.confluent import deliver, producer
from support.processes.console_client import ConsoleClient
from support.processes.health import warning_kinds
from support.processes.share_consumers import configure_group

import millstream
from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected

pytestmark = pytest.mark.slow

REASON = "Offset <rejected> by client."


def write_dead_letters(cluster: millstream.Cluster, group: str, jobs: str, letters: str) -> None:
    """As if all jobs had failed. Their dead letters have copies."""
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for number in range(3):
        value = json.dumps({"job": number})
        producer.produce(jobs, value, partition=0)
        about = {
            "topic": jobs,
            "partition": 0,
            "offset": number,
            "group": group,
            "delivery.count": 5,
            "message": REASON,
        }
        headers = [(f"__dlq.errors.{name}", str(text).encode()) for name, text in about.items()]
        producer.produce(letters, value, partition=0, headers=headers)
    assert producer.flush(60) == 0


def test_queue_shows_its_jobs_and_gives_failed_ones_back(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    for topic in ("work", "dlq.work"):
        cluster.create_topic(topic, partitions=1)
    write_dead_letters(cluster, "resizers", "work", "dlq.work")
    with connected(cluster.bootstrap) as client:
        set_start_offsets(client, "resizers", {("work", 0): 1})
    page = "/groups/resizers/queue"
    assert console.view(page)["waiting"] == 2
    assert "does not keep its failed jobs" in console.refusal("/groups/resizers/redrive", {})[1]

    setting = "errors.deadletterqueue.topic.name=dlq.work"
    assert run(["configs", "alter", "group", "resizers", "-b", cluster.bootstrap, "--set", setting]) == 0
    while not (failed := console.view(page)["failed"]):
        waiting.pause()  # this node has the setting a moment later
    assert [json.loads(job["value"]["text"]) for job in failed] == [{"job": number} for number in range(3)]
    assert (failed[0]["reason"], failed[0]["deliveries"]) == (REASON, 5)
    assert "Offset &lt;rejected&gt; by client." in console.page(page)

    console.change("/groups/resizers/redrive", letter=failed[1]["letter"])
    assert [job["offset"] for job in console.view(page)["failed"]] == [0, 2]
    assert "given back already" in console.refusal("/groups/resizers/redrive", {"letter": failed[1]["letter"]})[1]
    console.change("/groups/resizers/redrive")
    view = console.view(page)
    assert (view["failed"], view["waiting"]) == ([], 5)


def test_delayed_jobs_are_shown_without_workers(
    cluster: millstream.Cluster, console: ConsoleClient, capsys: pytest.CaptureFixture[str]
) -> None:
    cluster.create_topic("reminders", partitions=3)
    configure_group(cluster.bootstrap, "reminders", share_delivery_delay_enable="true")
    with connected(cluster.bootstrap) as client:
        set_start_offsets(client, "reminders", {("reminders", index): 0 for index in range(3)})
    jobs = [
        {"key": b"user 7", "value": b"call", "partition": index, "headers": headers}
        for index in range(3)
        for headers in ([], [("deliver-after", b"1h")], [("deliver-at", b"2100-01-01T00:00:00Z")])
    ]
    deliver(producer(cluster.bootstrap, compression_type="lz4"), "reminders", jobs)

    while (view := console.view("/groups/reminders/queue"))["delayed"] < 6 or view["notes"]:
        waiting.pause()  # the nodes have the setting a moment later

    assert (view["waiting"], view["delayed"]) == (3, 6)
    assert run(["groups", "describe", "reminders", "-b", cluster.bootstrap]) == 0
    assert capsys.readouterr().out.count("2 records are delayed, the next one until") == 3


def test_expired_locks_are_shown_until_the_group_gets_a_limit(
    cluster: millstream.Cluster, console: ConsoleClient, capsys: pytest.CaptureFixture[str]
) -> None:
    before = warning_kinds(cluster.bootstrap) - {"share_locks_expired"}  # other tests share the cluster
    cluster.create_topic("expiring", partitions=1)
    with connected(cluster.bootstrap) as client:
        set_start_offsets(client, "expiring", {("expiring", 0): 0})
    cluster.produce("expiring", [b"a", b"b", b"c"])
    worker = ShareConsumer({"bootstrap.servers": cluster.bootstrap, "group.id": "expiring"})
    worker.subscribe(["expiring"])
    while not worker.poll(0.2):
        waiting.pause()

    def output(*command: str) -> str:
        run([*command, "-b", cluster.bootstrap])
        return capsys.readouterr().out

    try:
        cluster.pass_queue_time(31)
        worker.close()

        view = console.view("/groups/expiring/queue")
        assert view["expired_locks"] == 3
        assert "share.member.max.record.locks" in view["notes"][0]
        assert "expiring-0: 3 locks have expired" in output("groups", "describe", "expiring")
        assert "expiring-0. Set share.member.max.record.locks" in " ".join(output("cluster", "health").split())
        assert warning_kinds(cluster.bootstrap) - before == {"share_locks_expired"}
    finally:
        configure_group(cluster.bootstrap, "expiring", share_member_max_record_locks="1")
    while "Locks of share groups" in output("cluster", "health"):
        waiting.pause()  # the leader has the setting a moment later
    assert console.view("/groups/expiring/queue")["expired_locks"] == 0


def test_queue_is_paused_and_resumed(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("later", partitions=1)
    with connected(cluster.bootstrap) as client:
        set_start_offsets(client, "sleepers", {("later", 0): 0})

    for word, is_paused in (("true", True), ("false", False), ("1", True), ("no", False)):
        console.change("/groups/sleepers/pause", paused=word)
        while console.view("/groups/sleepers/queue")["paused"] is not is_paused:
            waiting.pause()
    for form in ({}, {"paused": ""}, {"paused": "later"}):
        assert console.refusal("/groups/sleepers/pause", form)[0] == 400
