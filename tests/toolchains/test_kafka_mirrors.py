"""A move from Apache Kafka to Millstream and back, as docs/guides/moving-from-kafka.md describes it."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.processes.broker_process import StartBroker
from support.processes.confluent import consumer, create_topic, deliver, producer, take
from support.toolchains.secure_kafka import SecureKafka
from support.waiting import wait_until

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.toolchain

TOPIC = "orders"
TIMEOUT_S = 120.0


def write(bootstrap: str, first: int) -> None:
    """A hundred records in ten transactions, and ten records in one that is aborted."""
    client = producer(bootstrap, transactional_id="writer")
    client.init_transactions(TIMEOUT_S)
    for start in range(first, first + 100, 10):
        client.begin_transaction()
        deliver(client, TOPIC, [{"value": b"%d" % number} for number in range(start, start + 10)])
        client.commit_transaction(TIMEOUT_S)
    client.begin_transaction()
    deliver(client, TOPIC, [{"value": b"aborted"}] * 10)
    client.abort_transaction(TIMEOUT_S)


def read(bootstrap: str, count: int) -> list[int]:
    """Goes on where the group has stopped."""
    client = consumer(bootstrap, group_id="billing", isolation_level="read_committed")
    client.subscribe([TOPIC])
    found = [int(record.value()) for record in take(client, count)]
    client.commit(asynchronous=False)
    client.close()
    return found


def test_programs_only_change_their_address(start_broker: StartBroker, tmp_path: Path) -> None:
    here = start_broker()
    with SecureKafka(tmp_path / "kafka") as kafka:
        old = kafka.addresses["PLAINTEXT"]
        create_topic(old, TOPIC)
        write(old, 0)
        assert read(old, 60) == list(range(60))

        assert not run(["mirrors", "create", "main", "--from", old, "--topics", TOPIC, "-b", here.bootstrap])
        assert not run(["mirrors", "promote", "main", "-b", here.bootstrap])
        write(here.bootstrap, 100)
        assert read(here.bootstrap, 90) == list(range(60, 150))

        assert not run(["mirrors", "create", "back", "--to", old, "--topics", TOPIC, "-b", here.bootstrap])
        wait_until(lambda: not run(["mirrors", "sync", "back", "-b", here.bootstrap]))
        assert not run(["mirrors", "delete", "back", "-b", here.bootstrap])
        write(old, 200)
        assert read(old, 150) == list(range(150, 300))
