"""Each context has its own ids, so commands, the console and tests must look an id up with the topic's subject."""

import json
from pathlib import Path

import pytest
from support.processes.console_client import ConsoleClient, console_url

import millstream
from millstream.broker.client.registry import RegistryClient
from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

# The key and the value of each topic. All schemas have the id 1.
RECORDS = {"stock": (None, {"count": 5}), "payments": ({"account": 7}, {"cents": 1999})}
SUBJECTS = {"stock-value": "count", ":.accounts:payments-key": "account", ":.billing:payments-value": "cents"}


def record(field, kind="long"):
    return {"schema": json.dumps({"type": "record", "name": f"R{field}", "fields": [{"name": field, "type": kind}]})}


@pytest.fixture(scope="module")
def cluster():
    with millstream.Cluster(
        settings={"admin.port": 0, "schema.registry.enable": "true", "schema.registry.port": 0}
    ) as cluster:
        for subject, field in SUBJECTS.items():
            assert register(cluster, subject, record(field)) == 1
        for topic, (key, value) in RECORDS.items():
            cluster.produce(topic, [(key, value)], encode=True)
        yield cluster


def register(cluster, subject, request):
    registry = RegistryClient(cluster.schema_registry, timeout_s=30, tls=None)
    return registry.ask("POST", f"/subjects/{subject}/versions", request)["id"]


@pytest.fixture
def command(cluster, capfd, tmp_path):
    def call(*words, lines=None):
        if lines is not None:
            (tmp_path / "lines").write_text(lines)
            words = (*words, "--file", str(tmp_path / "lines"))
        capfd.readouterr()
        assert run([*words, "-b", cluster.bootstrap, "-r", cluster.schema_registry]) == 0
        return [json.loads(line) for line in capfd.readouterr().out.splitlines()]

    return call


def test_consume_reads_each_topic_and_side_in_its_context(command):
    lines = command("consume", "stock|payments", "--regex", "--json")

    assert {each["topic"]: (each["key"], each["value"]) for each in lines} == RECORDS


def test_consume_finds_a_key_in_its_context(command):
    assert command("consume", "payments", "--key", '{"account": 7}') == [{"cents": 1999}]


def test_cluster_decodes_each_side_in_its_context(cluster):
    [found] = cluster.records("payments", decode=True)

    assert (found.key, found.value) == RECORDS["payments"]


def test_produce_takes_an_id_and_an_earlier_version_from_the_context(cluster, command):
    assert register(cluster, ":.refunds:refunds-value", record("euros", "int")) == 1
    command("produce", "refunds", "--schema-id", "1", lines='{"euros": 3}')
    RegistryClient(cluster.schema_registry, timeout_s=30, tls=None).ask(
        "PUT", "/config/:.refunds:refunds-value", {"compatibility": "NONE"}
    )
    register(cluster, ":.refunds:refunds-value", record("reason", "string"))
    command("produce", "refunds", "--format", "json", lines='{"value": {"euros": 4}, "value_schema": 1}')

    assert command("consume", "refunds") == [{"euros": 3}, {"euros": 4}]


def test_topic_without_a_subject_is_read_in_the_default_context(command):
    command("produce", "copies", "--schema-id", "1", lines='{"count": 2}')

    assert command("consume", "copies") == [{"count": 2}]


def test_console_shows_searches_and_sends_in_the_context(cluster):
    console = ConsoleClient(console_url(Path(cluster.directory) / "node-1" / "node.log"))

    def shown(target):
        return [json.loads(each["value"]["text"]) for each in console.view(target)["messages"]]

    assert shown("/topics/stock") == [{"count": 5}]
    assert shown("/topics/payments") == shown("/topics/payments?find_in=field&find=cents") == [{"cents": 1999}]

    assert register(cluster, ":.fees:fees-value", record("fee")) == 1
    cluster.create_topic("fees")
    assert console.view("/topics/fees/send")["value_format"] == "schema:fees-value"
    console.change("/topics/fees/messages", value='{"fee": 1}', value_format="id:1")
    assert shown("/topics/fees") == [{"fee": 1}]
