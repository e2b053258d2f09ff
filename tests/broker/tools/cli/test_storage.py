import base64
import os
import uuid

import pytest

from millstream.broker.cluster import ClusterIdentity, quorum_settings, read_first_controllers, read_first_users
from millstream.broker.config import load_config
from millstream.broker.metadata import FeatureLevelRecord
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


DIRECTORY_ID = "JEXY6aqzQY-32P5TStzaFg"
LISTED = f"1@one:9093:{DIRECTORY_ID}, 2@[::1]:9094:MvDxzVmcRsaTz33bUuRU6A"


@pytest.fixture
def controller(data, monkeypatch):
    monkeypatch.setenv("KAFKA_NODE_ID", "1")
    monkeypatch.setenv("KAFKA_LISTENERS", "PLAINTEXT://one:9092,CONTROLLER://one:9093")
    monkeypatch.setenv("KAFKA_CONTROLLER_LISTENER_NAMES", "CONTROLLER")
    monkeypatch.setenv("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", "one:9093,two:9094")
    return data


@pytest.mark.parametrize(
    ("options", "voters"), [(["-I", LISTED], [1, 2]), (["--standalone"], [1]), (["--no-initial-controllers"], [])]
)
def test_format_chooses_the_first_voters(controller, options, voters):
    assert run(["storage", "format", "-I", "7@other:9093"]) == 0
    assert run(["storage", "format", *options]) == 0
    config = load_config(environ=os.environ)
    identity = ClusterIdentity(OsFilesystem(), config)
    assert list(quorum_settings(config, identity.first_controllers).bootstrap.voters) == voters
    assert (identity.directory_id == DIRECTORY_ID) == (LISTED in options)


@pytest.mark.parametrize(
    "options",
    [
        ["-s", "-N"],
        ["-I", "1@one"],
        ["-I", "1@one:9093:short"],
        ["-I", "1@one:9093,1@two:9093"],
        ["-I", f"1@one:9093:{DIRECTORY_ID},2@two:9093:{DIRECTORY_ID}"],
    ],
)
def test_format_writes_nothing_when_the_first_voters_are_unclear(controller, options):
    assert run(["storage", "format", "-t", "cluster", *options]) == 2
    assert not controller.exists()


@pytest.mark.parametrize(
    ("variable", "value", "option"),
    [
        ("KAFKA_CONTROLLER_QUORUM_VOTERS", "1@one:9093", "--standalone"),
        ("KAFKA_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS", "one:9093", "--no-initial-controllers"),
    ],
)
def test_format_says_when_the_settings_choose_the_voters(controller, monkeypatch, capsys, variable, value, option):
    monkeypatch.setenv(variable, value)
    assert run(["storage", "format", option]) == 0
    assert f"{option} has no effect: controller.quorum." in capsys.readouterr().err
    assert not read_first_controllers(OsFilesystem(), str(controller))


def test_format_stores_feature_levels_and_names_those_without_effect(data, capsys):
    levels = ["group.version=0", "kraft.version=1", "metadata.version=25", "share.version=9", "other.version=1"]
    assert run(["storage", "format", "--release-version", "4.0", *(f"--feature={each}" for each in levels)]) == 0
    assert read_first_users(OsFilesystem(), str(data)) == [FeatureLevelRecord("group.version", 0)]
    notes = [
        line.removeprefix("Note: ").partition(" has no effect")[0] for line in capsys.readouterr().err.splitlines()
    ]
    assert notes == [*(f"--feature {each}" for each in levels[2:]), "--release-version"]
