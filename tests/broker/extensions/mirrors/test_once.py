"""`millstream mirrors create --once` fills a node with some records of a source, for tests."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.confluent import create_topic, deliver, producer, read_partition

import millstream
from millstream.broker.tools.cli.app import run

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]
HOUR_MS = 3_600_000
FIRST_MS = 1_700_000_000_000


def test_newest_records_fill_a_node_that_then_is_independent(start_broker: StartBroker, tmp_path: Path) -> None:
    source, target = start_broker(name="source"), start_broker(name="target")
    fill(source, "orders")

    command = ["mirrors", "create", "sample", "--from", source.bootstrap, "--topics", "orders", "--records", "30"]
    assert not run([*command, "--once", "-b", target.bootstrap])
    assert run(["mirrors", "status", "sample", "-b", target.bootstrap]) == 1
    deliver(producer(target.bootstrap), "orders", [{"value": b"new"}])
    assert not run(["backup", str(tmp_path / "backup"), "--data", str(target.data_directory)])

    with millstream.Cluster(restore=tmp_path / "backup") as cluster:
        expected = [b"%d" % number for number in range(70, 100)] + [b"new"]
        assert [record.value for record in cluster.records("orders")] == expected


def test_copy_begins_with_the_first_record_at_a_time(
    start_broker: StartBroker, capfd: pytest.CaptureFixture[str]
) -> None:
    source, target = start_broker(name="source"), start_broker(name="target")
    fill(source, "orders")

    command = ["mirrors", "create", "sample", "--from", source.bootstrap, "--from-time", f"@{FIRST_MS + 90 * HOUR_MS}"]
    assert not run([*command, "--once", "--json", "-b", target.bootstrap])

    assert json.loads(capfd.readouterr().out) == {"topics": ["orders"]}
    records = read_partition(target.bootstrap, "orders")
    expected = [(b"%d" % each, each) for each in range(90, 100)]
    assert [(record.value(), record.offset()) for record in records] == expected


def fill(node: BrokerProcess, topic: str) -> None:
    create_topic(node.bootstrap, topic, configs={"retention.ms": "-1"})
    records = [{"value": b"%d" % hour, "timestamp": FIRST_MS + hour * HOUR_MS} for hour in range(100)]
    client = producer(node.bootstrap, linger_ms=0)
    for record in records:
        deliver(client, topic, [record])
