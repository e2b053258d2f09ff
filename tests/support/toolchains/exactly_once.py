"""Programs that copy or process a topic with exactly-once delivery, while they are killed and started again."""

from __future__ import annotations

import json
import os
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

from confluent_kafka import Message, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from support.processes.cluster_process import ClusterProcess
from support.processes.cluster_waits import leaders, wait_until_all_in_sync
from support.processes.confluent import DEADLINE_S, consumer, create_topic, deliver, poll_until, producer, take
from support.toolchains.installs import SOURCES, go_environment, installed, need, python_with, run
from support.toolchains.programs import LINE_TIMEOUT_S, Program, StartProgram, java_program

SMOKE_TEST_KEYS = 10
# One partition each, so that killing one node interrupts all transactions.
SMOKE_TEST_SETTINGS = {"transaction.state.log.num.partitions": "1", "offsets.topic.num.partitions": "1"}
SMOKE_TEST_TOPICS = (
    *("data", "echo", "max", "min", "min-suppressed", "min-raw", "dif"),
    *("sum", "sws-raw", "sws-suppressed", "cnt", "avg", "tagg", "fk"),
)


def streams_smoke_test(
    cluster: ClusterProcess, directory: Path, start: StartProgram, *, partitions: int, records: int, kills: int
) -> None:
    """Kafka's smoke test for Streams. Each kill ends the Streams client and the coordinator of its transactions."""
    java = java_program("streams")
    admin = AdminClient({"bootstrap.servers": cluster.bootstrap})
    for created in admin.create_topics([NewTopic(topic, partitions) for topic in SMOKE_TEST_TOPICS]).values():
        created.result(DEADLINE_S)
    settings = {
        "bootstrap.servers": cluster.bootstrap,
        "processing.guarantee": "exactly_once_v2",
        # The successor of a killed client finds its id here, and aborts its transactions.
        "state.dir": directory / "state",
        "consumer.session.timeout.ms": 6000,
        "consumer.heartbeat.interval.ms": 1000,
    }
    client = [*java, "org.apache.kafka.streams.tests.StreamsSmokeTest", _write(directory, settings), "process"]

    running = start(client)
    driver = start([*java, "SmokeTest", cluster.bootstrap, str(SMOKE_TEST_KEYS), str(records)])
    for _ in range(kills):
        running.wait_for("processed")
        coordinator = cluster.nodes[leaders(cluster, "__transaction_state")[0][0]]
        running.kill()
        coordinator.kill()
        running = start(client)
        coordinator.start()
        wait_until_all_in_sync(cluster, "__transaction_state")

    driver.wait()
    assert "\nSUCCESS" in driver.output, driver.output[-6000:]
    assert "PROCESSED-MORE-THAN-GENERATED" not in driver.output


def streams_counts_words(bootstrap: str, topic: str, directory: Path, start: StartProgram, *, kills: int) -> None:
    """Two instances of an application with `group.protocol=streams`. Each kill ends the first one."""
    java = java_program("streams")
    counts = f"{topic}-counts"
    words = [f"word-{number}" for number in range(20)]
    create_topic(bootstrap, topic, 4)
    create_topic(bootstrap, counts)

    def run_instance(name: str) -> Program:
        settings = {
            "bootstrap.servers": bootstrap,
            "application.id": topic,
            "group.protocol": "streams",
            "processing.guarantee": "exactly_once_v2",
            "state.dir": directory / name,
        }
        (directory / name).mkdir(exist_ok=True)
        return start([*java, "WordCount", _write(directory / name, settings), topic, counts])

    def count_lines(lines: int) -> None:
        """Add lines with all words, and wait until their counts have arrived."""
        values = ({"value": " ".join(words).encode(), "partition": number % 4} for number in range(lines))
        deliver(producer(bootstrap), topic, values)
        expected = {word: found.get(word, 0) + lines for word in words}
        poll_until(reader, lambda: found == expected, note_count, deadline_s=LINE_TIMEOUT_S)

    def note_count(record: Message) -> None:
        word, count = (record.key() or b"").decode(), int(record.value() or 0)
        assert count > found.get(word, 0), f"{word} was counted again"
        found[word] = count

    found: dict[str, int] = {}
    reader = consumer(bootstrap, isolation_level="read_committed")
    reader.assign([TopicPartition(counts, 0, 0)])
    first = run_instance("first")
    run_instance("second")
    count_lines(100)
    for _ in range(kills):
        first.kill()
        first = run_instance("first")
        count_lines(100)
    reader.close()


