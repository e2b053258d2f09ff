"""Testcontainers' modules for Kafka start the Docker image as if it were Kafka's."""

from __future__ import annotations

import os
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer, TopicPartition
from support.toolchains.docker_image import docker, millstream_image
from support.toolchains.installs import SOURCES, installed, need, python_with, run

pytestmark = pytest.mark.toolchain

PROGRAMS = SOURCES / "testcontainers"
# Testcontainers for Python and Node starts versions before 7 and 8 with ZooKeeper.
IMAGE = "millstream:8.0.0"
TIMEOUT_S = 120


@pytest.fixture(scope="module")
def image() -> str:
    return millstream_image(IMAGE)


def python() -> list[str]:
    script = PROGRAMS / "python.py"
    return [python_with("testcontainers-python", [Path(__file__)], "testcontainers==4.15.0", "packaging"), str(script)]


def node() -> list[str]:
    need("node", "npm")
    sources = sorted((PROGRAMS / "node").iterdir())

    def install(directory: Path) -> None:
        for source in sources:
            shutil.copy(source, directory)
        run("npm", "install", "--no-audit", "--no-fund", "--no-package-lock", "--ignore-scripts", directory=directory)

    return ["node", str(installed("testcontainers-node", sources, fetch=install) / "start.js")]


def go() -> list[str]:
    need("go")
    project = PROGRAMS / "go"

    def download(directory: Path) -> None:
        run("go", "mod", "download", directory=project)

    def build(directory: Path) -> None:
        run("go", "build", "-o", str(directory / "start"), ".", directory=project)

    return [str(installed("testcontainers-go", sorted(project.iterdir()), fetch=download, build=build) / "start")]


def java() -> list[str]:
    need("java", "mvn")
    project = PROGRAMS / "java"

    def fetch(directory: Path) -> None:
        run("mvn", "-q", "dependency:copy-dependencies", f"-DoutputDirectory={directory}/libraries", directory=project)

    libraries = installed("testcontainers-java", [project / "pom.xml"], fetch=fetch) / "libraries"
    return ["java", "-cp", f"{libraries}/*", str(project / "Start.java")]


@pytest.fixture(params=[python, node, go, java], ids=lambda start: start.__name__)
def bootstrap(image: str, request: pytest.FixtureRequest) -> Iterator[str]:
    """The address of a container that one of the modules has started."""
    command = request.param()
    # With these, Testcontainers needs no images of its own to stop containers and to find the address of the engine.
    settings = {"TESTCONTAINERS_RYUK_DISABLED": "true", "TESTCONTAINERS_HOST_OVERRIDE": "127.0.0.1"}
    with subprocess.Popen(
        [*command, image], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env={**os.environ, **settings}
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        # The modules may write messages of their own first.
        address = next((line.strip() for line in process.stdout if ":" in line and " " not in line.strip()), "")
        assert address, "the program ended without an address"
        yield address.removeprefix("PLAINTEXT://")
        process.stdin.close()
        assert process.wait(TIMEOUT_S) == 0


def test_started_container_stores_and_returns_a_record(bootstrap: str) -> None:
    producer = Producer({"bootstrap.servers": bootstrap})
    producer.produce("greetings", value="hello", partition=0)
    assert producer.flush(30) == 0

    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": "readers"})
    consumer.assign([TopicPartition("greetings", 0, 0)])
    [message] = consumer.consume(1, timeout=30)
    consumer.close()

    assert message.value() == b"hello"


# The example in the documentation of the image apache/kafka. Containers have no address for IPv6.
APACHE_EXAMPLE = {
    "KAFKA_NODE_ID": "1",
    "KAFKA_PROCESS_ROLES": "broker,controller",
    "KAFKA_LISTENERS": "PLAINTEXT://localhost:9092,CONTROLLER://localhost:9093",
    "KAFKA_ADVERTISED_LISTENERS": "PLAINTEXT://localhost:9092",
    "KAFKA_CONTROLLER_LISTENER_NAMES": "CONTROLLER",
    "KAFKA_LISTENER_SECURITY_PROTOCOL_MAP": "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT",
    "KAFKA_CONTROLLER_QUORUM_VOTERS": "1@localhost:9093",
}


def test_container_is_healthy_and_has_kafkas_tools(image: str) -> None:
    settings = [f"--env={name}={value}" for name, value in APACHE_EXAMPLE.items()]
    started = docker("run", "--detach", "--rm", *settings, image)
    container = started.stdout.strip()
    assert container, started.stderr
    try:
        waiting = "until millstream health 2>/dev/null; do sleep 0.1; done; nc -z localhost 9092"
        assert docker("exec", container, "bash", "-c", waiting).returncode == 0
        server = ("--bootstrap-server", "localhost:9092")
        created = docker("exec", container, "/opt/kafka/bin/kafka-topics.sh", *server, "--create", "--topic", "orders")
        assert created.returncode == 0, created.stderr
        listed = docker("exec", container, "kafka-topics", *server, "--list")
        assert "orders" in listed.stdout
    finally:
        docker("kill", container)
