"""Kafka's tools with `--bootstrap-controller` (KIP-919), at a controller that is not the active one."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.processes.cluster_process import ClusterProcess
from support.processes.raw_client import RawClient
from support.toolchains.kafka_tools import KafkaTools

from millstream.protocol.messages.cluster import DescribeClusterRequest

pytestmark = pytest.mark.toolchain


def test_tools_describe_the_quorum_and_change_settings(kafka_tools: KafkaTools, tmp_path: Path) -> None:
    with ClusterProcess(tmp_path) as cluster:
        with RawClient(f"127.0.0.1:{cluster.controller_ports[1]}") as client:
            active = client.call(DescribeClusterRequest(endpoint_type=2), version=1).controller_id
        standby = ("--bootstrap-controller", f"127.0.0.1:{cluster.controller_ports[active % 3 + 1]}")
        all_brokers = (*standby, "--entity-type", "brokers", "--entity-default")

        status = kafka_tools.run("kafka-metadata-quorum", *standby, "describe", "--status").output
        features = kafka_tools.run("kafka-features", *standby, "describe").output
        kafka_tools.run("kafka-configs", *all_brokers, "--alter", "--add-config", "log.retention.ms=7200000")
        settings = kafka_tools.run("kafka-configs", *all_brokers, "--describe").output

    assert ["LeaderId:", str(active)] in [line.split() for line in status.splitlines()]
    assert "Feature: metadata.version" in features
    assert "log.retention.ms=7200000" in settings
