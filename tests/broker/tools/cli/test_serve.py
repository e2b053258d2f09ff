"""`millstream serve` in a process of its own."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.exhaustive import mostly_exhaustive
from support.log.batches import batch
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient

from millstream.broker.config import BrokerConfig
from millstream.broker.tools.cli.app import run
from millstream.broker.tools.cli.serve import describe_speed, durability_guarantee
from millstream.protocol.errors import ErrorCode
from millstream.protocol.messages.fetch import FetchPartition, FetchRequest, FetchTopic
from millstream.protocol.messages.find_coordinator import FindCoordinatorRequest
from millstream.protocol.messages.groups import JoinGroupRequest, JoinGroupRequestProtocol

pytestmark = pytest.mark.slow

WAIT_S = 60
# More than the socket buffers of both sides can hold.
UNREAD_BYTES = 30_000_000


def test_serve_prints_address_and_guarantee_and_stops_on_ctrl_c(tmp_path: Path) -> None:
    directory = str(tmp_path / "data")
    command = [sys.executable, "-m", "millstream", "serve", "--data", directory]
    command += ["--set", "listeners=PLAINTEXT://127.0.0.1:0", "--set", "zookeeper.connect=x"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        lines = [process.stdout.readline() for _ in range(6)]
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=WAIT_S)
    assert lines[0] == "Millstream is ready.\n"
    assert lines[1].split()[0] == "bootstrap"
    assert not lines[1].strip().endswith(":0")
    assert lines[2].split() == ["data", directory]
    assert "acknowledged records are on disk" in lines[3]
    assert lines[4].split(maxsplit=1) == ["speed", f"{describe_speed()}\n"]
    assert lines[5].startswith("  console     off; --set admin.port=9644 turns it on")
    assert process.returncode == 0, errors
    assert "zookeeper.connect" in errors
    assert "Press Ctrl-C again to stop immediately" in errors


@pytest.mark.exhaustive
@pytest.mark.parametrize("number", mostly_exhaustive([signal.SIGINT, signal.SIGTERM]), ids=lambda number: number.name)
def test_serve_exits_immediately_on_a_second_signal(tmp_path: Path, number: signal.Signals) -> None:
    """After the first signal, the broker waits for a client that does not read its response."""
    command = [sys.executable, "-m", "millstream", "serve", "--json", "--log-level", "error", "--data", str(tmp_path)]
    command += ["--set", "listeners=PLAINTEXT://127.0.0.1:0", "--set", "message.max.bytes=40000000"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None and process.stderr is not None
        bootstrap = json.loads(process.stdout.readline())["bootstrap"]
        assert run(["topics", "create", "unread", "-b", bootstrap]) == 0
        with RawClient(bootstrap) as client:
            assert client.produce("unread", batch(b"x" * UNREAD_BYTES)).error_code == 0
            partition = FetchPartition(partition=0, partition_max_bytes=2 * UNREAD_BYTES)
            client.send(FetchRequest(topics=[FetchTopic(topic="unread", partitions=[partition])]), version=11)
            client.socket.recv(1)  # the broker has begun to send the response

            process.send_signal(number)
            assert process.stderr.readline().startswith("Stopping ")
            process.send_signal(number)

            assert process.wait(WAIT_S) == -number


@pytest.mark.exhaustive
def test_process_1_of_a_container_stops_on_sigterm_while_it_waits_for_a_controller(tmp_path: Path) -> None:
    """The system ignores SIGTERM for process 1 until the process handles it. The shell makes the same setting."""
    [missing] = free_ports(1)
    settings = ["process.roles=broker", "node.id=2", f"controller.quorum.voters=1@127.0.0.1:{missing}"]
    command = [sys.executable, "-m", "millstream", "serve", "--data", str(tmp_path)]
    for setting in [*settings, "listeners=PLAINTEXT://127.0.0.1:0"]:
        command += ["--set", setting]
    ignoring = ["sh", "-c", "trap '' TERM; exec \"$@\"", "sh"]
    with subprocess.Popen([*ignoring, *command], stderr=subprocess.PIPE, text=True) as process:
        try:
            assert process.stderr is not None
            assert any("waiting for a controller" in line for line in process.stderr)
            process.terminate()
            assert process.wait(WAIT_S) == -signal.SIGTERM
        finally:
            process.kill()


def test_serve_reads_settings_from_environment_variables(tmp_path: Path) -> None:
    environ = os.environ | {"KAFKA_NUM_PARTITION": "8"}
    refused = subprocess.run(
        [sys.executable, "-m", "millstream", "serve", "--data", str(tmp_path)],
        env=environ,
        capture_output=True,
        text=True,
        timeout=WAIT_S,
    )
    assert refused.returncode == 2
    assert "did you mean KAFKA_NUM_PARTITIONS" in refused.stderr


def test_client_cannot_forge_log_lines(broker: BrokerProcess) -> None:
    with RawClient(broker.bootstrap) as client:
        request = JoinGroupRequest(
            group_id="g\nforged \x1b[31m",
            session_timeout_ms=10_000,
            rebalance_timeout_ms=10_000,
            protocol_type="consumer",
            protocols=[JoinGroupRequestProtocol(name="range")],
        )
        while client.call(request, version=3).error_code != ErrorCode.NONE:
            client.call(FindCoordinatorRequest(key="g"), version=3)  # creates the coordinator
    log = broker.log_text()
    assert "\nforged" not in log
    assert r"group g\nforged \x1b[31m starts a rebalance" in log


def test_ready_message_is_json_with_json_option(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "millstream", "serve", "--json", "--data", str(tmp_path / "data")]
    command += ["--set", "listeners=PLAINTEXT://127.0.0.1:0", "--set", "flush=os"]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        ready = json.loads(process.stdout.readline())
        process.terminate()
        process.communicate(timeout=WAIT_S)
    assert ready["bootstrap"].startswith("127.0.0.1:")
    assert "flush=os" in ready["durability"]
    assert process.returncode == 0


@pytest.mark.parametrize(
    ("settings", "words"),
    [
        ({}, "on disk"),
        ({"flush": "interval", "log.flush.interval.ms": "50"}, "every 50 ms (flush"),
        ({"flush": "interval", "log.flush.interval.messages": "7"}, "every 7 records (flush"),
        ({"flush": "os"}, "page cache"),
    ],
)
def test_durability_guarantee_depends_on_flush_setting(settings: dict[str, str], words: str) -> None:
    assert words in durability_guarantee(BrokerConfig.from_properties(settings))
