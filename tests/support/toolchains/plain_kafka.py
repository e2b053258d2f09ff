"""One node of Apache Kafka without TLS and logins. It keeps its port and data when it is restarted."""

from __future__ import annotations

import signal
import subprocess
from collections.abc import Mapping
from pathlib import Path
from typing import Self

from support.codecs import kafka_java
from support.processes.ports import free_ports
from support.toolchains.kafka_tools import JAVA_OPTIONS, kafka_libraries
from support.toolchains.secure_kafka import CLUSTER_ID, SMALL_CLEANER, START_TIMEOUT_S, wait_until_kafka_listens

SETTINGS = """
process.roles=broker,controller
node.id=1
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
advertised.listeners=PLAINTEXT://127.0.0.1:{port}
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:{controller}
log.dirs={data}
offsets.topic.num.partitions=3
offsets.topic.replication.factor=1
transaction.state.log.num.partitions=3
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.num.partitions=3
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
group.initial.rebalance.delay.ms=0
"""


class PlainKafka:
    def __init__(
        self,
        directory: Path,
        settings: Mapping[str, str] | None = None,
        *,
        release: kafka_java.Release = kafka_java.KAFKA_4_3,
    ) -> None:
        self._release = release
        port, controller = free_ports(2)
        self.bootstrap = f"127.0.0.1:{port}"
        self.data_directory = directory / "data"
        self._file = directory / "server.properties"
        self._log_path = directory / "server.log"
        self._process: subprocess.Popen[bytes] | None = None
        directory.mkdir(parents=True, exist_ok=True)
        text = SETTINGS.format(port=port, controller=controller, data=self.data_directory) + SMALL_CLEANER
        self._file.write_text(text + "".join(f"{name}={value}\n" for name, value in (settings or {}).items()))
        subprocess.run(
            self._java("kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", str(self._file)),
            check=True,
            capture_output=True,
        )

    def start(self) -> Self:
        with self._log_path.open("ab") as log:
            self._process = subprocess.Popen(self._java("kafka.Kafka", str(self._file)), stdout=log, stderr=log)
        wait_until_kafka_listens(self.bootstrap)
        return self

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        if self._process is not None:
            self._process.send_signal(how)
            self._process.wait(START_TIMEOUT_S)
            self._process = None

    def __enter__(self) -> Self:
        return self.start()

    def __exit__(self, *exception: object) -> None:
        self.stop(signal.SIGKILL)

    def _java(self, main_class: str, *arguments: str) -> list[str]:
        return ["java", *JAVA_OPTIONS, "-cp", f"{kafka_libraries(self._release)}/*", main_class, *arguments]
