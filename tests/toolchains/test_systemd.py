"""The unit file in examples/deployment, with a real systemd."""

from __future__ import annotations

import re
import urllib.request
from pathlib import Path

import pytest
from support.deployments.control_groups import own_control_group
from support.deployments.systemd import started_service
from support.deployments.workload import Workload
from support.processes import confluent
from support.toolchains.installs import ROOT

pytestmark = pytest.mark.toolchain

UNIT = (ROOT / "examples" / "deployment" / "systemd" / "millstream.service").read_text()
WITHOUT_MINCORE = "cannot use the system call mincore"
EMPTY_THE_DISK = """
mkdir /disk; mount --bind /var/lib/private /disk; mount --make-private /disk; umount /var/lib/private
mv /disk/millstream /var/lib/private; chmod 700 /var/lib/private; chmod 755 /disk
"""


def test_workload_passes_with_several_processes_that_stop_in_order(tmp_path: Path) -> None:
    with started_service(tmp_path, UNIT, processes=2) as service:
        assert service.show("StatusText") == "serving clients with 2 processes"

        Workload(service, megabytes=20).run()

        assert WITHOUT_MINCORE not in service.log()
        with urllib.request.urlopen(f"http://127.0.0.1:{service.admin_port}/metrics") as page:
            assert page.read().count(b"\nmillstream_disk_free_bytes") == 1
        service.run("systemctl", "stop", "millstream")
        assert (service.show("Result"), service.show("ExecMainStatus")) == ("success", "0")


def test_workload_passes_under_the_filter_of_earlier_releases(tmp_path: Path) -> None:
    """Users keep their copy of the unit. Its filter kills, so this test also finds every new forbidden call."""
    unit, count = re.subn(r"(SystemCall(Filter|ErrorNumber)=.*\n)+", "SystemCallFilter=@system-service\n", UNIT)
    assert count == 1
    with started_service(tmp_path, unit, processes=1) as service:
        Workload(service, megabytes=20).run()

        assert service.restarts() == 1
        assert WITHOUT_MINCORE in service.log()


def test_node_survives_forbidden_calls(tmp_path: Path) -> None:
    unit = f"{UNIT}[Service]\nSystemCallFilter=~mincore sched_setaffinity fadvise64 sync_file_range\n"
    with started_service(tmp_path, unit, processes=1) as service:
        address = service.clients[0]["bootstrap.servers"]
        confluent.deliver(confluent.producer(address), "orders", [{"value": bytes(900_000), "partition": 0}] * 3)

        assert len(confluent.read_partition(address, "orders")) == 3
        assert service.restarts() == 0


def test_service_starts_from_a_backup_that_root_has_restored(tmp_path: Path) -> None:
    manual = (ROOT / "docs" / "operations" / "systemd.md").read_text()
    [commands] = re.findall(r"```\n(systemctl stop millstream\nmv .*?)```", manual, re.DOTALL)
    with started_service(tmp_path, UNIT, processes=1) as service:
        address = service.clients[0]["bootstrap.servers"]
        confluent.deliver(confluent.producer(address), "orders", [{"value": b"saved", "partition": 0}])
        service.run("millstream", "backup", "/backups/monday", "--data", service.data_directory)
        confluent.deliver(confluent.producer(address), "orders", [{"value": b"later", "partition": 0}])

        service.run("sh", "-ec", commands)

        assert [each.value() for each in confluent.read_partition(address, "orders")] == [b"saved"]


def test_service_starts_with_the_first_user_that_root_has_created(tmp_path: Path) -> None:
    manual = (ROOT / "docs" / "operations" / "systemd.md").read_text()
    [command] = re.findall(r".* users set admin .*", manual)
    with started_service(tmp_path, UNIT, processes=1) as service:
        service.run("systemctl", "stop", "millstream")
        service.run("rm", "-r", "/var/lib/millstream", "/var/lib/private/millstream")

        service.run("sh", "-ec", f"echo secret | {command}; systemctl start millstream")

        assert "admin" in service.run("millstream", "users", "list", "-b", service.clients[0]["bootstrap.servers"])


def test_service_keeps_its_data_when_it_gets_a_disk(tmp_path: Path) -> None:
    manual = (ROOT / "docs" / "operations" / "systemd.md").read_text()
    [commands] = re.findall(r"```\n(mkdir -p -m 700 .*?)```", manual, re.DOTALL)
    with started_service(tmp_path, UNIT, processes=1) as service:
        address = service.clients[0]["bootstrap.servers"]
        confluent.deliver(confluent.producer(address), "orders", [{"value": b"saved", "partition": 0}])
        service.run("systemctl", "stop", "millstream")
        # The node's volume becomes the new disk, and its data goes to the root disk.
        service.run("sh", "-ec", EMPTY_THE_DISK)

        service.run("sh", "-ec", commands.replace("UUID=DISK", "/disk").replace("auto defaults", "none bind"))
        # This systemd runs no generators by itself.
        service.run("/lib/systemd/system-generators/systemd-fstab-generator", "/etc/systemd/system", "/tmp", "/tmp")
        service.run("sh", "-ec", "systemctl daemon-reload; systemctl start millstream")

        assert [each.value() for each in confluent.read_partition(address, "orders")] == [b"saved"]
        service.run("test", "-d", "/disk/millstream/orders-0")
        assert "var-lib-private.mount" in service.show("Requires").split()


def test_only_own_control_groups_are_removed(tmp_path: Path) -> None:
    (tmp_path / "kubepods").mkdir()
    with own_control_group([tmp_path]) as name:
        (tmp_path / name / "kubepods" / "pod").mkdir(parents=True)
    assert list(tmp_path.iterdir()) == [tmp_path / "kubepods"]
