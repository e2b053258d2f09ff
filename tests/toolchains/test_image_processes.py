"""The cores of a container: several processes as one broker, and threads that run in parallel."""

from __future__ import annotations

import urllib.request
import uuid
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from itertools import count

import pytest
from confluent_kafka.admin import AdminClient
from support.processes import confluent
from support.processes.ports import free_ports, free_run_of_ports
from support.toolchains.docker_image import docker, free_threaded_image, millstream_image
from support.waiting import wait_until

pytestmark = pytest.mark.toolchain

TOPIC = "orders"
PARTITIONS = 6
PROCESSES_MAX = 3
TIMEOUT_S = 30
POLL_S = 0.1
# Prints the process of a node. The pattern does not match itself.
FIND_NODE = "for each in /proc/[0-9]*; do if grep -qs '[(]node {})' $each/cmdline; then echo ${{each#/proc/}}; fi; done"


class Container:
    """Its data stay in a volume when it is replaced by one with another number of processes."""

    def __init__(self, image: str) -> None:
        self._image = image
        self._name = f"test-{uuid.uuid4().hex[:8]}"
        self._port = free_run_of_ports(PROCESSES_MAX)
        [self._admin_port] = free_ports(1)
        self.bootstrap = f"localhost:{self._port}"

    def start(self, processes: int) -> None:
        """Returns when Docker calls it healthy."""
        last = self._port + processes - 1
        started = docker(
            *("run", "--detach", f"--name={self._name}", f"--volume={self._name}:/data"),
            *(f"--publish=127.0.0.1:{self._port}-{last}:{self._port}-{last}",),
            *(f"--publish=127.0.0.1:{self._admin_port}:9644", f"--env=KAFKA_PROCESSES={processes}"),
            *(f"--env=KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://{self.bootstrap}", self._image),
        )
        assert started.returncode == 0, started.stderr
        wait_until(lambda: self._inspect("{{.State.Health.Status}}") != "starting")
        assert self._inspect("{{.State.Health.Status}}") == "healthy", self.log()

    def _inspect(self, template: str) -> str:
        return docker("inspect", f"--format={template}", self._name).stdout.strip()

    def log(self) -> str:
        found = docker("logs", self._name)
        return found.stdout + found.stderr

    def run(self, script: str) -> str:
        finished = docker("exec", self._name, "sh", "-c", script)
        assert finished.returncode == 0, finished.stderr
        return finished.stdout.strip()

    def answer(self, path: str) -> str:
        """Empty if the node is not healthy."""
        with (
            suppress(OSError),
            urllib.request.urlopen(f"http://127.0.0.1:{self._admin_port}{path}", timeout=TIMEOUT_S) as found,
        ):
            return str(found.read().decode())
        return ""

    def stop(self) -> int:
        """Returns the exit status. After ten seconds, Docker kills a container, and the status is 137."""
        docker("stop", self._name)
        status = int(self._inspect("{{.State.ExitCode}}"))
        docker("rm", self._name)
        return status

    def remove(self) -> None:
        docker("rm", "--force", self._name)
        docker("volume", "rm", self._name)

    def nodes(self) -> dict[int, int]:
        """The port of each node, as clients see it."""
        found = AdminClient({"bootstrap.servers": self.bootstrap}).list_topics(timeout=TIMEOUT_S).brokers
        return {node.id: node.port - self._port for node in found.values()}

    def leaders(self) -> set[int]:
        found = AdminClient({"bootstrap.servers": self.bootstrap}).list_topics(TOPIC, timeout=TIMEOUT_S)
        return {partition.leader for partition in found.topics[TOPIC].partitions.values()}


@contextmanager
def container_of(image: str) -> Iterator[Container]:
    created = Container(image)
    try:
        yield created
    finally:
        created.remove()


@pytest.fixture
def container() -> Iterator[Container]:
    with container_of(millstream_image("millstream")) as created:
        yield created


def test_data_of_one_process_open_with_three_and_with_one_again(container: Container) -> None:
    numbers = count()
    written: list[int] = []

    def write_to_all_partitions() -> None:
        """Needs a connection to the leader of each."""
        records = [(next(numbers), partition) for partition in range(PARTITIONS) for _ in range(20)]
        client = confluent.producer(container.bootstrap, enable_idempotence=True)
        confluent.deliver(client, TOPIC, [{"value": b"%d" % number, "partition": each} for number, each in records])
        written.extend(number for number, _ in records)

    def stored() -> list[int]:
        found = [confluent.read_partition(container.bootstrap, TOPIC, each) for each in range(PARTITIONS)]
        return sorted(int(message.value() or b"") for messages in found for message in messages)

    container.start(1)
    confluent.create_topic(container.bootstrap, TOPIC, PARTITIONS)
    write_to_all_partitions()
    assert container.stop() == 0

    container.start(3)
    assert container.nodes() == {1: 0, 1001: 1, 2001: 2}
    wait_until(lambda: container.leaders() == {1, 1001, 2001})
    write_to_all_partitions()
    assert stored() == written
    assert container.stop() == 0

    container.start(1)
    wait_until(lambda: container.leaders() == {1})
    write_to_all_partitions()
    assert stored() == written
    assert container.stop() == 0


def test_killed_process_is_replaced_and_all_share_health_and_metrics(container: Container) -> None:
    container.start(2)
    former = container.run(FIND_NODE.format(1001))
    container.run(f"kill -9 {former}")
    wait_until(lambda: container.run(FIND_NODE.format(1001)) not in ("", former))
    wait_until(lambda: container.answer("/health/ready") != "")

    metrics = container.answer("/metrics")
    assert all(f'kafka_server_replicamanager_partitioncount{{process="{each}"}}' in metrics for each in (0, 1))
    client = confluent.producer(container.bootstrap)
    confluent.deliver(client, TOPIC, [{"value": b"%d" % number} for number in range(10)])
    assert container.stop() == 0


def test_image_with_free_threaded_python_serves_without_the_lock_of_the_interpreter() -> None:
    with container_of(free_threaded_image("millstream-free-threaded")) as container:
        container.start(1)
        client = confluent.producer(container.bootstrap)
        confluent.deliver(client, TOPIC, [{"value": b"%d" % number} for number in range(10)])
        assert container.run("python -c 'import sys; print(sys._is_gil_enabled())'") == "False"
        assert "interpreter's lock" not in container.log(), "a dependency has switched it on"
        assert container.stop() == 0
