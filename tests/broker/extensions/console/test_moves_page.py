"""Moving partitions between nodes with the console."""

from __future__ import annotations

import json
import time

import pytest
from confluent_kafka import Producer
from support.processes.console_client import CHANGED, ConsoleClient
from support.waiting import pause

import millstream

pytestmark = pytest.mark.slow


def test_replicas_move_as_the_preview_says(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("moved", partitions=2, replication_factor=1)

    plan = console.view("/moves/plan?topic=moved&replicas=2&nodes=2%2C+3")

    assert [(move["partition"], sorted(move["after"])) for move in plan["moves"]] == [(0, [2, 3]), (1, [2, 3])]
    assert "Change 2 partitions" in console.page("/moves/plan?topic=moved&replicas=2&nodes=2%2C+3")
    replicas = {"moved": {str(move["partition"]): move["after"] for move in plan["moves"]}}
    assert console.change("/moves", replicas=json.dumps(replicas)) == "/moves"
    while console.view("/moves")["moving"]:
        pause()
    partitions = console.view("/topics/moved")["partitions"]
    assert [sorted(each["replicas"]) for each in partitions] == [[2, 3], [2, 3]]
    # An old preview does not take replicas away, and one partition does not hide the others.
    stale = json.dumps({"missing": {"0": [1]}, "moved": {"0": [1], "1": [3, 2]}})
    refused = console.refusal("/moves", {"replicas": stale, "keep_number": "true"})[1]
    assert "missing-0" in refused
    assert "1 of the 3 changes" in refused
    assert console.change("/moves", replicas=json.dumps({"moved": {"0": [2]}}), keep_number="false") == "/moves"
    while console.view("/moves")["moving"]:
        pause()
    assert console.view("/topics/moved")["partitions"][0]["replicas"] == [2]


def test_preview_says_how_many_replicas_are_deleted(cluster, console, topic):
    cluster.create_topic(topic, partitions=1, replication_factor=3, configs={"min.insync.replicas": "2"})

    shown = console.preview(f"/moves/plan?topic={topic}&replicas=1")

    assert "loses 2 replicas in 1 partition, and keeps 1" in shown.text
    assert "min.insync.replicas is 2" in shown.text
    assert "loses 1 replica" in console.submit("/moves", replicas=json.dumps({topic: {0: [1, 2]}})).text
    assert shown.confirm() == CHANGED
    while console.view("/moves")["moving"]:
        pause()


def test_wrong_wishes_are_refused_with_what_to_type(console: ConsoleClient) -> None:
    for path, reason in {
        "/moves/plan?topic=missing": "there is no topic missing",
        "/moves/plan?nodes=1,9": "9 is not an available node. Choose from these: 1, 2, 3",
        "/moves/plan?topic=__cluster_metadata&replicas=x": "replicas must be a whole number",
    }.items():
        assert reason in console.refusal(path)[1]
    assert "replicas must look like" in console.refusal("/moves", {"replicas": "1"})[1]


@pytest.mark.exhaustive
def test_moves_keep_to_a_limit_that_ends_with_them(cluster: millstream.Cluster, console: ConsoleClient) -> None:
    cluster.create_topic("slow", partitions=1, replication_factor=1)
    [source] = console.view("/topics/slow")["partitions"][0]["replicas"]
    target = source % 3 + 1
    producer = Producer({"bootstrap.servers": cluster.bootstrap})
    for _ in range(500):
        producer.produce("slow", bytes(10_000), partition=0)
    assert producer.flush(60) == 0

    console.change("/moves", replicas=json.dumps({"slow": {"0": [target]}}), throttle=1000)

    moves = console.view("/moves")
    assert ([each["topic"] for each in moves["moving"]], moves["throttle"]) == (["slow"], 1000)
    assert moves["moving"][0]["copied_bytes"] < 5_000_000 < moves["moving"][0]["bytes"]
    assert "Up to 1.0 KB per second" in console.page("/moves")
    console.change("/moves/limit", throttle=10**9)
    while (moves := console.view("/moves"))["moving"] or moves["throttle"]:
        time.sleep(0.05)  # polls another process until the test's timeout
    assert console.view("/topics/slow")["partitions"][0]["replicas"] == [target]
    settings = {each["name"]: each["value"] for each in console.view("/topics/slow")["settings"]}
    assert settings["leader.replication.throttled.replicas"] == ""
    assert "nothing to limit" in console.refusal("/moves/limit", {"throttle": "1000"})[1]
