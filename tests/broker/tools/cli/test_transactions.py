"""`millstream transactions`, and `millstream consume` with an isolation level."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from typing import Any

import pytest
from confluent_kafka import Producer
from support.processes.broker_process import BrokerProcess

from millstream.broker.tools.cli.app import run

Run = Callable[..., str]
TIMEOUT_S = 60


@pytest.fixture
def millstream(broker: BrokerProcess, capfd: pytest.CaptureFixture[str]) -> Run:
    """Runs a command line and checks its exit code. Returns stdout, or stderr if `code` is not 0."""

    def call(command_line: str, code: int = 0) -> str:
        capfd.readouterr()
        exit_code = run([*command_line.split(" "), "--bootstrap-server", broker.bootstrap])
        output = capfd.readouterr()
        assert exit_code == code, output.err
        return output.err if code else output.out

    return call


@pytest.fixture
def producer(broker: BrokerProcess, topic: str) -> Iterator[Producer]:
    """A producer whose transactional id is the name of the topic. Its transaction is open, with the record `open`.

    Before it, one transaction was committed and one was aborted.
    """
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": topic})
    producer.init_transactions(TIMEOUT_S)
    for value, end in (("committed", producer.commit_transaction), ("aborted", producer.abort_transaction)):
        producer.begin_transaction()
        producer.produce(topic, value)
        producer.flush(TIMEOUT_S)
        end(TIMEOUT_S)
    producer.begin_transaction()
    producer.produce(topic, "open")
    producer.flush(TIMEOUT_S)
    yield producer
    producer.purge()


def listed(output: str) -> list[dict[str, Any]]:
    rows: list[dict[str, Any]] = json.loads(output)
    return rows


def test_open_transaction_is_listed_and_described(millstream: Run, producer: Producer, topic: str) -> None:
    (row,) = listed(millstream(f"transactions list --transactional-id-pattern {topic} --json"))
    described = json.loads(millstream(f"transactions describe {topic} --json"))

    assert (row["transactional_id"], row["state"]) == (topic, "Ongoing")
    assert (described["state"], described["partitions"]) == ("Ongoing", [f"{topic}-0"])
    assert described["producer_id"] == row["producer_id"]


def test_describe_fails_when_the_transactional_id_is_unknown(millstream: Run) -> None:
    assert "transactional id absent does not exist" in millstream("transactions describe absent", code=1)


def test_transaction_is_not_hanging_when_its_coordinator_lists_it(
    millstream: Run, producer: Producer, topic: str
) -> None:
    assert listed(millstream(f"transactions find-hanging {topic} --max-transaction-timeout 0 --json")) == []


def test_abort_ends_the_transaction_that_starts_at_the_offset(millstream: Run, producer: Producer, topic: str) -> None:
    # Offsets 0 and 2 are records, 1 and 3 are markers.
    assert "no open transaction that starts at offset 2" in millstream(
        f"transactions abort --topic {topic} --partition 0 --start-offset 2", code=1
    )
    millstream(f"transactions abort --topic {topic} --partition 0 --start-offset 4")
    assert "no open transaction" in millstream(f"transactions abort {topic} -p 0 --start-offset 4", code=1)


@pytest.mark.parametrize("group", ["", " --group {topic}"], ids=["without group", "with group"])
def test_consume_omits_aborted_and_open_transactions_when_reading_committed(
    millstream: Run, producer: Producer, topic: str, group: str
) -> None:
    assert millstream(f"consume {topic} --isolation-level read_uncommitted") == "committed\naborted\nopen\n"
    command = f"consume {topic}" + group.format(topic=topic)
    assert millstream(command) == "committed\n"


def test_find_hanging_mentions_transactions_that_are_only_open(broker, producer, topic, capfd):
    assert run(["transactions", "find-hanging", topic, "-b", broker.bootstrap]) == 0

    assert f"Transactions are open in {topic}-0." in capfd.readouterr().err


@pytest.mark.parametrize("option", [["--group", "behind-a-transaction"], ["--timeout-ms", "1"]])
def test_consume_reports_an_open_transaction_in_a_group_and_while_it_waits(broker, producer, topic, capfd, option):
    assert run(["consume", topic, *option, "-b", broker.bootstrap]) == 0

    assert "hides the last records of 1 partition" in capfd.readouterr().err


def test_consume_reports_that_an_open_transaction_hides_records(
    broker: BrokerProcess, producer: Producer, topic: str, capfd: pytest.CaptureFixture[str]
) -> None:
    """Otherwise, a copy of the topic would seem to be complete."""
    command = ["consume", topic, "-b", broker.bootstrap]
    run(command)
    assert "hides the last records of 1 partition" in capfd.readouterr().err

    producer.commit_transaction(TIMEOUT_S)
    while capfd.readouterr().out != "committed\nopen\n":  # until the marker is written
        run(command)
    run(command)
    assert "hides" not in capfd.readouterr().err
