"""Partitions without a committed offset count for the lag: in the console, the metrics and the command line."""

from __future__ import annotations

import json
import re
from contextlib import closing

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.processes.console_client import ConsoleClient, console_url
from support.waiting import wait_until

import millstream
from millstream.broker.client.client import Bootstrap, Client, parse_addresses
from millstream.broker.client.share_groups import set_start_offsets
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

DEADLINE_S = 60.0
RECORDS = 4321


def fill(cluster: millstream.Cluster, topic: str) -> None:
    """Three partitions with `RECORDS` records each, on three leaders."""
    cluster.create_topic(topic, partitions=3, replication_factor=1)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for number in range(3 * RECORDS):
        producer.produce(topic, b"order", key=b"key", partition=number % 3)
    assert producer.flush(DEADLINE_S) == 0


def metrics_of(cluster: millstream.Cluster, group: str) -> dict[str, float]:
    consoles = [ConsoleClient(console_url(log)) for log in cluster.directory.glob("node-*/node.log")]
    page = "".join(console.page("/metrics") for console in consoles)
    return {name: float(value) for name, value in re.findall(rf'^(\S*group="{group}"\S*) (\S+)$', page, re.MULTILINE)}


def lags_everywhere(
    cluster: millstream.Cluster, console: ConsoleClient, name: str, capfd: pytest.CaptureFixture[str]
) -> dict[str, float]:
    """The group and its topic have the same name."""
    capfd.readouterr()
    assert run(["groups", "describe", name, "--json", "-b", cluster.bootstrap]) == 0
    return {
        "command": json.loads(capfd.readouterr().out)[0]["lag"],
        "group": console.view(f"/groups/{name}")["lag"],
        "list": console.view(f"/groups?filter={name}")["groups"][0]["lag"],
        "topic": console.view(f"/topics/{name}/groups")["groups"][0]["lag"],
        "overview": {each["group"]: each["lag"] for each in console.view("/")["highest_lags"]}[name],
        "metrics": metrics_of(cluster, name)[f'kafka_consumergroup_lag_sum{{consumergroup="{name}",topic="{name}"}}'],
    }


@pytest.mark.parametrize("protocol", ["classic", "consumer"])
def test_consumer_that_never_commits_has_all_records_as_its_lag(
    cluster: millstream.Cluster, console: ConsoleClient, protocol: str, capfd: pytest.CaptureFixture[str]
) -> None:
    name = f"stuck-{protocol}"
    fill(cluster, name)
    settings = {"group.id": name, "group.protocol": protocol, "enable.auto.commit": False}
    with closing(Consumer({"bootstrap.servers": cluster.bootstrap, **settings})) as consumer:
        consumer.subscribe([name])
        while len(consumer.assignment()) < 3:
            consumer.poll(0.05)

        lags = lags_everywhere(cluster, console, name, capfd)
        group, metrics = console.view(f"/groups/{name}"), metrics_of(cluster, name)
        assert run(["groups", "--describe", "--group", name, "-b", cluster.bootstrap]) == 0

    assert lags == dict.fromkeys(lags, 3 * RECORDS)
    assert [(each["committed_offset"], each["lag"]) for each in group["partitions"]] == [(None, RECORDS)] * 3
    assert all(each["member"] and each["lag_seconds"] > 0 for each in group["partitions"])
    assert metrics[f'kafka_consumergroup_group_max_lag_seconds{{group="{name}"}}'] > 0
    assert not any("current_offset" in each for each in metrics)
    assert re.search(rf"^{name} +1 +- +{RECORDS} +{RECORDS} ", capfd.readouterr().out, re.MULTILINE)


def test_stopped_group_lags_by_the_records_that_its_other_partitions_still_have(
    cluster: millstream.Cluster, console: ConsoleClient, capfd: pytest.CaptureFixture[str]
) -> None:
    fill(cluster, "partly")
    assert run(["records", "delete", "partly", "--to-offset", "21", "--yes", "-b", cluster.bootstrap]) == 0
    with closing(Consumer({"bootstrap.servers": cluster.bootstrap, "group.id": "partly"})) as consumer:
        consumer.commit(offsets=[TopicPartition("partly", 0, RECORDS)], asynchronous=False)

    lags = lags_everywhere(cluster, console, "partly", capfd)

    assert lags == dict.fromkeys(lags, 2 * 4300)
    assert "all offsets of a partition count as lag" in console.page("/groups/partly")
    assert run(["groups", "describe", "partly", "-b", cluster.bootstrap]) == 0
    assert "partly-2 has no committed offset, so the lag includes its 4300 records." in capfd.readouterr().err
    assert "4,300 offsets skipped" in console.page("/groups/partly/reset?to=latest")
    console.change("/groups/partly/forget", topic="partly")
    assert console.view("/topics/partly/groups")["groups"] == []


def test_share_group_that_has_not_read_yet_lags_if_it_begins_at_the_first_record(
    cluster: millstream.Cluster, console: ConsoleClient, capfd: pytest.CaptureFixture[str]
) -> None:
    fill(cluster, "unstarted")
    address = ["-b", cluster.bootstrap]
    assert (
        run(
            ["groups", "reset-offsets", "unstarted", "--share", "-t", "unstarted", "--to-latest", "--execute", *address]
        )
        == 0
    )
    with closing(Client(Bootstrap(parse_addresses(cluster.bootstrap), DEADLINE_S))) as client:
        set_start_offsets(client, "unstarted", {("unstarted", 1): -1})
    assert [each["lag"] for each in console.view("/groups/unstarted")["partitions"]] == [0, None, 0]

    assert run(["configs", "alter", "group", "unstarted", "--set", "share.auto.offset.reset=earliest", *address]) == 0
    # Each node learns the setting by itself.
    wait_until(lambda: set(lags_everywhere(cluster, console, "unstarted", capfd).values()) == {RECORDS})
