"""Nodes of Apache Kafka without TLS and logins. They keep their port and data when they are restarted."""

from __future__ import annotations

import subprocess
from typing import IO, Self

from support.codecs.kafka_java import KAFKA_4_3, KAFKA_4_4
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.toolchains.kafka_tools import JAVA_OPTIONS, kafka_libraries
from support.toolchains.secure_kafka import CLUSTER_ID, SMALL_CLEANER, wait_until_kafka_listens

OF_ONE_NODE = {
    "process.roles": "broker,controller",
    "node.id": "1",
    "controller.listener.names": "CONTROLLER",
    "offsets.topic.num.partitions": "3",
    "offsets.topic.replication.factor": "1",
    "transaction.state.log.num.partitions": "3",
    "transaction.state.log.replication.factor": "1",
    "transaction.state.log.min.isr": "1",
    "share.coordinator.state.topic.num.partitions": "3",
    "share.coordinator.state.topic.replication.factor": "1",
    "share.coordinator.state.topic.min.isr": "1",
}


class KafkaProcess(BrokerProcess):
    """For `new_node` of a `ClusterProcess`."""

    release = KAFKA_4_4

    def start(self) -> Self:
        self.begin()
        wait_until_kafka_listens(self.bootstrap)
        return self

    def _run(self, log: IO[bytes]) -> subprocess.Popen[bytes]:
        java = ["java", *JAVA_OPTIONS, "-cp", f"{kafka_libraries(self.release)}/*"]
        file, settings = self.directory / "server.properties", {"log.dirs": self.data_directory, **self.settings}
        file.write_text(SMALL_CLEANER + "".join(f"{name}={value}\n" for name, value in settings.items()))
        if not self.data_directory.exists():
            formatter = [*java, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", file]
            subprocess.run(formatter, stdout=log, stderr=log, check=True)
        return subprocess.Popen([*java, "kafka.Kafka", file], stdout=log, stderr=log)


class PlainKafka(KafkaProcess):
    """One node that is its own controller."""

    def __init__(self, directory, settings=None, *, release=KAFKA_4_3, port=0) -> None:
        super().__init__(directory, port=port)
        self.release, controller = release, f"127.0.0.1:{free_ports(1)[0]}"
        own = {
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://{controller}",
            "advertised.listeners": f"PLAINTEXT://{self.bootstrap}",
            "controller.quorum.voters": f"1@{controller}",
        }
        self.settings |= OF_ONE_NODE | own | dict(settings or {})
