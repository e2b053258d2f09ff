"""The installed Helm chart, for scripts/try_kubernetes.py. Clients know only the name of its service."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from support.deployments.volumes import Volume
from support.deployments.workload import Client
from support.toolchains.kubernetes import KubernetesControlPlane

PODS = "--selector=app.kubernetes.io/name=millstream"


class ChartRelease:
    """A `Deployment`. `runtime` is the socket of the cluster's containerd."""

    data_directory = "/data"

    def __init__(self, cluster: KubernetesControlPlane, runtime: Path, volumes: Sequence[Volume], tls: Client) -> None:
        self._cluster = cluster
        self._runtime = runtime
        self.volumes = volumes
        self.clients = [{"bootstrap.servers": "millstream:9092", **tls}]

    def run(self, *command: str) -> str:
        outcome = self._cluster.kubectl("exec", "millstream-0", "--", *command)
        assert outcome.returncode == 0, outcome.stdout + outcome.stderr
        return outcome.stdout

    def kill(self) -> None:
        container = self._containers()[0]["containerID"].removeprefix("containerd://")
        tasks = ["ctr", f"--address={self._runtime}", "--namespace=k8s.io", "tasks"]
        subprocess.run([*tasks, "kill", "--signal=KILL", container], check=True)

    def restarts(self) -> int:
        return sum(each["restartCount"] for each in self._containers())

    def is_ready(self) -> bool:
        return all(each["ready"] for each in self._containers())

    def wait_for_probes(self) -> None:
        """Kubernetes reports no probe that succeeds, so this waits for as long as it needs to give up on a pod."""
        probe = self._cluster.resources("pods", PODS)[0]["spec"]["containers"][0]["readinessProbe"]
        time.sleep(probe["periodSeconds"] * (probe["failureThreshold"] + 2))

    def log(self) -> str:
        logs = ("logs", PODS, "--prefix", "--tail=-1", "--ignore-errors")
        return self._cluster.kubectl(*logs, "--previous").stdout + self._cluster.kubectl(*logs).stdout

    def _containers(self) -> list[dict[str, Any]]:
        return [pod["status"]["containerStatuses"][0] for pod in self._cluster.resources("pods", PODS)]
