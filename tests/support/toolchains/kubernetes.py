"""The control plane of a real Kubernetes cluster, on loopback. It creates pods, but there is no machine to run them."""

from __future__ import annotations

import json
import os
import subprocess
import time
from pathlib import Path
from typing import Any

from support.processes.ports import free_ports
from support.toolchains.installs import conda_files, need, run

VERSION = "1.34"
PACKAGES = ["etcd", f"kubernetes-server={VERSION}", f"kubernetes-client={VERSION}", "kubernetes-helm"]
# For scripts/try_kubernetes.py, which also runs the pods.
PACKAGES += ["coredns", "cni-plugins"]
DEADLINE_S = 120.0
POLL_S = 0.2


def packages() -> Path:
    """The directory with the programs. Skips the test if they cannot be installed."""
    need("openssl")
    return conda_files("kubernetes", *PACKAGES)


class KubernetesControlPlane:
    """`helm` and `kubectl` use its API server as administrator."""

    def __init__(self, directory: Path) -> None:
        self.packages = packages()
        self._directory = directory
        self._processes: list[subprocess.Popen[bytes]] = []
        self.config = directory / "kubeconfig"
        path = f"{self.packages}/bin:{os.environ['PATH']}"
        self._environment = {**os.environ, "KUBECONFIG": str(self.config), "HOME": str(directory), "PATH": path}

    def __enter__(self) -> KubernetesControlPlane:
        etcd, etcd_peers, api, controllers = free_ports(4)
        database = f"http://127.0.0.1:{etcd}"
        key = self._directory / "key.pem"
        run("openssl", "genrsa", "-out", str(key), "2048", directory=self._directory)
        (self._directory / "tokens").write_text('secret,admin,admin,"system:masters"\n')
        self.config.write_text(_client_config(f"https://127.0.0.1:{api}"))
        try:
            self.start(
                "etcd",
                f"--data-dir={self._directory}/etcd",
                f"--listen-client-urls={database}",
                f"--advertise-client-urls={database}",
                f"--listen-peer-urls=http://127.0.0.1:{etcd_peers}",
            )
            self.start(
                "kube-apiserver",
                f"--etcd-servers={database}",
                "--bind-address=127.0.0.1",
                f"--secure-port={api}",
                f"--cert-dir={self._directory}/certificates",
                f"--token-auth-file={self._directory}/tokens",
                "--service-account-issuer=https://kubernetes.default.svc",
                f"--service-account-key-file={key}",
                f"--service-account-signing-key-file={key}",
                "--service-cluster-ip-range=10.96.0.0/16",
                "--endpoint-reconciler-type=none",
                "--advertise-address=192.0.2.1",  # nobody uses it
                "--kubelet-preferred-address-types=InternalIP",
            )
            self.wait_for("get", "--raw=/readyz")
            self.start(
                "kube-controller-manager",
                f"--kubeconfig={self.config}",
                "--bind-address=127.0.0.1",
                f"--secure-port={controllers}",
                f"--service-account-private-key-file={key}",
                "--leader-elect=false",
            )
            self.wait_for("get", "serviceaccount", "default")
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *exception: object) -> None:
        for process in reversed(self._processes):
            process.kill()
            process.wait()

    def helm(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self._run("helm", *arguments)

    def kubectl(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        return self._run("kubectl", *arguments)

    def shell(self, script: str) -> subprocess.CompletedProcess[str]:
        return self._run("sh", "-ec", script)

    def resources(self, *arguments: str) -> list[dict[str, Any]]:
        """What `kubectl get` finds."""
        found = self.kubectl("get", *arguments, "--output=json")
        assert found.returncode == 0, found.stderr
        items: list[dict[str, Any]] = json.loads(found.stdout)["items"]
        return items

    def wait_for(self, *arguments: str) -> None:
        """Repeat a `kubectl` command until it succeeds."""
        deadline = time.monotonic() + DEADLINE_S
        while (outcome := self.kubectl(*arguments)).returncode:
            assert time.monotonic() < deadline, outcome.stderr
            assert all(process.poll() is None for process in self._processes), "a process of the cluster has ended"
            time.sleep(POLL_S)

    def start(self, program: str, *arguments: str) -> None:
        with (self._directory / f"{program}.log").open("wb") as log:
            command = [program, *arguments]
            self._processes.append(subprocess.Popen(command, env=self._environment, stdout=log, stderr=log))

    def _run(self, program: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [program, *arguments]
        return subprocess.run(command, env=self._environment, capture_output=True, text=True, check=False)


def _client_config(server: str) -> str:
    return json.dumps(
        {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "test", "cluster": {"server": server, "insecure-skip-tls-verify": True}}],
            "users": [{"name": "admin", "user": {"token": "secret"}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "admin"}}],
            "current-context": "test",
        }
    )
