"""`millstream cluster start --secure`: nodes and clients log in and encrypt."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from confluent_kafka import KafkaException, Producer
from confluent_kafka.admin import AdminClient
from support.processes.ports import free_run_of_ports
from support.waiting import wait_until

TIMEOUT_S = 60.0


def client_settings(path: str) -> dict[str, str]:
    """Kafka's client.properties for librdkafka."""
    settings = dict(line.split("=", 1) for line in Path(path).read_text().splitlines())
    login = dict(part.split("=", 1) for part in settings["sasl.jaas.config"].rstrip(";").split() if "=" in part)
    return {
        "security.protocol": settings["security.protocol"],
        "ssl.ca.location": settings["ssl.truststore.location"],
        "sasl.mechanism": settings["sasl.mechanism"],
        "sasl.username": login["username"].strip('"'),
        "sasl.password": login["password"].strip('"'),
    }


def wait_until_in_sync(client: AdminClient, topic: str, *, replicas: int) -> None:
    """Any node answers the client. It may not know a new topic yet."""

    def isr_sizes() -> list[int]:
        return [len(each.isrs) for each in client.list_topics(topic, TIMEOUT_S).topics[topic].partitions.values()]

    wait_until(lambda: isr_sizes() == [replicas], f"{replicas} replicas of {topic} are in sync")


def test_secure_cluster_replicates_and_needs_a_login(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "millstream", "cluster", "start", "--secure", "--json"]
    # Nodes may then do nothing unless they are recognized as super users.
    command += ["--set", "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"]
    command += ["--data", str(tmp_path / "cluster"), "--port", str(free_run_of_ports(6))]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as cluster:
        try:
            assert cluster.stdout is not None
            ready = json.loads(cluster.stdout.readline())
            servers = {"bootstrap.servers": ready["bootstrap"]}
            settings = servers | client_settings(ready["command_config"])
            producer = Producer({**settings, "acks": "all"})
            errors = []
            producer.produce("replicated", b"x", on_delivery=lambda error, _: errors.append(error))
            assert producer.flush(TIMEOUT_S) == 0
            assert errors == [None]
            wait_until_in_sync(AdminClient(settings), "replicated", replicas=3)
            with pytest.raises(KafkaException):
                AdminClient(servers).list_topics(timeout=1)
        finally:
            cluster.send_signal(signal.SIGTERM)
