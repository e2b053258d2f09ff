"""Options of Kafka's own command-line tools."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.boxed_text import unwrapped
from support.processes.broker_process import BrokerProcess

from millstream.broker.metadata import NEWEST_LEVEL
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.other_tools.kafka_cli_compat import (
    translate_action,
    translate_options,
    with_own_command,
)
from millstream.broker.tools.cli.other_tools.other_names import known_command


@pytest.mark.parametrize(
    ("command", "arguments", "translated"),
    [
        ("consume", "--topic orders --from-beginning", "orders --from beginning"),
        ("consume", "--topic=orders --offset latest --partition 0", "orders --from latest --partition 0"),
        ("consume", "orders --property print.key=true", "--console-property=print.key=true orders"),
        ("consume", "orders --value-deserializer org.x.StringDeserializer --num 2", "orders --max-messages 2"),
        ("offsets", "--broker-list host:1 --topic orders --time -1", "--bootstrap-server host:1 orders --at -1"),
        ("records delete", "orders --offset 5", "orders --to-offset 5"),
        ("consume", "--broker-list host:1 orders -- --topic", "--bootstrap-server host:1 orders -- --topic"),
        ("produce", "--topic orders --property parse.key=true", "--key-separator \t orders"),
        (
            "produce",
            "orders --property key.separator=: --property parse.key=true",
            "--key-separator : orders",
        ),
        ("produce", "orders --property key.separator=:", "orders"),
        ("produce", "--topic orders --producer.config c.properties", "--command-config=c.properties orders"),
        ("consume", "--topic orders --consumer.config=c.properties", "--command-config=c.properties orders"),
        (
            "produce",
            "orders --compression-codec lz4 --request-required-acks -1",
            "orders --compression lz4 --acks all",
        ),
        ("consume", "-C -t orders -o beginning -e -c 5", "orders -o beginning --max-messages 5"),
        ("produce", "-P -t orders -z lz4", "-P orders -z lz4"),
        ("produce", "-Pt orders a --acks 1 b -p -1", "-P orders --value-file a --acks 1 --value-file b"),
        ("produce", "-P -l -t orders -K: a -Xcompression.codec=lz4", "--compression=lz4 -P orders -K : --file a"),
        ("produce", "-P orders -l a", "-P orders --file a"),
        ("consume", "-Ceq -f -t orders -X sasl.username=a", "-f orders -X sasl.username=a"),
        ("consume", "-C -t orders -c5 -K:", "orders --max-messages 5 --format key-value -K :"),
        (
            "consume",
            "-t orders -f %k=%s -s value=avro -r h:1 -o s@17 -q",
            "--times-as-positions orders --format %k=%s -r h:1 -o @17",
        ),
        ("consume", "orders --use-schema-registry=value --schema-registry=h:1", "orders --schema-registry=h:1"),
        ("consume", "orders -f --json", "orders -f --json"),
        ("consume", "-f orders", "-f orders"),
        ("consume", "orders --property schema.registry.url=http://h:1", "--schema-registry http://h:1 orders"),
        (
            "consume",
            "orders --consumer-property group.id=g --command-property=auto.offset.reset=earliest",
            "--from=beginning --group=g orders",
        ),
        ("produce", "orders --producer-property linger.ms=5 --producer-property acks=-1", "--acks=all orders"),
        ("produce", "orders --property value.schema.id=7", "--schema-id 7 orders"),
        ("topics create", "--topic orders --partitions 3", "orders --partitions 3"),
        ("groups reset-offsets", "--group g --topic t:0 --execute", "g --topic t:0 --execute"),
        ("groups describe", "--group g --members --verbose", "g --members"),
        ("records delete", "--offset-json-file f", "--yes --file f"),
        ("quotas list", "--entity-type users --entity-name a --entity-type clients", "--user a"),
        (
            "quotas set",
            "--add-config x=1 --entity-type users --entity-type clients --entity-name a --entity-default",
            "x=1 --user a --client-defaults",
        ),
        ("serve", "server.properties --override a=b", "--config server.properties --set a=b"),
        ("serve", "--data d", "--data d"),
        ("configs alter", "--topic orders --add-config a=1,b=[2,3]", "topic orders --set a=1 --set b=2,3"),
        ("configs describe", "--entity-type brokers --entity-default", "broker"),
        ("configs describe", "topic orders", "topic orders"),
        ("partitions elect-leaders", "--election-type UNCLEAN --topic t --partition 0", "t:0 --unclean --yes"),
        ("features upgrade", "--dry-run --feature a=2", "--execute a=2 --dry-run"),
        (
            "features upgrade",
            "--release-version 4.1",
            "--execute metadata.version=27 transaction.version=2 group.version=1",
        ),
        (
            "features upgrade",
            "--release-version 4.2",
            "--execute metadata.version=29 transaction.version=2 group.version=1 share.version=1 streams.version=1",
        ),
        (
            "features upgrade",
            "--release-version 4.3",
            "--execute metadata.version=30 transaction.version=2 group.version=1 share.version=2 streams.version=1",
        ),
        (
            "features upgrade",
            "--release-version 4.4",
            f"--execute metadata.version={NEWEST_LEVEL} transaction.version=2 group.version=1 share.version=2 "
            "streams.version=1",
        ),
        ("features downgrade", "--feature a", "--execute a=0"),
        ("features upgrade", "a=2", "a=2"),
    ],
)
def test_kafka_options_are_translated(command: str, arguments: str, translated: str) -> None:
    assert translate_options(command, arguments.split(" ")) == translated.split(" ")


@pytest.mark.parametrize(
    ("group", "arguments", "translated"),
    [
        ("topics", "--bootstrap-server host:1 --list", "list --names --bootstrap-server host:1"),
        ("quorum", "--bootstrap-server host:1 describe --status", "describe --bootstrap-server host:1 --status"),
        ("cluster", "cluster-id --bootstrap-server host:1", "id --bootstrap-server host:1"),
        ("transactions", "describe list", "describe list"),
        ("partitions", "move orders --to 1 --execute", "move orders --to 1 --execute"),
    ],
)
def test_action_of_kafkas_tool_becomes_a_subcommand(group: str, arguments: str, translated: str) -> None:
    assert translate_action(group, arguments.split(" ")) == translated.split(" ")


@pytest.mark.parametrize(
    ("arguments", "command"),
    [
        ("configs --alter --entity-type users --entity-name a --add-config producer_byte_rate=1", "quotas"),
        ("configs --alter --entity-name a --delete-config SCRAM-SHA-256", "users"),
        ("configs --describe --client c", "quotas"),
        ("configs --alter --entity-type=users --add-config SCRAM-SHA-256=[password=x]", "users"),
        ("configs --describe --entity-type topics", "configs"),
        ("topics --describe --client c", "topics"),
    ],
)
def test_quotas_and_passwords_of_kafka_configs_have_their_own_commands(arguments: str, command: str) -> None:
    first, *rest = with_own_command(arguments.split(" "))
    assert [first, *rest] == [command, *arguments.split(" ")[1:]]


@pytest.mark.parametrize(
    ("typed", "command"),
    [
        ("-C -t orders -e", "consume -C -t orders -e"),
        ("-b host:1 -P -t orders", "produce -P -t orders -b host:1"),
        ("-L -J", "topics list --json"),
        ("-L -t orders -b host:1", "topics describe orders -b host:1"),
        ("-Q -t orders:0:-1", "offsets orders:0 --at -1"),
        ("-G billing orders", "consume -C orders --follow --group billing"),
        ("-q -G billing orders", "consume -C -q orders --follow --group billing"),
        ("-L -X client.id=a -X bootstrap.servers=host:1", "topics list -b host:1"),
        ("topic consume orders", "consume orders"),
        ("group ls", "groups list"),
        ("brokers", "cluster describe"),
        ("node list --json", "cluster describe --json"),
        ("topic list --brokers host:1", "topics list --bootstrap-server host:1"),
        ("topic list --brokers=host:1", "topics list --bootstrap-server=host:1"),
        ("cluster run -- test --brokers", "cluster run -- test --brokers"),
        ("kafka-topics --version", "--version"),
        ("kafka-broker-api-versions --bootstrap-server a:1 --version", "--version"),
        ("kafka-topics --version --list", "--version"),
        ("kafka-topics describe -- --version", "topics describe -- --version"),
        ("kafka-topics.sh --list", "topics --list"),
        ("kafka-delete-records --offset-json-file f", "records delete --offset-json-file f"),
        (
            "kafka-avro-console-consumer --property schema.registry.url=h",
            "consume --avro-json --property schema.registry.url=h",
        ),
        ("kafka-protobuf-console-producer --topic t -r h", "produce --topic t -r h"),
        ("kafka-json-schema-console-consumer --help", "consume --help"),
        ("offsets ls", "offsets ls"),
        ("help topics create", "topics create --help"),
        ("-b host:1 cluster run -- npm -b", "cluster run -b host:1 -- npm -b"),
        ("--version", "--version"),
        ("topics list", "topics list"),
    ],
)
def test_commands_of_other_tools_are_known(typed: str, command: str) -> None:
    assert known_command(typed.split(" ")) == command.split(" ")


@pytest.mark.parametrize(
    ("typed", "instead"),
    [
        ("topic alter-config orders --set a=1", "millstream configs alter topic orders"),
        ("topics trim-prefix orders -o 5", "millstream records delete orders --to-offset"),
        ("group seek billing --to start", "millstream groups reset-offsets"),
        ("start", "millstream serve"),
        ("cluster status", "millstream cluster health"),
        ("users set alice --password x", "standard input"),
        ("topics --alter --topic t --config a=1", "millstream configs alter topic"),
        ("records delete orders --partition 0", "orders:0"),
        ("consume orders --value-deserializer org.x.UUIDDeserializer", "value_base64"),
        (r"topic produce orders -f %k:%v\n", "use -K: for lines with a key"),
        (r"topic produce orders --format=%k;%v\n", "use -K';' for"),
        (r"topic produce orders --format %k\t%v\n", r"use -K$'\t' for"),
        (r"topic produce orders -f %v\n", "each line is a value"),
        (r"topic produce orders -f %p,%k,%v\n", "--format json"),
        ("topic consume orders --use-schema-registry=value", "add --schema-registry http://"),
        ("-C -t orders -s value=avro", "add --schema-registry http://"),
        ("kafka-avro-console-consumer --topic orders", "`millstream consume` here, and needs the address"),
        ("kafka-json-schema-console-producer --topic orders", "add --schema-registry http://"),
        ("kafka-avro-console-producer --topic t -r h --property value.schema={}", "for the subject TOPIC-value"),
        ("kafka-dump-log.sh --files f", "millstream log dump"),
        ("consume orders --folow", ") Example: millstream consume orders"),
    ],
)
def test_refusals_say_what_to_type_instead(
    typed: str, instead: str, monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.delenv("MILLSTREAM_SCHEMA_REGISTRY", raising=False)
    assert run(typed.split(" ")) == 2
    assert instead in unwrapped(capfd.readouterr().err)


@pytest.mark.parametrize("value", ["-Lk3xQ9", "-Ceq", "-Gx", "-P", "-e", "-t", "-X", "--", "--topic"])
@pytest.mark.parametrize(
    ("typed", "translated"),
    [
        ("produce t --key", "t --key"),
        ("produce t -k", "t --key"),
        ("produce t --key-separator", "t --key-separator"),
        ("-P -t t --key", "-P t --key"),
        ("-t t -Pk", "t -P --key"),
        ("consume t --follow --group", "t --follow --group"),
        ("consume t -g", "t --group"),
    ],
)
def test_value_of_an_option_is_not_read_as_flags(typed: str, translated: str, value: str) -> None:
    command, *arguments = known_command([*typed.split(" "), value])
    assert translate_options(command, arguments) == f"{translated}={value}".split(" ")


def test_registry_of_the_environment_is_enough_for_confluents_clients(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("MILLSTREAM_SCHEMA_REGISTRY", "http://h:1")
    assert known_command(["kafka-avro-console-producer", "--topic", "t"]) == [
        "produce",
        "--format=avro-json",
        "--topic",
        "t",
    ]
    assert translate_options("consume", ["t", "--use-schema-registry"]) == ["t"]


def test_file_is_read_when_its_name_looks_like_a_template(tmp_path: Path) -> None:
    file = tmp_path / "100%values"
    file.touch()
    assert translate_options("produce", ["t", "-f", str(file)]) == ["t", "-f", str(file)]


def test_files_of_kafkas_tools_become_arguments(tmp_path: Path) -> None:
    file = tmp_path / "file.json"
    file.write_text('{"version":1,"topics":[{"topic":"a"},{"topic":"b"}],"partitions":[{"topic":"a","partition":3}]}')
    named = f"--topics-to-move-json-file={file} --broker-list 1,2"
    assert translate_options("partitions plan", named.split(" ")) == ["a", "b", "--to", "1,2"]
    assert translate_options("partitions cancel", ["--reassignment-json-file", str(file)]) == ["a:3"]
    assert translate_options("partitions elect-leaders", ["--path-to-json-file", str(file)]) == ["a:3"]
    file.write_text("a=1\nb=[2,3]\n")
    named = f"--add-config-file {file} --entity-type topics --entity-name t"
    assert translate_options("configs alter", named.split(" ")) == ["topic", "t", "--set", "a=1", "--set", "b=2,3"]
    named = f"topic t --add-config-file {file} --delete-config c"
    assert translate_options("configs alter", named.split(" ")) == [
        *["topic", "t", "--set", "a=1", "--set", "b=2,3"],
        *["--delete", "c"],
    ]
    named = f"--add-config-file {file} --entity-type ips --entity-default"
    assert translate_options("quotas set", named.split(" ")) == ["a=1", "b=2,3", "--ip-defaults"]
    file.write_text("process.roles=controller\nnode.id=7\n")
    assert translate_options("quorum add", ["--command-config", str(file)]) == ["7", "--command-config", str(file)]


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        ("{", "is not valid JSON"),
        ('{"version":2}', "is not a file of version 1"),
        ('{"version":1}', "has no partitions"),
        ('{"partitions":[{"topic":"a","partition":0}]}', "needs topic and partition and replicas"),
        (
            '{"partitions":[{"topic":"a","partition":0,"replicas":[1],"log_dirs":[]}]}',
            'needs one of "log_dirs" for each',
        ),
    ],
)
def test_invalid_reassignment_file_is_refused_with_the_reason(
    content: str, problem: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    file = tmp_path / "f"
    file.write_text(content)
    assert run(["partitions", "apply", str(file)]) == 2
    assert problem in unwrapped(capfd.readouterr().err)


@pytest.mark.parametrize(
    ("command_line", "message"),
    [
        ("consume t --property print.delivery=true", "print.delivery=true is not supported"),
        ("produce t --property parse.headers=true --property value.schema.id=1", "parse.headers=true is not supported"),
        ("produce t --message hello", "echo hello | millstream produce"),
        ("consume t --tail 5", "--from -5"),
        ("consume --topic", "a value is missing"),
    ],
)
def test_unsupported_kafka_option_is_rejected_with_an_alternative(
    command_line: str, message: str, capfd: pytest.CaptureFixture[str]
) -> None:
    assert run(command_line.split(" ")) == 2
    assert message in unwrapped(capfd.readouterr().err)


def test_kafka_options_work_in_all_commands(
    broker: BrokerProcess, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    lines = tmp_path / "lines"
    lines.write_text("a:1\nb:2\n")

    def output_of(command_line: str) -> str:
        capfd.readouterr()
        assert run([*command_line.split(" "), "--bootstrap-server", broker.bootstrap]) == 0
        return capfd.readouterr().out

    output_of("topics --create --topic habits --partitions 1 --replication-factor 1")
    assert "habits" in output_of("topics --list")
    assert output_of("topics --describe --topic habits").startswith("habits ")
    output_of(f"produce --topic habits --property parse.key=true --property key.separator=: --file {lines}")
    assert output_of("consume --topic habits --from-beginning --property print.key=true") == "a\t1\nb\t2\n"
    assert output_of("consume --topic habits --partition 0 --offset 1 --max-messages 1 --group readers") == "2\n"
    assert "readers" in output_of("groups --list")
    assert "habits" in output_of("groups --describe --group readers")
    output_of("topics --delete --topic habits")


@pytest.mark.parametrize("start", ["beginning", "earliest"])
def test_consume_starts_at_the_first_record_from_beginning_or_earliest(
    start: str, broker: BrokerProcess, topic: str, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    lines = tmp_path / "lines"
    lines.write_text("one\n")
    assert run(["produce", topic, "-f", str(lines), "-b", broker.bootstrap]) == 0
    assert run(["consume", topic, "--from", start, "-b", broker.bootstrap]) == 0
    assert capfd.readouterr().out == "one\n"


def test_invalid_start_position_is_rejected_with_the_valid_ones(
    broker: BrokerProcess, topic: str, capfd: pytest.CaptureFixture[str]
) -> None:
    assert run(["topics", "create", topic, "-b", broker.bootstrap]) == 0
    assert run(["consume", topic, "--from", "begin", "-b", broker.bootstrap]) == 2
    assert "invalid start position 'begin': use beginning, end, an offset" in capfd.readouterr().err
