"""A refused start leaves the data directory as it was, for each reason to refuse.

A service manager repeats the start within seconds, and an operator restores files afterwards."""

from __future__ import annotations

import shutil
import socket
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import msgspec
import pytest
from support.exhaustive import mostly_exhaustive
from support.faults.directory_tree import tree
from support.faults.refusals import refused_start
from support.faults.small_disk import mounted
from support.faults.wire import Wire
from support.log.batches import batch, records_of
from support.processes.broker_process import BrokerProcess, StartBroker
from support.processes.confluent import create_topic
from support.processes.ports import free_run_of_ports

from millstream.broker.metadata import TRANSACTION_VERSION, ClusterIdRecord, FeatureLevelRecord, MetadataRecord
from millstream.broker.metadata.records import FORMAT_VERSION
from millstream.broker.metadata_log.log_storage import _ENTRY, ENTRY
from millstream.raft import EntryKind
from millstream.wal import Journal, OsFilesystem

OTHER_CONTROLLERS = {
    "process.roles": "broker,controller",
    "listeners": "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0",
    "controller.listener.names": "CONTROLLER",
    # Nothing listens on these ports.
    "controller.quorum.voters": "1@127.0.0.1:1,2@127.0.0.1:2,3@127.0.0.1:3",
}


@dataclass
class Refusal:
    """`prepare` changes the data directory before the starts. `settings` are those of the starts."""

    message: str
    prepare: Callable[[Path], None] = lambda data: None
    settings: dict[str, str] = field(default_factory=dict)


def lose(*names: str) -> Callable[[Path], None]:
    def prepare(data: Path) -> None:
        for name in names:
            shutil.rmtree(data / name) if (data / name).is_dir() else (data / name).unlink()

    return prepare


def damage_first_entries(directory: str) -> Callable[[Path], None]:
    def prepare(data: Path) -> None:
        path = min((data / directory).glob("*.wal"))
        content = bytearray(path.read_bytes())
        content[530:550] = bytes(20)
        path.write_bytes(content)

    return prepare


def replace_cluster_id(data: Path) -> None:
    path = data / "meta.properties"
    lines = [line for line in path.read_text().splitlines() if not line.startswith("cluster.id")]
    path.write_text("\n".join([*lines, "cluster.id=MkU3OEVBNTcwNTJENDM2Qg", ""]))


def add_metadata(record: MetadataRecord, record_format: int = FORMAT_VERSION) -> Callable[[Path], None]:
    def prepare(data: Path) -> None:
        journal = Journal.open(OsFilesystem(), str(data / "metadata"))
        last = [entry for entry in journal.replay() if entry.kind == ENTRY][-1]
        term, index, _ = _ENTRY.unpack_from(last.payload)
        content = msgspec.msgpack.encode((record_format, [record]))
        journal.enqueue(ENTRY, [_ENTRY.pack(term, index + 1, EntryKind.NORMAL), content])
        journal.commit()
        journal.close()

    return prepare


def raise_version(name: str) -> Callable[[Path], None]:
    def prepare(data: Path) -> None:
        path = data / name
        content = path.read_bytes() if path.exists() else b"0\n0\n"
        # Only another version in the first line would be a flipped bit.
        path.write_bytes(content.replace(b"0\n", b"1\nnew: line\n", 1))

    return prepare


def add_unknown_journal_entry(data: Path) -> None:
    journal = Journal.open(OsFilesystem(), str(data / "journal"))
    journal.enqueue(200, [bytes(40)])
    journal.commit()
    journal.close()


def keep_only_the_beginning_of_a_metadata_log(data: Path) -> None:
    """As it was left by versions that created the log before they refused."""
    lose("metadata")(data)
    journal = Journal.open(OsFilesystem(), str(data / "metadata"))
    journal.enqueue(ENTRY, [_ENTRY.pack(1, 1, EntryKind.NO_OP)])
    journal.commit()
    journal.close()


def become_a_directory_of_kafka(data: Path) -> None:
    lose("metadata", "journal")(data)
    shutil.copytree(data / "t-0", data / "__cluster_metadata-0")


IN_USE = "{port in use}"
LOST = "has 1 partitions (such as t-0), but its metadata log is missing. Nothing was changed."

