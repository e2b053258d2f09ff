"""Runs Apache Kafka (KRaft) for comparison.

It needs Java 17 or newer. Maven downloads the jars once to ~/.cache/millstream-peers; to use other jars, set KAFKA_LIBS
to their directory. Kafka has its default settings, except for the replication factors of internal topics, which must
suit the number of nodes, and group.initial.rebalance.delay.ms=0.
"""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

from laboratory.servers import Server, voters
from millstream.broker.tools.bench.cluster import BenchError

KAFKA_VERSION = "4.4.0"
LOG4J_VERSION = "2.24.3"
HEAP = "1g"  # Kafka's default
FORMAT_TIMEOUT_S = 120.0
MAVEN_TIMEOUT_S = 600.0
CACHE = Path.home() / ".cache" / "millstream-peers" / f"kafka-{KAFKA_VERSION}"
_CLUSTER_ID = "bWlsbHN0cmVhbS1wZWVyLQ"

_DEPENDENCIES = (
    ("org.apache.kafka", "kafka_2.13", KAFKA_VERSION),
    ("org.apache.kafka", "kafka-tools", KAFKA_VERSION),
    ("org.apache.logging.log4j", "log4j-slf4j-impl", LOG4J_VERSION),
)
_LOGGING = """<Configuration><Appenders><Console name="console"><PatternLayout pattern="%d %p %c: %m%n"/></Console>
</Appenders><Loggers><Root level="WARN"><AppenderRef ref="console"/></Root></Loggers></Configuration>
"""


def why_no_peer() -> str | None:
    """The reason why Kafka cannot be started, or None if it can."""
    if shutil.which("java") is None:
        return "java is not installed"
    if _libraries() is None and shutil.which("mvn") is None:
        return f"Kafka's jars are missing from {CACHE / 'libs'}, and mvn, which downloads them, is not installed"
    return None


def java_version() -> str:
    """The version that `java -version` reports, or "" without Java."""
    if shutil.which("java") is None:
        return ""
    output = subprocess.run(["java", "-version"], capture_output=True, text=True, timeout=FORMAT_TIMEOUT_S).stderr
    return output.split('"')[1] if output.count('"') > 1 else output.partition("\n")[0]


def _libraries() -> Path | None:
    directory = Path(os.environ.get("KAFKA_LIBS", CACHE / "libs"))
    return directory if (directory / f"kafka_2.13-{KAFKA_VERSION}.jar").exists() else None


def ensure_libraries() -> Path:
    """The directory with Kafka's jars. Downloads them with Maven if necessary."""
    found = _libraries()
    if found is not None:
        return found
    CACHE.mkdir(parents=True, exist_ok=True)
    dependencies = "".join(
        f"<dependency><groupId>{group}</groupId><artifactId>{name}</artifactId><version>{version}</version></dependency>"
        for group, name, version in _DEPENDENCIES
    )
    (CACHE / "pom.xml").write_text(
        '<project xmlns="http://maven.apache.org/POM/4.0.0"><modelVersion>4.0.0</modelVersion>'
        "<groupId>millstream</groupId><artifactId>peer</artifactId><version>1</version><packaging>pom</packaging>"
        f"<dependencies>{dependencies}</dependencies></project>"
    )
    target = f"-DoutputDirectory={CACHE / 'libs'}"
    subprocess.run(
        ["mvn", "-q", "-f", str(CACHE / "pom.xml"), "dependency:copy-dependencies", target],
        check=True,
        timeout=MAVEN_TIMEOUT_S,
    )
    return CACHE / "libs"


def java_command(main_class: str, heap: str, directory: Path) -> list[str]:
    """Runs a class of Kafka with the flags of Kafka's start script. Writes the settings of its log to `directory`."""
    (directory / "log4j2.xml").write_text(_LOGGING)
    flags = ["-server", "-XX:+UseG1GC", "-XX:MaxGCPauseMillis=20", "-XX:InitiatingHeapOccupancyPercent=35"]
    flags += ["-XX:+ExplicitGCInvokesConcurrent", "-Djava.awt.headless=true"]
    flags += [f"-Dlog4j2.configurationFile={directory / 'log4j2.xml'}"]
    return ["java", f"-Xms{heap}", f"-Xmx{heap}", *flags, "-cp", f"{ensure_libraries()}/*", main_class]


class Kafka(Server):
    label = "Apache Kafka"

    def prepare(self) -> None:
        super().prepare()
        self._properties = self.directory / "server.properties"
        self._properties.write_text("".join(f"{key}={value}\n" for key, value in self._settings().items()))
        command = java_command("kafka.tools.StorageTool", "256m", self.directory)
        command += ["format", "-t", _CLUSTER_ID, "-c", str(self._properties), "--ignore-formatted"]
        done = subprocess.run(command, capture_output=True, text=True, timeout=FORMAT_TIMEOUT_S)
        if done.returncode:
            raise BenchError(f"cannot format Kafka's storage:\n{done.stdout}{done.stderr}")

    def command(self) -> list[str]:
        return [*java_command("kafka.Kafka", HEAP, self.directory), str(self._properties)]

    def _settings(self) -> dict[str, str]:
        controller = f"127.0.0.1:{self.place.controller_port}"
        replicas = str(min(3, len(self.nodes)))
        return {
            "process.roles": "broker,controller",
            "node.id": str(self.place.node_id),
            "controller.quorum.voters": voters(self.nodes),
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.bootstrap},CONTROLLER://{controller}",
            "advertised.listeners": f"PLAINTEXT://{self.bootstrap}",
            "log.dirs": str(self.directory / "data"),
            "default.replication.factor": replicas,
            "offsets.topic.replication.factor": replicas,
            "transaction.state.log.replication.factor": replicas,
            "transaction.state.log.min.isr": "1",
            "share.coordinator.state.topic.replication.factor": replicas,
            "share.coordinator.state.topic.min.isr": "1",
            "group.initial.rebalance.delay.ms": "0",
            **self.settings,
        }
