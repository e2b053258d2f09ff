"""The client commands against a running broker."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.group_members import Members

from millstream import __version__
from millstream.broker.client.configs import describe_many_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.client.offsets import commit_offsets
from millstream.broker.client.producer import Producer
from millstream.broker.client.reassignments import reassign
from millstream.broker.config.group_configs import PAUSE
from millstream.broker.record_files.lines import Lines
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.options import connected
from millstream.broker.tools.cli.records.line_import import LineImport
from millstream.protocol import KafkaError
from millstream.protocol.config_numbers import ResourceType

Run = Callable[..., Any]


@pytest.fixture
def millstream(broker: BrokerProcess, capfd: pytest.CaptureFixture[str]) -> Run:
    """Runs a command and checks its exit code. Returns stdout (parsed if it is JSON), or stderr if `code` is not 0."""

    def call(*arguments: str, code: int = 0) -> Any:
        capfd.readouterr()
        command, rest = _split(arguments)
        exit_code = run([*command, "-b", broker.bootstrap, *rest])
        output = capfd.readouterr()
        assert exit_code == code, output.err
        if code:
            return output.err
        return json.loads(output.out) if "--json" in arguments and "consume" not in arguments else output.out

    return call


def _split(arguments: tuple[str, ...]) -> tuple[list[str], list[str]]:
    """The command with its subcommand, and the other arguments."""
    count = 1 if arguments[0] in ("produce", "consume", "offsets") else 2
    return list(arguments[:count]), list(arguments[count:])


@pytest.fixture
def lines(tmp_path: Path) -> Callable[..., str]:
    """Writes lines to a file and returns its path."""

    def write(*texts: str) -> str:
        path = tmp_path / "lines.txt"
        path.write_text("".join(f"{text}\n" for text in texts))
        return str(path)

    return write


def test_topic_is_created_altered_and_deleted(millstream: Run) -> None:
    millstream("topics", "create", "life", "-p", "2", "-c", "retention.ms=1000")
    assert {"topic": "life", "partitions": 2, "replicas": 1, "internal": False} in millstream(
        "topics", "list", "--json"
    )

    millstream("topics", "alter", "life", "--partitions", "3")
    (described,) = millstream("topics", "describe", "life", "--json")
    assert described["configs"] == {"retention.ms": "1000"}
    assert [partition["leader"] for partition in described["partitions"]] == [1, 1, 1]

    millstream("topics", "delete", "life")
    assert "topic life does not exist" in millstream("topics", "describe", "life", code=1)


def test_existing_topic_is_an_error_without_if_not_exists(millstream: Run) -> None:
    millstream("topics", "create", "twice")
    assert "TOPIC_ALREADY_EXISTS" in millstream("topics", "create", "twice", code=1)
    assert millstream("topics", "create", "twice", "--if-not-exists", "--json") == {
        "topic": "twice",
        "created": False,
    }


def test_node_that_does_not_exist_cannot_be_drained(millstream: Run) -> None:
    assert "there is no node 77; the available nodes are: 1" in millstream("partitions", "drain", "77", code=1)


def test_validate_only_creates_no_topic(millstream: Run) -> None:
    millstream("topics", "create", "maybe", "--validate-only")
    assert "topic maybe does not exist" in millstream("topics", "describe", "maybe", code=1)
    refused = millstream("topics", "create", "maybe", "--validate-only", "-c", "retention.mss=1", code=1)
    assert "did you mean retention.ms?" in refused


def test_delete_removes_existing_topics_when_another_is_missing(millstream: Run) -> None:
    millstream("topics", "create", "doomed")
    assert "absent" in millstream("topics", "delete", "absent", "doomed", code=1)
    assert "topic doomed does not exist" in millstream("topics", "describe", "doomed", code=1)
    millstream("topics", "delete", "absent", "--if-exists")


def test_similar_topic_is_named_when_the_one_to_delete_is_missing(millstream: Run) -> None:
    millstream("topics", "create", "invoices")
    assert "Did you mean invoices?" in millstream("topics", "delete", "invocies", code=1)


def test_unknown_setting_is_not_taken_for_a_default(
    millstream: Run, broker: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    millstream("topics", "create", "described")
    capfd.readouterr()
    assert run(["configs", "describe", "topic", "described", "--key", "retention.mss", "-b", broker.bootstrap]) == 0
    assert capfd.readouterr().err == "There is no setting retention.mss.\n"


def test_missing_topic_is_named_once(millstream: Run) -> None:
    error = millstream("configs", "describe", "topic", "nowhere", code=1)
    assert error == "millstream: topic nowhere does not exist (UNKNOWN_TOPIC_OR_PARTITION)\n"


def test_node_that_is_named_twice_gets_one_replica(millstream: Run) -> None:
    millstream("topics", "create", "crowded")
    refused = millstream("partitions", "move", "crowded", "--to", "1,1", "--replicas", "2", code=1)
    assert "needs 2 nodes" in refused


def test_name_of_a_broker_with_other_digits_is_refused(millstream: Run, broker: BrokerProcess) -> None:
    assert "named by its id" in millstream("configs", "describe", "broker", "\u00b2", code=2)
    with connected(broker.bootstrap) as client, pytest.raises(KafkaError, match="broker \u00b2"):
        describe_many_configs(client, ResourceType.BROKER, ["\u00b2"])


def test_topic_configs_are_described_and_altered(millstream: Run) -> None:
    millstream("topics", "create", "set")
    assert millstream("configs", "describe", "topic", "set", "--json") == []

    millstream("configs", "alter", "topic", "set", "--set", "retention.ms=5", "--append", "cleanup.policy=compact")
    described = millstream("configs", "describe", "topic", "set", "--json")
    assert {one["name"]: (one["value"], one["source"]) for one in described} == {
        "retention.ms": ("5", "topic"),
        "cleanup.policy": ("delete,compact", "topic"),
    }

    millstream("configs", "alter", "topic", "set", "--delete", "retention.ms", "--subtract", "cleanup.policy=delete")
    (left,) = millstream("configs", "describe", "topic", "set", "--json")
    assert (left["name"], left["value"]) == ("cleanup.policy", "compact")
    assert "INVALID_CONFIG" in millstream("configs", "alter", "topic", "set", "--set", "retention.ms=x", code=1)
    assert {"kind": "topic", "name": "set"} in millstream("configs", "list", "--json")


def test_produced_lines_are_consumed_from_each_start_position(millstream: Run, lines: Callable[..., str]) -> None:
    millstream("topics", "create", "words")
    path = lines("one", "two", "", "three")

    produced = millstream("produce", "words", "--file", path, "--json")

    assert (produced["records"], produced["bytes"]) == (4, 11)
    assert millstream("consume", "words") == "one\ntwo\n\nthree\n"
    assert millstream("consume", "words", "--max-messages", "2") == "one\ntwo\n"
    assert millstream("consume", "words", "--from", "-1") == "three\n"
    assert millstream("consume", "words", "--from", "1", "-n", "1") == "two\n"
    assert millstream("consume", "words", "--from", "end") == ""
    assert millstream("consume", "words", "--from", "@0", "-n", "1") == "one\n"


@pytest.mark.parametrize(
    ("codec", "acks"), [("none", "all"), ("gzip", "0"), ("snappy", "1"), ("lz4", "all"), ("zstd", "1")]
)
def test_records_are_consumed_with_every_compression_and_acks(
    millstream: Run, lines: Callable[..., str], codec: str, acks: str, request: pytest.FixtureRequest
) -> None:
    topic = f"codec-{codec}-{acks}"
    millstream("topics", "create", topic)
    wanted = [f"line {number}" for number in range(100)]
    millstream("produce", topic, "--file", lines(*wanted), "-z", codec, "--acks", acks)
    assert millstream("consume", topic, "--follow", "-n", "100").splitlines() == wanted


def test_produce_fails_when_records_with_acks_0_are_refused(millstream: Run, lines: Callable[..., str]) -> None:
    millstream("topics", "create", "needs-keys", "-c", "cleanup.policy=compact")

    assert "records may be missing" in millstream("produce", "needs-keys", "-f", lines("x"), "--acks", "0", code=1)


@pytest.mark.parametrize(
    ("rate", "wait", "said"),
    [(10**9, "60", "Produced 1 record"), pytest.param(100, "8", "may not be written", marks=pytest.mark.exhaustive)],
)
def test_produce_with_acks_0_warns_only_when_the_broker_does_not_answer(start_broker, lines, capfd, rate, wait, said):
    address = ["-b", start_broker().bootstrap]
    assert run(["topics", "create", "orders", *address]) == 0
    assert run(["quotas", "set", f"producer_byte_rate={rate}", "--client-defaults", *address]) == 0
    capfd.readouterr()

    assert run(["produce", "orders", "-f", lines("x" * 50_000), "--acks", "0", "--timeout", wait, *address]) == 0

    assert said in capfd.readouterr().err.splitlines()[0]


def test_import_continues_at_the_line_whose_schema_could_not_be_read(
    broker: BrokerProcess, capfd: pytest.CaptureFixture[str]
) -> None:
    def blocks():
        yield Lines([1], [b"first"], 1), NewRecords.of([NewRecord(1, None, b"first")])
        raise ClientError("the registry does not answer")

    with connected(broker.bootstrap) as client, pytest.raises(ClientError):
        LineImport(Producer(client, "stopped-import")).write(blocks(), lambda size: None)

    assert capfd.readouterr().err.endswith("add --skip-lines 1\n")


def test_produce_writes_keys_headers_and_tombstones(millstream: Run, lines: Callable[..., str]) -> None:
    path = lines("a:1", "b:", "a:2:3")
    millstream("produce", "keyed", "-f", path, "-K", ":", "-H", "source=test", "--tombstones")

    shown = [json.loads(line) for line in millstream("consume", "keyed", "--json").splitlines()]

    assert [(one["key"], one["value"]) for one in shown] == [("a", "1"), ("b", None), ("a", "2:3")]
    assert all(one["headers"] == [{"key": "source", "value": "test"}] for one in shown)
    assert "has no key separator ':'" in millstream("produce", "keyed", "-f", lines("keyless"), "-K", ":", code=1)


def test_records_with_the_same_key_go_to_the_same_partition(millstream: Run, lines: Callable[..., str]) -> None:
    millstream("topics", "create", "spread", "-p", "4")
    millstream(
        "produce", "spread", "-f", lines(*(f"{key}:{number}" for number in range(3) for key in "abcdefgh")), "-K", ":"
    )

    shown = [json.loads(line) for line in millstream("consume", "spread", "--json").splitlines()]

    partitions_of_key: dict[str, set[int]] = {}
    for one in shown:
        partitions_of_key.setdefault(one["key"], set()).add(one["partition"])
    assert len(partitions_of_key) == 8
    assert all(len(partitions) == 1 for partitions in partitions_of_key.values())
    assert len({partition for (partition,) in partitions_of_key.values()}) > 1


def test_offsets_shows_range_or_offset_at_a_time(millstream: Run, lines: Callable[..., str]) -> None:
    millstream("topics", "create", "bounds", "-p", "2")
    millstream("produce", "bounds", "-f", lines("x", "y"), "--partition", "1")

    rows = millstream("offsets", "bounds", "--json")
    assert [(row["partition"], row["earliest"], row["latest"]) for row in rows] == [(0, 0, 0), (1, 0, 2)]
    (row,) = millstream("offsets", "bounds:1", "--at", "@0", "--json")
    assert row["offset"] == 0
    for day in ("2999-01-01", "29990101"):
        (row,) = millstream("offsets", "bounds:1", "--at", day, "--json")
        assert row["offset"] == -1
    (row,) = millstream("offsets", "bounds:1", "--at", "max-timestamp", "--json")
    assert row["timestamp"] > 0
    assert "topic nowhere does not exist" in millstream("offsets", "nowhere", code=1)


def test_group_resumes_at_its_committed_offset(millstream: Run, lines: Callable[..., str]) -> None:
    millstream("topics", "create", "resumed")
    millstream("produce", "resumed", "-f", lines("one", "two", "three"))

    assert millstream("consume", "resumed", "-g", "resumer", "-n", "2") == "one\ntwo\n"
    (described,) = millstream("groups", "describe", "resumer", "--json")
    assert (described["state"], described["lag"]) == ("Empty", 1)
    assert millstream("consume", "resumed", "-g", "resumer") == "three\n"
    assert millstream("consume", "resumed", "-g", "resumer") == ""
    assert "resumer" in [row["group"] for row in millstream("groups", "list", "--json")]


def test_rows_of_a_group_add_up_to_its_lag_when_a_partition_has_no_commit(
    millstream: Run, broker: BrokerProcess, lines: Callable[..., str]
) -> None:
    millstream("topics", "create", "summed", "-p", "2")
    for partition in "01":
        millstream("produce", "summed", "-p", partition, "-f", lines("one", "two", "three"))
    with connected(broker.bootstrap) as client:
        commit_offsets(client, "summer", {("summed", 1): 1})

    state, _, *rows = millstream("groups", "describe", "summer").splitlines()

    assert state.endswith("lag 5")
    assert [row.split()[1:5] for row in rows] == [["0", "-", "3", "3"], ["1", "1", "3", "2"]]


def test_group_offsets_change_only_with_execute(millstream: Run, lines: Callable[..., str]) -> None:
    millstream("topics", "create", "reset")
    millstream("produce", "reset", "-f", lines("one", "two", "three"))
    millstream("consume", "reset", "-g", "resetter")

    def after(*how: str) -> int:
        (row,) = millstream("groups", "reset-offsets", "resetter", "--all-topics", *how, "--json")["offsets"]
        return int(row["after"])

    assert after("--to-earliest") == 0
    assert after("--to-latest") == 3
    assert after("--to-offset", "2") == 2
    assert after("--to-offset", "99") == 3
    assert after("--shift-by", "-1") == 2
    assert after("--shift-by", "-9") == 0
    assert after("--to-datetime", "@0") == 0
    assert after("--to-datetime", "2999-01-01") == 3
    assert millstream("consume", "reset", "-g", "resetter") == "", "a dry run changes nothing"

    millstream("groups", "reset-offsets", "resetter", "-t", "reset:0", "--to-offset", "1", "--execute")
    assert millstream("consume", "reset", "-g", "resetter") == "two\nthree\n"


def test_group_and_its_offsets_are_deleted(millstream: Run, lines: Callable[..., str]) -> None:
    millstream("topics", "create", "forgotten")
    millstream("produce", "forgotten", "-f", lines("one"))
    millstream("consume", "forgotten", "-g", "forgetter")

    millstream("groups", "delete-offsets", "forgetter", "-t", "forgotten")
    assert millstream("groups", "describe", "forgetter").endswith("lag unknown\n")
    assert millstream("groups", "describe", "forgetter", "--json")[0]["lag"] is None
    assert millstream("consume", "forgotten", "-g", "forgetter") == "one\n"

    millstream("groups", "delete", "forgetter")
    assert "GROUP_ID_NOT_FOUND" in millstream("groups", "describe", "forgetter", code=1)
    assert "GROUP_ID_NOT_FOUND" in millstream("groups", "delete", "forgetter", code=1)


def test_share_group_is_created_moved_and_deleted(millstream: Run, lines: Callable[..., str]) -> None:
    millstream("topics", "create", "queue")
    millstream("produce", "queue", "-f", lines("one", "two", "three"))

    millstream("groups", "reset-offsets", "workers", "--share", "-t", "queue", "--to-offset", "1", "--execute")
    (described,) = millstream("groups", "describe", "workers", "--json")
    assert (described["protocol_type"], described["state"], described["lag"]) == ("share", "Empty", 2)
    [row] = described["offsets"]
    assert (row["topic"], row["partition"], row["start"], row["lag"], row["clients"]) == ("queue", 0, 1, 2, None)
    assert (row["waiting_dead_letters"], row["problem"]) == (0, None)
    millstream("groups", "reset-offsets", "workers", "--all-topics", "--to-latest", "--execute")
    assert "START" in millstream("groups", "describe", "workers")
    assert millstream("groups", "describe", "workers", "--json")[0]["lag"] == 0

    assert "whole topics" in millstream("groups", "delete-offsets", "workers", "-t", "queue:0", code=1)
    millstream("groups", "delete-offsets", "workers", "-t", "queue")
    assert millstream("groups", "describe", "workers", "--json")[0]["offsets"] == []
    millstream("groups", "delete", "workers")
    assert "GROUP_ID_NOT_FOUND" in millstream("groups", "describe", "workers", code=1)


def test_group_with_members_is_not_deleted(millstream: Run, broker: BrokerProcess) -> None:
    millstream("topics", "create", "busy")
    with Members(broker.bootstrap, "busy", "busy", group_protocol="consumer") as members:
        members.join("reader")
        members.until(lambda: members.cover(1))

        assert "group busy has members: stop them first" in millstream("groups", "delete", "busy", code=1)


def test_cluster_shows_brokers_and_api_versions(millstream: Run, broker: BrokerProcess) -> None:
    described = millstream("cluster", "describe", "--json")
    assert described["controller_id"] == 1
    assert [f"{one['host']}:{one['port']}" for one in described["brokers"]] == [broker.bootstrap]
    assert described["brokers"][0]["version"] == __version__

    served = {row["api"]: (row["min"], row["max"]) for row in millstream("cluster", "api-versions", "--json")}
    assert served["PRODUCE"] == (0, 13)
    assert "broker 9 does not exist" in millstream("cluster", "api-versions", "--node", "9", code=1)


def test_table_is_plain_text_when_stdout_is_no_terminal(millstream: Run) -> None:
    millstream("topics", "create", "plain", "-p", "2")
    heading, *rows = millstream("topics", "list").splitlines()
    assert heading.split() == ["TOPIC", "PARTITIONS", "REPLICAS"]
    assert ["plain", "2", "1"] in [row.split() for row in rows]


def test_missing_partition_is_reported_without_retries(millstream: Run, lines: Callable[..., str]) -> None:
    """Regression: it was retried like a partition without a leader."""
    millstream("topics", "create", "narrow", "-p", "3")
    assert "narrow has no partition 7; it has partitions 0 to 2" in millstream("consume", "narrow", "-p", "7", code=1)
    assert "narrow has no partition 3" in millstream("produce", "narrow", "-p", "3", "-f", lines("x"), code=1)
    assert "narrow has no partition 9" in millstream("offsets", "narrow:9", code=1)


def test_topic_is_created_automatically_when_producing_to_one_partition(
    millstream: Run, lines: Callable[..., str]
) -> None:
    millstream("produce", "fresh", "-p", "0", "-f", lines("x"))
    assert millstream("consume", "fresh") == "x\n"


def test_running_node_is_not_removed_from_the_cluster(millstream: Run) -> None:
    assert "stop it first" in millstream("cluster", "unregister", "1", code=1)


@pytest.mark.parametrize(
    ("command", "said"),
    [
        ("configs describe topic idle -k retention.ms -k retention.msec", "There is no setting retention.msec."),
        ("partitions cancel idle", "None of these partitions is moving."),
    ],
)
def test_command_says_which_name_had_no_effect(
    millstream: Run, broker: BrokerProcess, capfd: pytest.CaptureFixture[str], command: str, said: str
) -> None:
    millstream("topics", "create", "idle", "--if-not-exists")

    assert run([*command.split(), "-b", broker.bootstrap]) == 0
    assert capfd.readouterr().err == f"{said}\n"


def test_only_a_group_that_exists_or_is_paused_is_resumed(millstream: Run) -> None:
    assert "there is no share group early" in millstream("groups", "resume", "early", code=1)

    millstream("configs", "alter", "group", "early", "--set", f"{PAUSE}=true")
    millstream("groups", "resume", "early")


def test_refused_move_says_that_the_others_were_started(millstream: Run, broker: BrokerProcess) -> None:
    millstream("topics", "create", "half-moved", "-p", "2")

    with connected(broker.bootstrap) as client, pytest.raises(KafkaError, match="has made 1 of the 2 changes"):
        reassign(client, {("half-moved", 0): [1], ("half-moved", 1): [9]})
