"""The broker writes dead letters with its own permissions, so only some users may choose where."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from confluent_kafka import AcknowledgeType, ShareConsumer
from support.processes.broker_process import BrokerProcess
from support.waiting import pause

from millstream.broker.tools.cli.app import run

pytestmark = pytest.mark.slow

MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule required"
QUEUE = "errors.deadletterqueue.topic.name=dlq.jobs"
Call = Callable[..., str]


@pytest.fixture(scope="module")
def secured(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BrokerProcess]:
    logins = f'{MODULE} username="admin" password="a" user_admin="a" user_alice="a";'
    settings = {
        "listeners": "SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "listener.name.sasl_plaintext.plain.sasl.jaas.config": logins,
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:admin",
    }
    with BrokerProcess(tmp_path_factory.mktemp("secured"), settings) as running:
        yield running


@pytest.fixture
def call(secured: BrokerProcess, tmp_path: Path, capfd: pytest.CaptureFixture[str]) -> Call:
    def run_as(user: str, *arguments: str, code: int = 0) -> str:
        login = f'{MODULE} username="{user}" password="a";'
        (tmp_path / "client").write_text(
            f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={login}\n"
        )
        connection = ("-b", secured.bootstrap, "--command-config", str(tmp_path / "client"))
        assert run([*arguments, *connection]) == code
        captured = capfd.readouterr()
        return captured.out + captured.err

    return run_as


def test_dead_letter_is_written_although_the_worker_may_not_write_it(
    secured: BrokerProcess, call: Call, tmp_path: Path
) -> None:
    call("admin", "topics", "create", "jobs")
    call("admin", "topics", "create", "dlq.jobs", "-c", "errors.deadletterqueue.group.enable=true")
    refusal = call("alice", "configs", "alter", "group", "workers", "--set", QUEUE, code=1)
    assert "ALTER_CONFIGS permission for the group 'workers'" in refusal
    call("admin", "configs", "alter", "group", "workers", "--set", QUEUE, "--set", "share.auto.offset.reset=earliest")
    for kind, name in (("--topic", "jobs"), ("--group", "workers")):
        call("admin", "acls", "create", "--allow", "User:alice", "--operation", "READ", kind, name)
    (tmp_path / "values").write_text("job\n")
    call("admin", "produce", "jobs", "--file", str(tmp_path / "values"))

    worker = ShareConsumer(
        {
            "bootstrap.servers": secured.bootstrap,
            "group.id": "workers",
            "share.acknowledgement.mode": "explicit",
            "security.protocol": "SASL_PLAINTEXT",
            "sasl.mechanism": "PLAIN",
            "sasl.username": "alice",
            "sasl.password": "a",
        }
    )
    worker.subscribe(["jobs"])
    while not (messages := [message for message in worker.poll(1) if message.error() is None]):
        pass
    worker.acknowledge(messages[0], AcknowledgeType.REJECT)
    worker.commit_sync()
    worker.close()

    while not re.search("Offset rejected", call("admin", "groups", "redrive", "workers", "--json")):
        pause()  # The broker writes it after it has answered the worker.

    for operation, kind, name in (
        ("READ", "--topic", "dlq.jobs"),
        ("READ", "--group", "workers-redrive"),
        ("DESCRIBE_CONFIGS", "--group", "workers"),
    ):
        call("admin", "acls", "create", "--allow", "User:alice", "--operation", operation, kind, name)
    for topic in ("other", "jobs"):
        refusal = call("alice", "groups", "redrive", "workers", "--execute", code=1)
        assert "no WRITE permission for the topic 'jobs'" in refusal
        call("admin", "acls", "create", "--allow", "User:alice", "--operation", "WRITE", "--topic", topic)
    assert "Redrove 1 record" in call("alice", "groups", "redrive", "workers", "--execute")
