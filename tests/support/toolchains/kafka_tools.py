"""Runs Kafka's own command-line tools in one Java process, because starting a JVM takes long.

Each tool is the main class that Kafka's shell script of the same name runs, with the usual arguments.
"""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from support.codecs import kafka_java
from support.toolchains.client_process import ClientProcess
from support.toolchains.installs import QUICK_JAVA, SOURCES, installed, javac, need, skipping_what_fails

MAIN_CLASSES = {
    "kafka-topics": "org.apache.kafka.tools.TopicCommand",
    "kafka-configs": "kafka.admin.ConfigCommand",
    "kafka-acls": "org.apache.kafka.tools.AclCommand",
    "kafka-delegation-tokens": "org.apache.kafka.tools.DelegationTokenCommand",
    "kafka-groups": "org.apache.kafka.tools.GroupsCommand",
    "kafka-streams-groups": "org.apache.kafka.tools.streams.StreamsGroupCommand",
    "kafka-consumer-groups": "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand",
    "kafka-share-groups": "org.apache.kafka.tools.consumer.group.ShareGroupCommand",
    "kafka-console-producer": "org.apache.kafka.tools.ConsoleProducer",
    "kafka-console-consumer": "org.apache.kafka.tools.consumer.ConsoleConsumer",
    "kafka-producer-perf-test": "org.apache.kafka.tools.ProducerPerformance",
    "kafka-consumer-perf-test": "org.apache.kafka.tools.ConsumerPerformance",
    "kafka-get-offsets": "org.apache.kafka.tools.GetOffsetShell",
    "kafka-delete-records": "org.apache.kafka.tools.DeleteRecordsCommand",
    "kafka-log-dirs": "org.apache.kafka.tools.LogDirsCommand",
    "kafka-client-metrics": "org.apache.kafka.tools.ClientMetricsCommand",
    "kafka-cluster": "org.apache.kafka.tools.ClusterTool",
    "kafka-broker-api-versions": "org.apache.kafka.tools.BrokerApiVersionsCommand",
    "kafka-features": "org.apache.kafka.tools.FeatureCommand",
    "kafka-reassign-partitions": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "kafka-leader-election": "org.apache.kafka.tools.LeaderElectionCommand",
    "kafka-metadata-quorum": "org.apache.kafka.tools.MetadataQuorumCommand",
    "kafka-transactions": "org.apache.kafka.tools.TransactionsCommand",
    "transactional-message-copier": "org.apache.kafka.tools.TransactionalMessageCopier",
    "client-compatibility": "org.apache.kafka.tools.ClientCompatibilityTest",
    "kafka-dump-log": "org.apache.kafka.tools.DumpLogSegments",
}

JAVA_OPTIONS = ["-Xmx512m", *QUICK_JAVA, f"-Dlog4j2.configurationFile={SOURCES / 'java' / 'log4j2.properties'}"]


@dataclass(frozen=True)
class Finished:
    """The exit status and output of a tool."""

    status: int
    output: str
    errors: str

    @property
    def lines(self) -> list[str]:
        return [line for line in self.output.splitlines() if line.strip()]

    def rows(self) -> list[dict[str, str]]:
        """The rows of a table with a header. Columns are separated by spaces."""
        heading, *rows = [line.split() for line in self.lines]
        return [dict(zip(heading, row, strict=False)) for row in rows]


def kafka_libraries(release: kafka_java.Release = kafka_java.KAFKA_4_3) -> Path:
    """The directory with Kafka's jars, downloaded once for all checkouts."""
    need("java", "mvn")
    with skipping_what_fails("Kafka's jars"):
        return kafka_java.jars(release)


class KafkaTools:
    def __init__(self, process: ClientProcess) -> None:
        self._process = process

    def run(self, tool: str, *arguments: str, typed: str = "", succeeds: bool = True) -> Finished:
        """Run a tool with `typed` as standard input. If `succeeds`, a non-zero exit status fails the test."""
        answer = self._process.ask(tool, main=MAIN_CLASSES[tool], arguments=arguments, typed=typed)
        finished = Finished(answer["status"], answer["output"], answer["errors"])
        if succeeds:
            assert finished.status == 0, f"{tool} failed:\n{finished.output}\n{finished.errors}"
        return finished

    def close(self) -> None:
        self._process.close()


def command_of(tool: str, *arguments: str) -> list[str]:
    """The command that runs a tool in a process of its own."""
    return ["java", *JAVA_OPTIONS, "-cp", f"{kafka_libraries()}/*", MAIN_CLASSES[tool], *arguments]


def java_command(main_class: str, release: kafka_java.Release = kafka_java.KAFKA_4_3) -> list[str]:
    """The command that runs a class of tests/toolchains/java with the jars of `release`."""
    need("java", "javac", "mvn")
    libraries = kafka_libraries()
    sources = sorted((SOURCES / "java").glob("*.java"))

    def compile_classes(directory: Path) -> None:
        names = [str(source) for source in sources]
        javac("-Xlint:-deprecation", "-cp", f"{libraries}/*", "-d", str(directory), *names, directory=directory)

    classes = installed("java-clients", sources, build=compile_classes)
    return ["java", *JAVA_OPTIONS, "-cp", f"{classes}:{kafka_libraries(release)}/*", main_class]


def start_kafka_tools() -> KafkaTools:
    return KafkaTools(ClientProcess(java_command("KafkaTools")))
