"""The command and the console name the same causes of a lag, with real clients."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
from confluent_kafka import TopicPartition
from confluent_kafka.admin import AdminClient
from support.mirrors import connected
from support.processes.confluent import DEADLINE_S, consumer, deliver, producer
from support.processes.console_client import ConsoleClient, console_url
from support.waiting import wait_until

import millstream
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.client.topics import create_topic
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow


@pytest.fixture
def causes(cluster, console, capfd):
    """Returns the kinds of the causes of a group, what the command says about them, and the page."""

    def describe(group):
        capfd.readouterr()
        assert run(["groups", "describe", group, "--json", "-b", cluster.bootstrap]) == 0
        kinds = [each["kind"] for each in json.loads(capfd.readouterr().out)[0]["causes"]]
        assert [each["kind"] for each in console.view(f"/groups/{group}")["causes"]] == kinds
        assert run(["groups", "describe", group, "-b", cluster.bootstrap]) == 0
        return kinds, capfd.readouterr().err, console.page(f"/groups/{group}")

    return describe


def test_open_transaction_is_named_with_its_producer(cluster, causes):
    cluster.create_topic("held", partitions=1)
    writer = producer(cluster.bootstrap, transactional_id="<import>", transaction_timeout_ms=300_000)
    writer.init_transactions(DEADLINE_S)
    writer.begin_transaction()
    deliver(writer, "held", [{"value": b"open"}])
    with closing(consumer(cluster.bootstrap, group_id="held")) as reader:
        reader.commit(offsets=[TopicPartition("held", 0, 0)], asynchronous=False)

    kinds, said, page = causes("held")
    writer.abort_transaction(DEADLINE_S)

    assert kinds == ["open_transaction", "no_members"]
    assert "holds back held-0 at offset 0" in said
    assert "The producer <import> began it" in said
    assert "The producer &lt;import&gt; began it" in page


def test_deleted_records_are_named_but_not_a_transaction_far_ahead(cluster, causes):
    cluster.create_topic("behind", partitions=1)
    deliver(producer(cluster.bootstrap), "behind", [{"value": b"paid"}] * 100)
    writer = producer(cluster.bootstrap, transactional_id="ahead")
    writer.init_transactions(DEADLINE_S)
    writer.begin_transaction()
    deliver(writer, "behind", [{"value": b"open"}])
    with closing(consumer(cluster.bootstrap, group_id="behind")) as reader:
        reader.commit(offsets=[TopicPartition("behind", 0, 5)], asynchronous=False)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    [deletion] = admin.delete_records([TopicPartition("behind", 0, 30)]).values()
    deletion.result(DEADLINE_S)

    kinds, said, _ = causes("behind")
    writer.abort_transaction(DEADLINE_S)

    assert kinds == ["records_deleted", "no_members"]
    assert "25 offsets of behind-0" in said


@pytest.mark.exhaustive
def test_no_loss_is_reported_while_an_application_deletes_what_it_has_committed(cluster, causes):
    def purge(offsets):
        for offset in offsets:
            reader.commit(offsets=[TopicPartition("purged", 0, offset)], asynchronous=False)
            [deletion] = admin.delete_records([TopicPartition("purged", 0, offset)]).values()
            deletion.result(DEADLINE_S)

    cluster.create_topic("purged", partitions=1, replication_factor=1)
    cluster.produce("purged", ["paid"] * 50)
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    with closing(consumer(cluster.bootstrap, group_id="purged")) as reader, ThreadPoolExecutor() as pool:
        purge([1])
        assert causes("purged")[0] == ["no_members"]

        purging = pool.submit(purge, range(2, 30))

        while not purging.done():
            assert causes("purged")[0] == ["no_members"]
        purging.result()


def test_member_that_keeps_leaving_is_noticed_while_the_group_is_stable(cluster, causes):
    cluster.create_topic("evicted", partitions=1)
    deliver(producer(cluster.bootstrap), "evicted", [{"value": b"slow"}])

    for is_last in (False, False, True):
        with closing(consumer(cluster.bootstrap, group_id="evicted", enable_auto_commit=False)) as member:
            member.subscribe(["evicted"])
            wait_until(lambda member=member: member.poll(0.01) or member.assignment())
            if is_last:
                kinds, said, page = causes("evicted")

    assert kinds == ["rebalances"]
    for text in (said, page):
        assert "max.poll.interval.ms" in text
        assert "Recent rebalances" in text
        assert " left" in text.partition("Recent rebalances")[2]


@pytest.mark.exhaustive
def test_page_names_the_causes_that_a_hanging_leader_does_not_hide():
    # Without a majority of the controllers, the hanging node stays the leader of its partition.
    settings = {"admin.port": 0, "offsets.topic.num.partitions": 2, "offsets.topic.replication.factor": 1}
    with millstream.Cluster(nodes=2, settings=settings) as cluster, connected(cluster.bootstrap) as client:
        console = ConsoleClient(console_url(cluster.directory / "node-1" / "node.log"))
        create_topic(client, "orders", assignment=[[1], [2]])
        deliver(producer(cluster.bootstrap), "orders", [{"value": b"paid", "partition": each} for each in (0, 1)])
        for group in "ab":
            commit_offsets(client, group, {("orders", 0): 0, ("orders", 1): 0})
        [group] = [each["group"] for each in console.view("/groups")["groups"] if each["coordinator"] == 1]
        cluster.pause(2)

        shown = console.view(f"/groups/{group}")

    assert [each["lag"] for each in shown["partitions"]] == [1, None]
    assert [each["kind"] for each in shown["causes"]] == ["no_members"]
    assert shown["notes"]  # a program must learn that there may be further causes
