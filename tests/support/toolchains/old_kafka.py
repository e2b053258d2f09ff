"""Former releases of Apache Kafka: one node without TLS and logins. Those before 3.3 need a ZooKeeper beside them."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Self

from support.codecs.kafka_java import KAFKA_4_4, Release
from support.processes.ports import free_ports
from support.toolchains.kafka_tools import JAVA_OPTIONS, kafka_libraries
from support.toolchains.secure_kafka import SMALL_CLEANER, START_TIMEOUT_S, wait_until_kafka_listens

LOGGING = """
log4j.rootLogger=WARN, stdout
log4j.appender.stdout=org.apache.log4j.ConsoleAppender
log4j.appender.stdout.layout=org.apache.log4j.PatternLayout
log4j.appender.stdout.layout.ConversionPattern=%d %p %m (%c)%n
"""
ZOOKEEPER = """
dataDir={data}
clientPort={port}
clientPortAddress=127.0.0.1
admin.enableServer=false
"""
KAFKA = """
broker.id=1
listeners=PLAINTEXT://127.0.0.1:{port}
zookeeper.connect=127.0.0.1:{zookeeper}
log.dirs={data}
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
group.initial.rebalance.delay.ms=0
"""


# The one of Kafka 2.1 does not find addresses in Java 14 and newer.
ZOOKEEPER_LIBRARY = ("org.apache.zookeeper", "zookeeper", "3.5.9")


def release(version: str, scala: str = "2.13") -> Release:
    """For `kafka_libraries`."""
    if version == "4.4.0":
        return KAFKA_4_4  # both have the same directory, so the jars must not depend on which test comes first
    dependencies = [("org.apache.kafka", f"kafka_{scala}", version), ("org.slf4j", "slf4j-log4j12", "1.7.36")]
    if version < "3":
        dependencies.append(ZOOKEEPER_LIBRARY)
    return f"kafka-{version}", dependencies, f"kafka_{scala}-{version}.jar"


class KafkaWithZooKeeper:
    def __init__(self, directory: Path, wanted: Release, settings: Mapping[str, str] | None = None) -> None:
        self._libraries = kafka_libraries(wanted)
        port, zookeeper = free_ports(2)
        self.bootstrap = f"127.0.0.1:{port}"
        self._directory = directory
        self._running: list[subprocess.Popen[bytes]] = []
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "log4j.properties").write_text(LOGGING)
        (directory / "zookeeper.properties").write_text(ZOOKEEPER.format(data=directory / "zookeeper", port=zookeeper))
        text = KAFKA.format(port=port, zookeeper=zookeeper, data=directory / "data") + SMALL_CLEANER
        text += "".join(f"{name}={value}\n" for name, value in (settings or {}).items())
        (directory / "server.properties").write_text(text)

    def __enter__(self) -> Self:
        try:
            # Kafka waits for ZooKeeper.
            self._run("org.apache.zookeeper.server.quorum.QuorumPeerMain", "zookeeper")
            self._run("kafka.Kafka", "server")
            wait_until_kafka_listens(self.bootstrap)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        for process in self._running:
            process.send_signal(signal.SIGKILL)
            process.wait(START_TIMEOUT_S)

    def _run(self, main_class: str, name: str) -> None:
        logging = f"-Dlog4j.configuration=file:{self._directory / 'log4j.properties'}"
        command = [
            "java",
            *JAVA_OPTIONS,
            logging,
            "-Dzookeeper.jmx.log4j.disable=true",
            "-cp",
            f"{self._libraries}/*",
            main_class,
        ]
        with (self._directory / f"{name}.log").open("ab") as log:
            settings = str(self._directory / f"{name}.properties")
            self._running.append(subprocess.Popen([*command, settings], stdout=log, stderr=log))