def connect_copies_a_file(
    bootstrap: str, topic: str, directory: Path, start: StartProgram, *, records: int, kills: int
) -> None:
    """Kafka Connect with its connector for files."""
    java = java_program("connect")
    source = directory / "lines"
    # The connector keeps the last lines of a file in its buffer of 1 KiB, so there are more than are read.
    source.write_text("".join(f"{number}\n" for number in range(records + 1000)))
    strings = "org.apache.kafka.connect.storage.StringConverter"
    settings: dict[str, Any] = {
        "bootstrap.servers": bootstrap,
        "group.id": topic,
        "exactly.once.source.support": "enabled",
        "key.converter": strings,
        "value.converter": strings,
        "listeners": "http://127.0.0.1:0",
        "plugin.discovery": "service_load",
        "session.timeout.ms": 6000,
        "heartbeat.interval.ms": 1000,
        "scheduled.rebalance.max.delay.ms": 0,
        # A new worker only starts when the transactions of the killed one have ended.
        "producer.transaction.timeout.ms": 6000,
    }
    for kind in ("config", "offset", "status"):
        settings |= {f"{kind}.storage.topic": f"{topic}-{kind}", f"{kind}.storage.replication.factor": -1}
    settings |= {"offset.storage.partitions": 1, "status.storage.partitions": 1}
    connector = {
        "connector.class": "FileStreamSource",
        "exactly.once.support": "required",
        "file": str(source),
        "topic": topic,
        "batch.size": "20",
    }
    worker = [*java, "Worker", _write(directory, settings)]

    create_topic(bootstrap, topic)
    running = start(worker)
    address = running.wait_for("address: ").split()[1]
    request = urllib.request.Request(f"{address}connectors/{topic}/config", json.dumps(connector).encode())
    request.method = "PUT"
    request.add_header("Content-Type", "application/json")
    urllib.request.urlopen(request, timeout=LINE_TIMEOUT_S).close()
    expected = [str(number) for number in range(records)]
    assert _read_while_killing(bootstrap, topic, running, lambda: start(worker), records, kills) == expected


def flink_copies_a_topic(
    bootstrap: str, topic: str, directory: Path, start: StartProgram, *, records: int, kills: int
) -> None:
    """Flink's KafkaSource and KafkaSink. The job also fails on its own, and Flink restarts it."""
    java = java_program("flink")
    target = f"{topic}-copy"
    _produce_numbers(bootstrap, topic, records)
    create_topic(bootstrap, target)

    def restart() -> Program:
        checkpoints = directory.glob("checkpoints/*/chk-*/_metadata")
        last = max(checkpoints, key=lambda path: path.stat().st_mtime_ns)
        return start([*copier, str(last.parent)])

    copier = [*java, "FlinkCopier", bootstrap, topic, target, str(directory / "checkpoints")]
    running = start(copier)
    running.wait_for("failing")
    copied = _read_while_killing(bootstrap, target, running, restart, records, kills)
    assert copied == [str(number) for number in range(records)]


def quixstreams_copies_a_topic(
    bootstrap: str, topic: str, directory: Path, start: StartProgram, *, records: int, kills: int
) -> None:
    """A quixstreams application with state."""
    target = f"{topic}-copy"
    _produce_numbers(bootstrap, topic, records)
    create_topic(bootstrap, target)
    script = str(SOURCES / "quixstreams" / "copier.py")
    copier = [_python_with_quixstreams(), script, bootstrap, topic, target, str(directory / "state")]
    copied = _read_while_killing(bootstrap, target, start(copier), lambda: start(copier), records, kills)
    assert copied == [f"{number} {number}" for number in range(records)]


def franz_go_passes_its_own_test(bootstrap: str, test: str, start: StartProgram, *, records: int) -> None:
    """Run a test of franz-go against the broker."""
    need("go")
    project = SOURCES / "franzgo"

    def build(directory: Path) -> None:
        package = "github.com/twmb/franz-go/pkg/kgo"
        command = ("go", "test", "-vet=off", "-c", "-o", str(directory / "kgo.test"), package)
        run(*command, directory=project, environment=go_environment())

    directory = installed("franz-go-tests", [project / "go.mod", project / "go.sum"], fetch=build)
    environment = {
        **os.environ,
        "KGO_SEEDS": bootstrap,
        "KGO_TEST_RF": "1",
        "KGO_TEST_RECORDS": str(records),
        "KGO_TEST_MAX_TOPIC_PARTS": "3",
        "KGO_LOG_LEVEL": "none",
    }
    finished = start([str(directory / "kgo.test"), "-test.v", "-test.run", test], environment)
    assert finished.wait() == 0, finished.output[-6000:]
    assert "--- PASS" in finished.output, finished.output


def _python_with_quixstreams() -> str:
    requirements = SOURCES / "quixstreams" / "requirements.txt"
    return python_with("quixstreams", [requirements], "-r", str(requirements))


def _write(directory: Path, settings: dict[str, Any]) -> str:
    """Returns the name of a properties file."""
    path = directory / "client.properties"
    path.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
    return str(path)


def _produce_numbers(bootstrap: str, topic: str, records: int) -> None:
    values = ({"key": b"k", "value": b"%d" % number, "partition": 0} for number in range(records))
    create_topic(bootstrap, topic)
    deliver(producer(bootstrap), topic, values)


def _read_while_killing(
    bootstrap: str, topic: str, running: Program, restart: Callable[[], Program], records: int, kills: int
) -> list[str]:
    """Returns the committed records. Between them, the program is killed and started again."""
    reader = consumer(bootstrap, isolation_level="read_committed")
    reader.assign([TopicPartition(topic, 0, 0)])
    values: list[str] = []
    for part in range(1, kills + 2):
        wanted = records * part // (kills + 1) - len(values)
        try:
            values += [(record.value() or b"").decode() for record in take(reader, wanted, deadline_s=LINE_TIMEOUT_S)]
        except AssertionError as error:
            raise AssertionError(f"{len(values)} records, then: {error}\n{running.output[-6000:]}") from None
        if part <= kills:
            running.kill()
            running = restart()
    reader.close()
    return values
