"""`millstream.Cluster(restore=...)`: every test begins with a copy of the same backup."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Iterator
from hashlib import sha256
from pathlib import Path

import pytest
from confluent_kafka import TopicPartition
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import consumer, create_topic, deliver, producer

import millstream
from millstream.broker.extensions.backup.cloning import clone_backup
from millstream.broker.tools.cli.app import run

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]
TIMEOUT_S = 60.0
# Older than the retention of the topic.
OLD_MS = 1_600_000_000_000


@pytest.fixture(scope="module")
def backup(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The backup of a node with id 4: records in several segments, and the offset of a group."""
    directory = tmp_path_factory.mktemp("orders")
    with BrokerProcess(directory / "node", settings={"node.id": "4"}) as node:
        create_topic(node.bootstrap, "orders", 2, configs={"segment.bytes": "1048576", "retention.ms": "60000"})
        records = [{"value": b"%d" % number + bytes(50_000), "partition": 0} for number in range(50)]
        deliver(producer(node.bootstrap, linger_ms=0), "orders", [{**each, "timestamp": OLD_MS} for each in records])
        reader = consumer(node.bootstrap, group_id="billing")
        reader.commit(offsets=[TopicPartition("orders", 0, 7)], asynchronous=False)
        reader.close()
        assert run(["backup", str(directory / "backup"), "--data", str(node.data_directory)]) == 0
    before = fingerprint(directory / "backup")
    yield directory / "backup"
    assert fingerprint(directory / "backup") == before, "a test changed the backup"


def fingerprint(directory: Path) -> dict[str, tuple[int, str]]:
    files = [path for path in directory.rglob("*") if path.is_file()]
    return {str(path): (path.stat().st_mtime_ns, sha256(path.read_bytes()).hexdigest()) for path in files}


def test_every_cluster_begins_with_the_records_and_offsets_of_the_backup(backup: Path) -> None:
    for _ in range(2):
        with millstream.Cluster(restore=backup) as cluster:
            assert len(cluster.records("orders")) == 50
            reader = consumer(cluster.bootstrap, group_id="billing")
            (position,) = reader.committed([TopicPartition("orders", 0)], TIMEOUT_S)
            reader.close()
            assert position.offset == 7

            cluster.produce("orders", ["one more"])
            cluster.kill(1)
            cluster.start(1)
            assert len(cluster.records("orders")) == 51
            cluster.apply_retention()
            assert [record.value for record in cluster.records("orders")] == [b"one more"]


def test_backup_is_copied_by_a_python_without_the_function_of_the_kernel(
    backup: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delattr(os, "copy_file_range", raising=False)
    clone_backup(str(backup), {1: str(tmp_path)})
    segments = {path.relative_to(backup): path.read_bytes() for path in backup.rglob("*.log")}
    assert {path.relative_to(tmp_path): path.read_bytes() for path in tmp_path.rglob("*.log")} == segments != {}


def test_every_node_has_a_replica(backup: Path) -> None:
    with millstream.Cluster(nodes=3, restore=backup) as cluster:
        cluster.wait_until_in_sync("orders")
        for _ in range(2):
            leader = cluster.leader("orders")
            cluster.produce("orders", ["one more"])
            cluster.kill(leader)
            cluster.leader("orders")
            cluster.start(leader)
            cluster.wait_until_in_sync("orders")
        assert len(cluster.records("orders")) == 52


def test_missing_damaged_and_newer_backups_are_refused_with_the_reason(backup: Path, tmp_path: Path) -> None:
    def refusal(of: Path) -> str:
        with pytest.raises(millstream.ClusterError) as refused:
            millstream.Cluster(restore=of).start()
        return str(refused.value)

    assert "missing is not a complete backup" in refusal(tmp_path / "missing")
    (tmp_path / "file").touch()
    assert "file is not a complete backup" in refusal(tmp_path / "file")
    copy = tmp_path / "copy"
    shutil.copytree(backup, copy)
    log = min(copy.glob("orders-0/*.log"))
    content = bytearray(log.read_bytes())
    content[300] ^= 1
    log.write_bytes(content)
    assert f"{log} is damaged at byte 0 (offset 0)" in refusal(copy)
    manifest = json.loads((copy / "backup.json").read_text())
    (copy / "backup.json").write_text(json.dumps({**manifest, "format": 3}))
    assert "has format 3: restore it with the version that wrote it" in refusal(copy)


def test_directory_with_data_is_not_overwritten(backup: Path, tmp_path: Path) -> None:
    with millstream.Cluster(directory=tmp_path / "kept") as cluster:
        cluster.produce("payments", ["one"])
    with pytest.raises(millstream.ClusterError, match="kept has the data of a cluster"):
        millstream.Cluster(directory=tmp_path / "kept", restore=backup).start()
