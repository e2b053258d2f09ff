"""A backup of a service with several processes has the data of all of them."""

from __future__ import annotations

import json
import shutil
from collections.abc import Callable
from pathlib import Path

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.confluent import create_topic, deliver, producer, read_partition
from support.processes.ports import free_run_of_ports

import millstream

pytestmark = pytest.mark.exhaustive
PARTITIONS = 4


def test_all_processes_are_restored(tmp_path: Path, message: Callable[..., str]) -> None:
    with BrokerProcess(tmp_path / "node", {"processes": "2"}, port=free_run_of_ports(2)) as node:
        create_topic(node.bootstrap, "orders", PARTITIONS)
        records = [{"value": b"%d" % number, "partition": number % PARTITIONS} for number in range(40)]
        deliver(producer(node.bootstrap), "orders", records)
        message("backup", tmp_path / "backup", "--data", node.data_directory)
        assert json.loads((tmp_path / "backup/backup.json").read_text())["processes"] == [1]

        node.kill()
        shutil.rmtree(node.data_directory)
        message("restore", tmp_path / "backup", "--data", node.data_directory)
        node.start()

        found = [
            record.value() for index in range(PARTITIONS) for record in read_partition(node.bootstrap, "orders", index)
        ]
        assert sorted(found) == sorted(record["value"] for record in records)

    alone = message("restore", tmp_path / "backup", "--data", tmp_path / "new", "--as-new-cluster", code=1)
    assert "has the data of 2 processes" in alone
    with pytest.raises(millstream.ClusterError, match="has the data of 2 processes"):
        millstream.Cluster(restore=tmp_path / "backup").start()
    shutil.rmtree(tmp_path / "backup/processes/1")
    assert "is not a complete backup" in message("restore", tmp_path / "backup", "--check", code=1)
