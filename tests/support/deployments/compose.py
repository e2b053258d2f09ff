"""Runs a compose file of docker/ with its limits. Only ports and volumes change, and a listener with TLS is added."""

from __future__ import annotations

import json
import os
import re
import signal
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import yaml

from support.deployments.volumes import Volume, mounted_volume
from support.deployments.workload import write_certificates
from support.processes.ports import free_ports
from support.toolchains.docker_image import docker

USER_ID = 1000


class ComposeProject:
    """A `Deployment`."""

    data_directory = "/data"

    def __init__(self, directory: Path, services: dict[str, Any], volumes: list[Volume], image: str) -> None:
        self.volumes = volumes
        self._file = directory / "compose.json"
        self._name = f"test-{uuid.uuid4().hex[:8]}"
        self._containers = [f"{self._name}-{service}-1" for service in services]
        tls = write_certificates(directory, "127.0.0.1")
        ports = [free_ports(2) for _ in services]
        for service, volume, (plain, encrypted) in zip(services.values(), volumes, ports, strict=True):
            os.chown(volume.path, USER_ID, USER_ID)
            del service["build"]
            service["image"] = image
            service["volumes"] = [f"{volume.path}:/data", f"{directory}/node.pem:/etc/kafka/secrets/node.pem:ro"]
            service["ports"] = [f"127.0.0.1:{port}:{port}" for port in (plain, encrypted)]
            _set_listeners(service["environment"], plain, encrypted)
        self._file.write_text(json.dumps({"services": services}))
        first, second = (",".join(f"127.0.0.1:{port}" for port in each) for each in zip(*ports, strict=True))
        self.clients = [{"bootstrap.servers": first}, {"bootstrap.servers": second, **tls}]

    def compose(self, *arguments: str) -> str:
        return _docker("compose", f"--project-name={self._name}", f"--file={self._file}", *arguments)

    def run(self, *command: str) -> str:
        return _docker("exec", self._containers[0], *command)

    def kill(self) -> None:
        # After `docker kill`, the engine would not start the container again.
        pid = int(self._inspect("State.Pid")[0])
        assert pid > 0, "the container runs"
        os.kill(pid, signal.SIGKILL)

    def restarts(self) -> int:
        return sum(map(int, self._inspect("RestartCount")))

    def is_ready(self) -> bool:
        return set(self._inspect("State.Health.Status")) == {"healthy"}

    def wait_for_probes(self) -> None:
        """Clients also reach a container that is unhealthy."""

    def log(self) -> str:
        return self.compose("logs")

    def _inspect(self, field: str) -> list[str]:
        return _docker("inspect", "--format={{." + field + "}}", *self._containers).split()


@contextmanager
def started_project(directory: Path, file: Path, image: str) -> Iterator[ComposeProject]:
    services = yaml.safe_load(file.read_text())["services"]
    with ExitStack() as stack:
        volumes = [stack.enter_context(mounted_volume(directory / name)) for name in services]
        project = ComposeProject(directory, services, volumes, image)
        stack.callback(project.compose, "down", "--volumes")
        project.compose("up", "--detach", "--wait", "--wait-timeout=90")
        yield project


def _set_listeners(environment: dict[str, str], plain: int, encrypted: int) -> None:
    for name, host in (("KAFKA_LISTENERS", "0.0.0.0"), ("KAFKA_ADVERTISED_LISTENERS", "127.0.0.1")):
        if name in environment:
            both = f"PLAINTEXT_HOST://{host}:{plain},SSL://{host}:{encrypted}"
            environment[name] = re.sub(r"PLAINTEXT_HOST://[^,]+", both, environment[name])
    environment["KAFKA_LISTENER_SECURITY_PROTOCOL_MAP"] += ",SSL:SSL"
    environment["KAFKA_SSL_KEYSTORE_LOCATION"] = "/etc/kafka/secrets/node.pem"


def _docker(*arguments: str) -> str:
    outcome = docker(*arguments)
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr
    return outcome.stdout
