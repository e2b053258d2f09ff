"""`millstream records delete` and `millstream topics empty`."""

from __future__ import annotations

import io
import json
import re
from pathlib import Path
from typing import Any

import pytest
from support.processes.broker_process import BrokerProcess

from millstream.broker.client.connection import Connection
from millstream.broker.client.offsets import commit_offsets, list_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected
from millstream.protocol.messages.list_offsets import EARLIEST, ListOffsetsRequest

pytestmark = pytest.mark.slow

PARTITIONS = 2


@pytest.fixture
def topic(broker: BrokerProcess, request: pytest.FixtureRequest) -> str:
    """10 records in each partition. Their timestamps are 1000 ms apart."""
    name = f"t{abs(hash(request.node.name))}"
    assert run(["topics", "create", name, "--partitions", str(PARTITIONS), "-b", broker.bootstrap]) == 0
    with connected(broker.bootstrap) as client:
        producer = Producer(client, name)
        for partition in range(PARTITIONS):
            for number in range(10):
                producer.add(None, b"%d" % number, [], partition=partition, timestamp=1_700_000_000_000 + number * 1000)
        producer.flush()
    return name


def first_offsets(broker: BrokerProcess, topic: str) -> list[int]:
    with connected(broker.bootstrap) as client:
        wanted = [(topic, partition) for partition in range(PARTITIONS)]
        return [found.offset for _, found in sorted(list_offsets(client, wanted, EARLIEST).items())]


def test_records_are_only_deleted_after_a_confirmation(
    broker: BrokerProcess, topic: str, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    command = ["records", "delete", f"{topic}:1", "--to-offset", "4", "-b", broker.bootstrap]
    monkeypatch.setattr("sys.stdin", io.StringIO("yes\n"))
    assert run(command) == 1
    assert "add --yes" in capfd.readouterr().err
    assert run([*command, "--dry-run"]) == 0
    assert first_offsets(broker, topic) == [0, 0]

    monkeypatch.setattr("sys.stdin", io.StringIO("delete records\n"))
    assert run(command) == 0
    assert first_offsets(broker, topic) == [0, 4]
    assert f"{topic} will lose the messages of 4 offsets in 1 partition." in capfd.readouterr().err


@pytest.mark.parametrize(
    ("arguments", "first"),
    [
        (["--to-datetime", "@1700000002500"], [3, 3]),
        (["--to-datetime", "2030-01-01"], [10, 10]),
        (["--to-offset", "0"], [0, 0]),
    ],
)
def test_records_before_a_time_are_deleted(
    arguments: list[str], first: list[int], broker: BrokerProcess, topic: str
) -> None:
    assert run(["records", "delete", topic, *arguments, "--yes", "-b", broker.bootstrap]) == 0
    assert first_offsets(broker, topic) == first


def test_record_that_arrives_after_the_search_for_a_time_is_kept(
    broker: BrokerProcess, topic: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    send = Connection.send

    def send_and_produce(self: Connection, request: Any, *arguments: Any, **options: Any) -> Any:
        response = send(self, request, *arguments, **options)
        if isinstance(request, ListOffsetsRequest) and request.topics[0].partitions[0].timestamp >= 0:
            with connected(broker.bootstrap) as client:
                producer = Producer(client, topic)
                producer.add(None, b"new", [], partition=0, timestamp=1_700_000_200_000)
                producer.flush()
        return response

    with monkeypatch.context() as context:
        context.setattr(Connection, "send", send_and_produce)
        command = ["records", "delete", topic, "--to-datetime", "@1700000100000", "--yes", "-b", broker.bootstrap]
        assert run(command) == 0
    assert first_offsets(broker, topic) == [10, 10]


def test_file_of_kafkas_tool_is_executed_without_a_question(broker: BrokerProcess, topic: str, tmp_path: Path) -> None:
    file = tmp_path / "offsets.json"

    def delete(*offsets: Any) -> int:
        rows = [{"topic": topic, "partition": number, "offset": offset} for number, offset in enumerate(offsets)]
        file.write_text(json.dumps({"version": 1, "partitions": rows}))
        return run(["records", "delete", "--offset-json-file", str(file), "-b", broker.bootstrap])

    assert delete(3, 11) == 1
    assert delete(3, "4") == 2
    assert delete(3, -2) == 2
    assert first_offsets(broker, topic) == [0, 0]
    assert delete(3, -1) == 0
    assert first_offsets(broker, topic) == [3, 10]


def test_empty_topic_keeps_its_offsets(broker: BrokerProcess, topic: str, capfd: pytest.CaptureFixture[str]) -> None:
    capfd.readouterr()
    assert run(["topics", "empty", topic, "--yes", "--json", "-b", broker.bootstrap]) == 0
    assert [row["records"] for row in json.loads(capfd.readouterr().out)["partitions"]] == [10, 10]
    assert first_offsets(broker, topic) == [10, 10]


@pytest.mark.parametrize("option", ["--dry-run", "--yes"])
@pytest.mark.parametrize("command", ["topics empty", "records delete --to-offset 1"])
def test_compacted_topic_is_refused_before_anything_is_deleted(
    command: str, option: str, broker: BrokerProcess, topic: str, capfd: pytest.CaptureFixture[str]
) -> None:
    server, compacted = ["-b", broker.bootstrap], f"{topic}-compacted"
    run(["topics", "create", compacted, "-p", "1", "-c", "cleanup.policy=compact", *server])
    with connected(broker.bootstrap) as client:
        producer = Producer(client, compacted)
        producer.add(b"a", b"1", [])
        producer.flush()
    arguments = [*command.split(), topic, compacted, option, *server]

    assert run(arguments) == 1

    output = capfd.readouterr()
    assert (output.out, first_offsets(broker, topic)) == ("", [0, 0])
    assert "POLICY_VIOLATION" in output.err
    (advice,) = re.findall("`millstream (configs alter .*?)`", output.err)
    assert run([*advice.split(), *server]) == 0
    assert run(arguments) == 0


def test_dry_run_refuses_an_internal_topic(
    broker: BrokerProcess, topic: str, capfd: pytest.CaptureFixture[str]
) -> None:
    with connected(broker.bootstrap) as client:
        commit_offsets(client, "readers", {(topic, 0): 1})

    assert run(["topics", "empty", "__consumer_offsets", "--dry-run", "-b", broker.bootstrap]) == 1

    assert "__consumer_offsets is an internal topic" in capfd.readouterr().err


def test_offset_after_the_end_of_a_partition_is_refused_with_the_others(
    broker: BrokerProcess, topic: str, capfd: pytest.CaptureFixture[str]
) -> None:
    assert run(["records", "delete", f"{topic}:0", "--to-offset", "10", "--yes", "-b", broker.bootstrap]) == 0
    with connected(broker.bootstrap) as client:
        producer = Producer(client, topic)
        producer.add(None, b"more", [], partition=1)
        producer.flush()

    assert run(["records", "delete", topic, "--to-offset", "11", "--yes", "-b", broker.bootstrap]) == 1

    assert f"{topic}-0 ends at the offset 10" in (error := capfd.readouterr().err)
    assert f"{topic}:1" in error
    assert first_offsets(broker, topic) == [10, 0]
