"""A full disk on one node: other nodes lead its partitions, and it returns when there is free space again."""

from __future__ import annotations

import time
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import KafkaException
from confluent_kafka.admin import AdminClient, ClusterMetadata
from support.faults.cluster_scenario import PROGRESS_TIMEOUT_S, loaded
from support.faults.small_disk import SmallDisk, mounted
from support.processes.cluster_process import ClusterProcess

pytestmark = pytest.mark.exhaustive

SMALL = 2
ATTEMPT_S = 2.0


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[SmallDisk]:
    with mounted(tmp_path / "disk", megabytes=48) as disk:
        yield disk


@pytest.fixture
def cluster(tmp_path: Path, small_disk: SmallDisk) -> Iterator[ClusterProcess]:
    # Small journal segments, so that no preallocated space is left when the disk is full.
    settings = {"journal.profile": "low", "log.segment.bytes": "1048576"}
    cluster = ClusterProcess(tmp_path, settings=settings)
    cluster.nodes[SMALL].settings["log.dirs"] = str(small_disk.path / "data")
    with cluster:
        yield cluster


def in_sync_and_leaders(cluster: ClusterProcess, topic: str) -> tuple[set[int], set[int]]:
    """The replicas that are in sync in every partition, and all leaders."""
    client = AdminClient({"bootstrap.servers": cluster.bootstrap, "log_level": 0})
    partitions = read_topics(client, topic).topics[topic].partitions.values()
    return set.intersection(*[set(each.isrs) for each in partitions]), {each.leader for each in partitions}


def read_topics(client: AdminClient, topic: str) -> ClusterMetadata:
    """librdkafka never asks another node if the one that it has chosen stops. So it gets several short attempts."""
    for _ in range(int(PROGRESS_TIMEOUT_S / ATTEMPT_S)):
        try:
            return client.list_topics(topic, timeout=ATTEMPT_S)
        except KafkaException:
            continue
    return client.list_topics(topic, timeout=ATTEMPT_S)


def test_no_acknowledged_record_is_lost_when_one_disk_is_full(cluster: ClusterProcess, small_disk: SmallDisk) -> None:
    with loaded(cluster.bootstrap) as load:
        small_disk.fill()
        deadline = time.monotonic() + PROGRESS_TIMEOUT_S
        while SMALL in in_sync_and_leaders(cluster, load.topic)[1]:
            assert time.monotonic() < deadline, f"{SMALL} still leads\n{cluster.nodes[SMALL].log_text()[-3000:]}"
            load.progress(records=1)
        load.progress()
        small_disk.free()
        deadline = time.monotonic() + PROGRESS_TIMEOUT_S
        while in_sync_and_leaders(cluster, load.topic)[0] != set(cluster.nodes):
            assert time.monotonic() < deadline, f"{SMALL} is not in sync\n{cluster.nodes[SMALL].log_text()[-3000:]}"
            load.progress(records=1)
