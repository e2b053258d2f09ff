"""A node reports to systemd, through the socket of the environment, when it starts, runs and stops."""

from __future__ import annotations

import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from style.source_files import ROOT
from support.processes.broker_process import StartBroker

from millstream.broker.node.process import READY, ServiceManager, warn_of_interpreter_lock

UNIT = ROOT / "examples" / "deployment" / "systemd" / "millstream.service"
TIMEOUT_S = 60


@pytest.fixture
def manager(tmp_path: Path) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind(str(tmp_path / "notify"))
        manager.settimeout(TIMEOUT_S)
        yield manager


def received(manager: socket.socket, state: str) -> list[str]:
    """The messages up to the first one with this state."""
    messages: list[str] = []
    while not messages or state not in messages[-1].splitlines():
        messages.append(manager.recv(4096).decode())
    return messages


@pytest.mark.exhaustive
def test_node_reports_its_start_its_event_loop_and_its_stop(
    manager: socket.socket, start_broker: StartBroker, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("NOTIFY_SOCKET", manager.getsockname())
    # The socket keeps only ten messages. The node sends one each second, so the test may be slow.
    monkeypatch.setenv("WATCHDOG_USEC", "2000000")
    broker = start_broker()

    assert received(manager, "READY=1")[-1] == "READY=1\nSTATUS=serving clients"
    received(manager, "WATCHDOG=1")
    received(manager, "WATCHDOG=1")
    broker.stop()
    assert "STATUS=" in received(manager, "STOPPING=1")[-1]


def test_abstract_addresses_work_and_a_missing_manager_does_no_harm() -> None:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.bind("")  # the system chooses an abstract address
        ServiceManager({"NOTIFY_SOCKET": "@" + manager.getsockname()[1:].decode()}).notify(READY)
        assert manager.recv(100) == b"READY=1"
    ServiceManager({"NOTIFY_SOCKET": "/missing"}).notify(READY)
    ServiceManager({}).notify(READY)


@pytest.mark.slow
def test_systemd_accepts_the_unit(tmp_path: Path) -> None:
    if shutil.which("systemd-analyze") is None:
        pytest.skip("needs systemd-analyze, which is not installed")
    # The program must exist.
    unit = tmp_path / UNIT.name
    unit.write_text(re.sub(r"^ExecStart=\S+", f"ExecStart={sys.executable}", UNIT.read_text(), flags=re.MULTILINE))
    outcome = subprocess.run(["systemd-analyze", "verify", str(unit)], capture_output=True, text=True)
    assert unit.name not in outcome.stderr, outcome.stderr
    assert outcome.returncode == 0


@pytest.mark.parametrize(("flags", "has_lock"), [("t", True), ("t", False), ("", True)])
def test_node_warns_only_when_free_threaded_python_has_the_interpreter_lock(
    flags: str, has_lock: bool, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(sys, "abiflags", flags)
    monkeypatch.setattr(sys, "_is_gil_enabled", lambda: has_lock, raising=False)

    warn_of_interpreter_lock()

    assert bool(caplog.records) is (flags == "t" and has_lock)
