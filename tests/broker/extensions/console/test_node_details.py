"""The page of a node: its disk, its largest partitions and its settings."""

from __future__ import annotations

from typing import Any

import pytest
from confluent_kafka import Producer
from support.processes.console_client import ConsoleClient
from support.waiting import pause

import millstream

pytestmark = pytest.mark.slow


def setting(console: ConsoleClient, node: int, name: str) -> Any:
    return next(each for each in console.view(f"/nodes/{node}")["settings"] if each["name"] == name)


def test_largest_partitions_of_another_node_come_first(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("heavy", partitions=1, replication_factor=3)
    cluster.create_topic("hollow", partitions=1, replication_factor=3)
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    producer.produce("heavy", value=bytes(500_000))
    assert producer.flush(60) == 0
    cluster.wait_until_in_sync("heavy")

    view = console.view("/nodes/2")

    sizes = [partition["size_bytes"] for partition in view["partitions"]]
    assert sizes == sorted(sizes, reverse=True)
    [heavy] = [partition for partition in view["partitions"] if partition["topic"] == "heavy"]
    assert view["data_bytes"] >= heavy["size_bytes"] > 500_000
    assert view["node"]["disk_total_bytes"] > view["node"]["disk_usable_bytes"] > 0
    assert {node["disk_total_bytes"] for node in console.view("/")["nodes"]} == {view["node"]["disk_total_bytes"]}
    assert ">heavy</a>" in console.page("/nodes/2")
    assert ">hollow</a>" not in console.page("/nodes/2")
    assert console.refusal("/nodes/9")[0] == 404


def test_setting_is_changed_for_one_node_and_for_all(console: ConsoleClient) -> None:
    name = "log.cleaner.backoff.ms"
    console.change("/nodes/2/settings", name=name, value=20_000)
    console.change("/nodes/1/settings", name=name, value=30_000, **{"for": "all"})
    # The nodes learn it one after the other.
    while [setting(console, node, name)["value"] for node in (1, 2, 3)] != ["30000", "20000", "30000"]:
        pause()
    assert setting(console, 2, name)["source"] == "broker, at run time"
    console.change("/nodes/2/settings", name=name)
    console.change("/nodes/2/settings", name=name, **{"for": "all"})
    while setting(console, 2, name)["is_changed"]:
        pause()


@pytest.mark.parametrize(
    ("form", "reason"),
    [
        ({"name": "log.cleaner.backoff.ms", "value": "soon"}, "it must be a whole number"),
        ({"name": "node.id", "value": "7"}, "node.id"),
        ({"name": "log.cleaner.backof.ms", "value": "7"}, "did you mean log.cleaner.backoff.ms?"),
        ({"name": "log.cleaner.backoff.ms", "value": "7", "for": "some"}, "for must be one of node, all"),
    ],
)
def test_wrong_setting_is_refused_as_on_the_command_line(
    console: ConsoleClient, form: dict[str, object], reason: str
) -> None:
    assert reason in console.refusal("/nodes/2/settings", form)[1]
