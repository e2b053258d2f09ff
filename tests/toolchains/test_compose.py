"""Compose files with the Docker image: those in docker/, and one with the settings of another image."""

from __future__ import annotations

import re
import uuid
from pathlib import Path

import pytest
from support.deployments.compose import started_project
from support.deployments.workload import Workload
from support.toolchains.docker_image import docker, millstream_image
from support.toolchains.installs import ROOT

pytestmark = pytest.mark.toolchain

# With the variables and the directory of bitnami/kafka.
BITNAMI = """
services:
  kafka:
    image: millstream
    environment:
      ALLOW_PLAINTEXT_LISTENER: "yes"
      KAFKA_KRAFT_CLUSTER_ID: abcdefghijklmnopqrstuv
      KAFKA_CFG_NODE_ID: 0
      KAFKA_CFG_PROCESS_ROLES: controller,broker
      KAFKA_CFG_CONTROLLER_QUORUM_VOTERS: 0@kafka:9093
      KAFKA_CFG_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_CFG_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093
      KAFKA_CFG_ADVERTISED_LISTENERS: PLAINTEXT://kafka:9092
      KAFKA_CFG_LISTENER_SECURITY_PROTOCOL_MAP: CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
    volumes: ["data:/bitnami/kafka/data"]
volumes: {data: }
"""


@pytest.fixture(scope="module")
def image() -> str:
    image = millstream_image("millstream")
    if docker("compose", "version").returncode:
        pytest.skip("needs the Compose plugin of Docker")
    return image


@pytest.mark.parametrize("name", ["compose.yaml", "compose-cluster.yaml"])
def test_workload_passes_within_the_limits(name: str, image: str, tmp_path: Path) -> None:
    with started_project(tmp_path, ROOT / "docker" / name, image) as project:
        Workload(project, megabytes=300).run()


@pytest.mark.parametrize(
    ("name", "service", "server", "processes"),
    [
        ("compose.yaml", "kafka", "kafka:29092", 1),
        ("compose.yaml", "kafka", "kafka:29092", 3),
        ("compose-cluster.yaml", "kafka-3", "kafka-1:29092", 1),
        ("bitnami.yaml", "kafka", "kafka:9092", 1),
    ],
)
def test_compose_file_starts_nodes_that_store_records(
    name: str, service: str, server: str, processes: int, image: str, tmp_path: Path
) -> None:
    file = ROOT / "docker" / name
    if not file.exists():
        file = tmp_path / name
        file.write_text(BITNAMI)
    text = file.read_text().replace("image: millstream", f"image: {image}").replace("context: ..", f"context: {ROOT}")
    (tmp_path / name).write_text(text)
    # The test needs no ports of this machine, which other programs may use.
    services = re.findall(r"^  (kafka\S*):$", text, re.MULTILINE)
    changes = f'{{ports: !reset [], environment: {{KAFKA_PROCESSES: "{processes}"}}}}'
    (tmp_path / "override.yaml").write_text("services:\n" + "".join([f"  {each}: {changes}\n" for each in services]))
    files = (f"--file={tmp_path / name}", f"--file={tmp_path}/override.yaml")

    def compose(*arguments: str) -> str:
        outcome = docker("compose", f"--project-name={project}", *files, *arguments)
        assert outcome.returncode == 0, outcome.stderr
        return outcome.stdout

    project = f"test-{uuid.uuid4().hex[:8]}"
    script = f"""
        cub kafka-ready -b {server} {len(services)} 60 || exit
        kafka-topics.sh --bootstrap-server {server} --create --topic orders >&2
        echo hello | kafka-console-producer.sh --bootstrap-server {server} --topic orders >&2
        kafka-console-consumer.sh --bootstrap-server {server} --topic orders --from-beginning --max-messages 1
    """
    try:
        compose("up", "--detach", "--no-build", "--wait", "--wait-timeout=90")
        assert compose("exec", "--no-TTY", service, "bash", "-lc", script).strip() == "hello"
    finally:
        docker("compose", f"--project-name={project}", *files, "down", "--volumes")


def test_container_of_the_example_is_healthy_when_its_setup_is_applied(image: str, tmp_path: Path) -> None:
    changes = f'{{image: "{image}", ports: !reset [], environment: {{KAFKA_CREATE_TOPICS: "state:1:1:compact"}}}}'
    (tmp_path / "override.yaml").write_text(f"services:\n  kafka: {changes}\n")
    files = (f"--file={ROOT}/examples/setup/compose.yaml", f"--file={tmp_path}/override.yaml")
    compose = ("compose", f"--project-name=test-{uuid.uuid4().hex[:8]}", *files)
    script = "millstream apply /setup/millstream.yaml --dry-run >&2 && kafka-topics --list --exclude-internal"
    try:
        started = docker(*compose, "up", "--wait", "--wait-timeout=90")
        assert started.returncode == 0, started.stderr
        listed = docker(*compose, "exec", "--no-TTY", "kafka", "bash", "-c", script)
        assert listed.stdout.split() == ["dlq.photos", "photos", "state"], listed.stderr
        log = docker(*compose, "logs").stdout
        assert "applied     /setup/millstream.yaml, KAFKA_CREATE_TOPICS" in log.partition("Kafka Server started")[0]
    finally:
        docker(*compose, "down", "--volumes")
