"""Each front end reads Avro's own JSON if the user chooses it."""

import json
from pathlib import Path

import pytest
from support.processes.console_client import ConsoleClient, console_url
from support.schemas.avro_json import DATE, MONEY, record

import millstream
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

LINE = '{"total":{"bytes":"09"},"day":1}'
READ = {"total": "123.45", "day": "1970-01-02"}
TOPICS = ("command", "tool", "lines", "message", "cluster", "refused")


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("avro")
    (folder / "value.avsc").write_text(json.dumps(record(total=["null", MONEY], day=DATE)))
    (folder / "lines").write_text(LINE + "\n")
    topics = {name: {} for name in TOPICS} | {"seed": {"records": {"file": "lines", "format": "avro-json"}}}
    schemas = {f"{name}-value": "value.avsc" for name in topics}
    (folder / "setup.yaml").write_text(json.dumps({"topics": topics, "schemas": schemas}))
    return folder


@pytest.fixture(scope="module")
def cluster(folder):
    settings = {"admin.port": 0, "schema.registry.enable": "true", "schema.registry.port": 0}
    with millstream.Cluster(setup=folder / "setup.yaml", settings=settings) as cluster:
        yield cluster


@pytest.fixture
def console(cluster):
    return ConsoleClient(console_url(Path(cluster.directory) / "node-1" / "node.log"))


def command(cluster, *words):
    return run([*map(str, words), "-b", cluster.bootstrap, "-r", cluster.schema_registry])


def values(cluster, topic):
    return [each.value for each in cluster.records(topic, decode=True)]


def test_each_front_end_stores_the_same_value(cluster, console, folder):
    assert command(cluster, "produce", "command", "--format", "avro-json", "--file", folder / "lines") == 0
    console.change("/topics/lines/lines", lines=LINE, format="avro-json", value_format="auto")
    console.change("/topics/message/messages", value=LINE, value_format="schema:message-value", avro_json="true")
    cluster.produce("cluster", [json.loads(LINE)], encode="avro-json")

    for topic in ("command", "lines", "message", "cluster", "seed"):
        assert values(cluster, topic) == [READ], topic


def test_output_of_confluents_consumer_is_the_input_of_its_producer(cluster, capfd, tmp_path):
    capfd.readouterr()
    assert command(cluster, "kafka-avro-console-consumer", "--topic", "seed", "--from-beginning", "-n", 1) == 0
    (tmp_path / "dump").write_text(printed := capfd.readouterr().out)

    assert command(cluster, "kafka-avro-console-producer", "--topic", "tool", "--file", tmp_path / "dump") == 0
    assert (printed, values(cluster, "tool")) == (LINE + "\n", [READ])


def test_export_has_the_usual_json_under_the_name_of_confluents_consumer(cluster, capfd):
    capfd.readouterr()
    assert command(cluster, "kafka-avro-console-consumer", "--topic", "seed", "--from-beginning", "-n1", "--json") == 0

    assert json.loads(capfd.readouterr().out)["value"] == READ


def test_nothing_is_stored_without_the_format_or_without_a_schema(cluster, console, folder):
    produce = ["produce", "refused", "--file", str(folder / "lines")]

    assert command(cluster, *produce) == 1
    assert run([*produce, "--format", "avro-json", "-b", cluster.bootstrap, "-r", ""]) == 2
    assert "needs a schema" in console.refusal("/topics/refused/lines", {"lines": LINE, "format": "avro-json"})[1]
    assert "needs a schema" in console.refusal("/topics/refused/messages", {"value": LINE, "avro_json": "true"})[1]
    assert values(cluster, "refused") == []
