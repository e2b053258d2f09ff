"""What a user without a permission reads: who lacks what, and the command that grants it."""

from __future__ import annotations

import json
import re

import pytest
from support.processes.broker_process import BrokerProcess

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

PASSWORDS = {"admin": "a", "alice": "pässwörd"}
MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    settings = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{MODULE} username="admin" password="a" '
        + " ".join(f'user_{name}="{password}"' for name, password in PASSWORDS.items())
        + ";",
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
    }
    with BrokerProcess(tmp_path_factory.mktemp("secured"), settings) as running:
        yield running


@pytest.fixture
def call(secured, tmp_path, capfd):
    def run_as(user, arguments, code=0):
        login = f'{MODULE} username="{user}" password="{PASSWORDS[user]}";'
        (tmp_path / "client").write_text(
            f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}\n"
        )
        connection = ["-b", secured.bootstrap, "--command-config", str(tmp_path / "client")]
        assert run([*arguments, *connection]) == code
        return capfd.readouterr().err

    return run_as


@pytest.mark.parametrize(
    ("arguments", "operation"),
    [
        (["produce", "orders", "--file", "VALUES"], "WRITE"),
        (["produce", "orders", "--acks", "1", "--file", "VALUES"], "WRITE"),
        (["consume", "orders"], "READ"),
        (["topics", "delete", "orders"], "DELETE"),
    ],
    ids=["produce", "produce-acks-1", "consume", "delete"],
)
def test_denied_command_names_the_one_that_grants_it(call, tmp_path, arguments, operation):
    (tmp_path / "values").write_text("one\n")
    arguments = [str(tmp_path / "values") if each == "VALUES" else each for each in arguments]
    call("admin", ["topics", "create", "orders", "--if-not-exists"])

    refusal = call("alice", arguments, code=1)

    assert f"User:alice has no {operation} permission for the topic 'orders'" in refusal
    command = re.search(r"millstream (acls create .*) \(", refusal)[1]
    call("admin", command.split(" "))
    call("alice", arguments)
    call("admin", ["acls", "delete", "--principal", "User:alice"])


def test_records_are_deleted_when_the_user_may_not_read_the_settings(call, tmp_path):
    (tmp_path / "values").write_text("one\n")
    call("admin", ["produce", "logs", "--file", str(tmp_path / "values")])
    call("admin", ["acls", "create", "--allow", "User:alice", "--operation", "delete", "--topic", "logs"])
    call("alice", ["configs", "describe", "topic", "logs"], code=1)

    assert "Deleted the messages of 1 offset in 1 partition" in call("alice", ["topics", "empty", "logs", "--yes"])

    call("admin", ["acls", "delete", "--principal", "User:alice"])


def test_tombstone_is_refused_only_while_the_partitioner_is_unknown(call, tmp_path):
    (tmp_path / "values").write_text("a:one\nb:two\n")
    (tmp_path / "tombstones").write_text("a:\nb:\n")
    produce = ["produce", "people", "-K", ":", "--tombstones", "--file"]
    values, tombstones = [*produce, str(tmp_path / "values")], [*produce, str(tmp_path / "tombstones")]
    call("admin", ["topics", "create", "people", "--partitions", "3", "--config", "cleanup.policy=compact"])
    call("admin", [*values, "--partitioner", "librdkafka"])
    allow = ["acls", "create", "--allow", "User:alice", "--topic", "people", "--operation"]
    call("admin", [*allow, "write"])

    assert "people, which may be compacted, cannot be read" in call("alice", tombstones, code=1)
    call("admin", tombstones)
    call("alice", [*tombstones, "--partitioner", "librdkafka"])
    call("alice", values)

    call("admin", ["acls", "delete", "--principal", "User:alice"])


@pytest.mark.exhaustive
def test_login_of_a_command_does_not_apply_to_the_next_one(call, secured, capfd):
    call("admin", ["topics", "list"])
    assert run(["topics", "list", "-b", secured.bootstrap]) == 1
    assert "if it needs TLS or a login, use --command-config" in capfd.readouterr().err


@pytest.mark.exhaustive
def test_bench_runs_with_permissions_for_only_its_usual_topic(call, tmp_path):
    operations = [word for name in ("create", "write", "read") for word in ("--operation", name)]
    call("admin", ["acls", "create", "--allow", "User:alice", "--topic", "millstream-bench", *operations])

    said = call("alice", ["bench", "-n", "5", "-c", "1", "--json-output", str(tmp_path / "result.json")])

    assert "cannot remove the topic of this run" in said and "millstream topics delete millstream-bench" in said
    assert json.loads((tmp_path / "result.json").read_text())["target"]["durability"].startswith("unknown")


def test_sizes_are_refused_without_the_permission_for_the_cluster(call):
    assert "DESCRIBE permission for the cluster" in call("alice", ["kafka-log-dirs", "--describe"], code=1)