REFUSALS = {
    "another node": Refusal("is the data directory of node 1, but node.id is 7", settings={"node.id": "7"}),
    "another cluster": Refusal("the metadata log belongs to cluster", replace_cluster_id),
    "damaged meta.properties": Refusal("unknown", lambda data: (data / "meta.properties").write_text("x") and None),
    "no meta.properties": Refusal("meta.properties is missing", lose("meta.properties")),
    "no metadata log": Refusal(LOST, lose("metadata")),
    "no metadata log and no meta.properties": Refusal(LOST, lose("metadata", "meta.properties")),
    "metadata log without a cluster": Refusal(LOST, keep_only_the_beginning_of_a_metadata_log),
    "no votes": Refusal(LOST, lose("metadata"), OTHER_CONTROLLERS),
    "no cluster to join": Refusal(
        "No running cluster was found", lose("metadata", "meta.properties"), OTHER_CONTROLLERS
    ),
    "newer metadata": Refusal(
        "start the version that wrote them, or a newer one", add_metadata(ClusterIdRecord(""), FORMAT_VERSION + 1)
    ),
    "newer feature": Refusal(
        "start the version that the other nodes run", add_metadata(FeatureLevelRecord(TRANSACTION_VERSION, 99))
    ),
    "newer journal entry": Refusal("has entries of kind 200, which this version", add_unknown_journal_entry),
    "newer checkpoint": Refusal("has format 1, which this version", raise_version("log-start-offset-checkpoint")),
    "newer partition": Refusal("has format 1, which this version", raise_version("t-0/partition.metadata")),
    "damaged metadata log": Refusal("is damaged at byte 512", damage_first_entries("metadata")),
    "damaged journal": Refusal("is damaged at byte 512", damage_first_entries("journal")),
    "directory of Apache Kafka": Refusal("is a data directory of Apache Kafka", become_a_directory_of_kafka),
    "port in use": Refusal(
        "another process uses this port; stop it, or choose another port, with `--port`",
        settings={"listeners": f"PLAINTEXT://{IN_USE}"},
    ),
    "admin port in use": Refusal(
        "another process uses this port; choose another admin.port", settings={"admin.port": IN_USE}
    ),
    "port of the schema registry in use": Refusal(
        "the schema registry cannot listen on",
        settings={"schema.registry.enable": "true", "schema.registry.port": IN_USE},
    ),
    "address of another host": Refusal(
        "cannot listen on 203.0.113.7:19092: this host does not have that address",
        settings={"listeners": "PLAINTEXT://203.0.113.7:19092"},
    ),
    "no certificate": Refusal(
        "missing.pem cannot be read",
        settings={"listeners": "SSL://127.0.0.1:0", "ssl.keystore.location": "missing.pem"},
    ),
    "invalid setting": Refusal("log.retention.ms", settings={"log.retention.ms": "x"}),
}


@pytest.fixture(scope="module")
def killed(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The data directory of a node that was killed, so that the next start has to recover it."""
    with BrokerProcess(tmp_path_factory.mktemp("killed")) as broker:
        with Wire(broker.bootstrap) as wire:
            wire.create_topic("t")
            for value in (b"a", b"b", b"c"):
                assert wire.produce("t", batch(value)).error_code == 0
        broker.kill()
    return broker.data_directory


@pytest.fixture(scope="module")
def port_in_use() -> Iterator[int]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        yield server.getsockname()[1]


@pytest.mark.parametrize("refusal", mostly_exhaustive(REFUSALS.values(), by_default=8), ids=REFUSALS)
def test_data_directory_is_unchanged_when_starts_are_refused(
    refusal: Refusal, killed: Path, port_in_use: int, tmp_path: Path
) -> None:
    data = tmp_path / "data"
    shutil.copytree(killed, data)
    refusal.prepare(data)
    settings = {
        name: value.replace(IN_USE, f"127.0.0.1:{port_in_use}" if name == "listeners" else str(port_in_use))
        for name, value in refusal.settings.items()
    }
    before = tree(data)

    status, errors = refused_start(data, **settings)

    assert (status > 0, refusal.message in errors) == (True, True), errors
    assert tree(data) == before


@pytest.mark.exhaustive
def test_no_process_changes_its_files_when_another_has_those_of_a_newer_version(tmp_path: Path) -> None:
    with BrokerProcess(tmp_path, {"processes": "2"}, port=free_run_of_ports(2)) as broker:
        create_topic(broker.bootstrap, "t", 2)
        broker.stop()
    add_unknown_journal_entry(broker.data_directory / "processes/1")
    before = tree(broker.data_directory)

    status, errors = refused_start(broker.data_directory, processes="2")

    assert (status, "has entries of kind 200" in errors, "Traceback" in errors) == (1, True, False), errors
    assert tree(broker.data_directory) == before


def test_new_data_directory_is_not_created_when_the_start_is_refused(port_in_use: int, tmp_path: Path) -> None:
    refused_start(tmp_path / "data", listeners=f"PLAINTEXT://127.0.0.1:{port_in_use}")
    assert list(tmp_path.iterdir()) == []


def test_data_directory_without_a_reserve_is_unchanged_when_the_disk_is_full(killed: Path, tmp_path: Path) -> None:
    with mounted(tmp_path / "disk", megabytes=24) as disk:
        data = disk.path / "data"
        shutil.copytree(killed, data, ignore=shutil.ignore_patterns(".reserve", "*.spare"))
        disk.fill()
        before = tree(data)

        status, errors = refused_start(data)

        assert (status, "No space left on device" in errors) == (1, True), errors
        assert tree(data) == before


def test_lost_files_can_be_restored_after_refused_starts(killed: Path, start_broker: StartBroker) -> None:
    broker = start_broker()
    broker.kill()
    shutil.rmtree(broker.data_directory)
    shutil.copytree(killed, broker.data_directory)
    lose("metadata", "meta.properties")(broker.data_directory)
    refused_start(broker.data_directory)

    shutil.copytree(killed / "metadata", broker.data_directory / "metadata")
    shutil.copy(killed / "meta.properties", broker.data_directory)
    broker.start()

    with Wire(broker.bootstrap) as wire:
        assert [record.value for record in records_of(wire.fetch("t").records)] == [b"a", b"b", b"c"]
