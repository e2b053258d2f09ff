"""Runs a unit file under the systemd of this machine, with its whole sandbox and without Docker.

systemd is the first process of new namespaces. It has a root directory and a control group of its own, and shares only
the network. This checkout is installed in /opt/millstream there.
"""

from __future__ import annotations

import os
import subprocess
import sys
import sysconfig
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from support.deployments.control_groups import own_control_group, unified_hierarchy
from support.deployments.volumes import Volume, mounted_volume
from support.deployments.workload import write_certificates
from support.processes.ports import free_ports
from support.toolchains.installs import ROOT, need
from support.waiting import DEADLINE_S, wait_until

BOOT = Path(__file__).with_name("boot_systemd.sh")
# The sandbox hides home directories, where Python and the checkout may be.
MOUNTS = {
    **{path: path for path in ("/usr", "/bin", "/sbin", "/lib", "/lib64") if os.path.exists(path)},
    "/opt/python": sys.base_prefix,
    "/opt/packages": sysconfig.get_path("purelib"),
    "/opt/source": str(ROOT),
}
COMMAND = f"""#!/bin/sh
export LD_LIBRARY_PATH=/opt/python/lib PYTHONPATH=/opt/source:/opt/packages
exec /opt/python/bin/{Path(sys.executable).resolve().name} -m millstream "$@"
"""
# The key is passed as docs/operations/systemd.md says. There is no journald.
DROP_IN = """[Service]
LoadCredential=node.pem:/etc/millstream/node.pem
StandardOutput=append:/node.log
"""


class SystemdService:
    """A `Deployment`."""

    data_directory = "/var/lib/millstream"

    def __init__(self, root: Path, volume: Volume, unit: str, processes: int) -> None:
        self._root = root
        self.volumes = [volume]
        self.admin_port, *ports = free_ports(1 + 2 * processes)
        plain, encrypted = ([f"127.0.0.1:{port}" for port in ports[start::2]] for start in (0, 1))
        settings = {
            "listeners": ",".join([f"PLAINTEXT://{each}" for each in plain] + [f"SSL://{each}" for each in encrypted]),
            "ssl.keystore.location": "/run/credentials/millstream.service/node.pem",
            "log.cleaner.backoff.ms": 1000,
            "processes": processes,
            "admin.port": self.admin_port,
        }
        for name, text in {
            "etc/millstream/server.properties": "".join(f"{key}={value}\n" for key, value in settings.items()),
            "etc/systemd/system/millstream.service": unit,
            "etc/systemd/system/millstream.service.d/test.conf": DROP_IN,
            "etc/systemd/system/basic.target": "[Unit]\n",
            "etc/systemd/system/sysinit.target": "[Unit]\n",
            "etc/passwd": "root:x:0:0::/root:/bin/sh\n",
            "etc/group": "root:x:0:\n",
            "etc/machine-id": "1" * 32,
            "opt/millstream/bin/millstream": COMMAND,
            "node.log": "",
        }.items():
            (root / name).parent.mkdir(parents=True, exist_ok=True)
            (root / name).write_text(text)
        (root / "opt/millstream/bin/millstream").chmod(0o755)
        (root / "etc/millstream").chmod(0o700)
        tls = write_certificates(root / "etc/millstream", "127.0.0.1")
        self.clients = [{"bootstrap.servers": plain[0]}, {"bootstrap.servers": encrypted[0], **tls}]

    @contextmanager
    def booted(self, group: Path) -> Iterator[None]:
        join = ["sh", "-c", 'echo $$ > "$0" && exec "$@"', group / "cgroup.procs"]
        separate = ["unshare", "--mount", "--pid", "--cgroup", "--uts", "--ipc", "--fork", "--kill-child"]
        mounts = [path for target, source in MOUNTS.items() for path in (source, target)]
        starter = subprocess.Popen([*join, *separate, "sh", BOOT, self._root, self.volumes[0].path, *mounts])

        def first_process() -> str:
            assert starter.poll() is None, "systemd has ended"
            pid = Path(f"/proc/{starter.pid}/task/{starter.pid}/children").read_text().strip()
            # Until it has changed its root, the process sees the socket of the machine's own systemd.
            is_up = all(Path(f"/proc/{pid}/root/{name}").exists() for name in ("node.log", "run/systemd/private"))
            return pid if is_up else ""

        try:
            self._pid = wait_until(first_process, "systemd runs")
            yield
        finally:
            starter.kill()
            starter.wait()

    def run(self, *command: str) -> str:
        enter = ["nsenter", f"--target={self._pid}", "--mount", "--pid", "--cgroup"]
        path = {"PATH": "/opt/millstream/bin:/usr/bin:/bin"}
        outcome = subprocess.run([*enter, *command], env=path, capture_output=True, text=True, timeout=DEADLINE_S)
        assert outcome.returncode == 0, outcome.stdout + outcome.stderr + self.log()
        return outcome.stdout.strip()

    def show(self, name: str) -> str:
        return self.run("systemctl", "show", "millstream", "-P", name)

    def kill(self) -> None:
        self.run("systemctl", "kill", "--signal=KILL", "--kill-who=main", "millstream")

    def restarts(self) -> int:
        return int(self.show("NRestarts"))

    def is_ready(self) -> bool:
        return self.show("SubState") == "running"

    def wait_for_probes(self) -> None:
        """Clients connect to the node directly. The check of a load balancer must succeed, too."""
        urllib.request.urlopen(f"http://127.0.0.1:{self.admin_port}/health/ready?writes=false").close()

    def log(self) -> str:
        return (self._root / "node.log").read_text()


@contextmanager
def started_service(directory: Path, unit: str, *, processes: int) -> Iterator[SystemdService]:
    """Yields when `systemctl start` has returned."""
    need("/lib/systemd/systemd", "unshare", "nsenter", "setpriv")
    hierarchy = unified_hierarchy()
    if hierarchy is None or not os.access(hierarchy, os.W_OK):
        pytest.skip("needs root and cgroup v2: the unit file is NOT tested")
    with mounted_volume(directory / "volume") as volume, own_control_group([hierarchy]) as group:
        service = SystemdService(directory / "root", volume, unit, processes)
        with service.booted(hierarchy / group):
            service.run("systemctl", "start", "millstream")
            yield service
