import base64
import uuid

import pytest

from millstream.broker.cluster import ClusterIdentity, read_first_users
from millstream.broker.config import load_config
from millstream.broker.tools.cli.app import run
from millstream.wal import OsFilesystem

USER = "SCRAM-SHA-512=[name=alice,password=secret]"


@pytest.fixture
def data(tmp_path, monkeypatch):
    monkeypatch.setenv("KAFKA_LOG_DIRS", str(tmp_path / "data"))
    return tmp_path / "data"


def users(data):
    return [(record.name, record.iterations) for record in read_first_users(OsFilesystem(), str(data))]


def test_format_adds_users_and_replaces_them_when_it_runs_again(data):
    # As the Kafka module of Testcontainers for Node writes it.
    assert run(["storage", "format", "--ignore-formatted", "-t", "4L6g3nShT-eMCtK--X86sw", "--add-scram", USER]) == 0
    other = 'SCRAM-SHA-512=[iterations=8192, password="p", name="alice"]'
    assert run(["storage", "format", "--add-scram", other]) == 0
    assert users(data) == [("alice", 8192)]
    config = load_config(environ={"KAFKA_LOG_DIRS": str(data)})
    assert ClusterIdentity(OsFilesystem(), config).cluster_id == "4L6g3nShT-eMCtK--X86sw"


@pytest.mark.parametrize("left", ["metadata", "orders-0"])
def test_format_changes_nothing_when_the_node_has_been_started(left, data, capsys):
    (data / left).mkdir(parents=True)
    (data / left / f"{0:020}.log").touch()
    assert run(["storage", "format", "--add-scram", USER]) == 1
    assert run(["storage", "format", "--add-scram", USER, "--ignore-formatted"]) == 0
    assert users(data) == []
    assert "belongs to a cluster already" in capsys.readouterr().err


@pytest.mark.parametrize(
    "text",
    [
        "SCRAM-SHA-512=[name=alice]",
        "MD5=[name=a,password=secret]",
        "SCRAM-SHA-256=[name=a,pasword=secret]",
        "SCRAM-SHA-256=[name=a,password=secret,password=secret2]",
    ],
)
def test_format_refuses_a_user_without_showing_the_password(text, data, capsys):
    assert run(["storage", "format", "--add-scram", text]) == 2
    assert users(data) == []
    assert "secret" not in capsys.readouterr().err


def test_format_refuses_two_passwords_for_one_user(data, capsys):
    other = USER.replace("secret", "other")
    assert run(["storage", "format", "--add-scram", USER, "--add-scram", other]) == 2
    assert "two passwords" in capsys.readouterr().err


def test_random_uuid_has_kafkas_form(capsys):
    assert run(["storage", "random-uuid"]) == 0
    text = capsys.readouterr().out.strip()
    assert len(text) == 22
    assert uuid.UUID(bytes=base64.urlsafe_b64decode(text + "==")).version == 4
