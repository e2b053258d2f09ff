"""Everything works in a Python without the names that macOS lacks."""

from __future__ import annotations

import resource
import subprocess
import sys
from pathlib import Path

import pytest
from confluent_kafka import Producer
from support.macos import macos_environment
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_run_of_ports

from millstream.broker.platform.descriptors import MACOS_DESCRIPTORS_MAX


def run(*command: str, directory: Path) -> str:
    return _run_python(["-m", *command], directory)


def run_code(code: str, directory: Path) -> str:
    return _run_python(["-c", code], directory)


def _run_python(arguments: list[str], directory: Path) -> str:
    outcome = subprocess.run(
        [sys.executable, *arguments], cwd=directory, env=macos_environment(), capture_output=True, text=True
    )
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr
    return outcome.stdout


def produce_numbers(node: BrokerProcess, count: int) -> None:
    producer = Producer({"bootstrap.servers": node.bootstrap})
    for number in range(count):
        producer.produce("orders", str(number))
    assert producer.flush(60) == 0


# Prints what the process asks of the disk.
SYNCS = """
import fcntl, os
sync = fcntl.fcntl
def control_file(fd, command, *arguments):
    print(command == fcntl.F_FULLFSYNC, os.readlink(f"/dev/fd/{fd}") == os.path.realpath("."))
    return sync(fd, command, *arguments)
fcntl.fcntl = control_file
from millstream.wal import OsFilesystem
file = OsFilesystem().open("records", create=True)
file.append([b"one", b"two"])
file.datasync()
file.write_durably([b"three", b"four"], 6)
OsFilesystem().sync_directory(".")
print(file.pread(100, 0).decode())
"""


def test_syncs_reach_the_disk_and_not_only_its_cache(tmp_path: Path) -> None:
    assert run_code(SYNCS, tmp_path).splitlines() == ["True False", "True False", "True True", "onetwothreefour"]


# Begins with the limit that macOS gives to programs.
LIMIT = """
from resource import RLIMIT_NOFILE, getrlimit, setrlimit
from millstream.broker.platform.descriptors import raise_descriptor_limit
setrlimit(RLIMIT_NOFILE, (256, getrlimit(RLIMIT_NOFILE)[1]))
print(raise_descriptor_limit(), getrlimit(RLIMIT_NOFILE)[0])
"""


def test_limit_of_open_files_is_raised_as_far_as_the_system_permits(tmp_path: Path) -> None:
    _, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    possible = hard if 0 < hard < MACOS_DESCRIPTORS_MAX else MACOS_DESCRIPTORS_MAX

    assert run_code(LIMIT, tmp_path) == f"{possible} {possible}\n"


@pytest.fixture
def node(tmp_path: Path):
    process = BrokerProcess(tmp_path / "node")
    process.environment = macos_environment()
    yield process.start()
    process.kill()


@pytest.mark.exhaustive
def test_acknowledged_records_are_there_after_a_kill(node: BrokerProcess, tmp_path: Path) -> None:
    produce_numbers(node, 100)
    node.kill()
    node.start()

    consumed = run(
        "millstream", "consume", "orders", "--from", "beginning", "--max-messages", "100", "-b", node.bootstrap,
        directory=tmp_path,
    )  # fmt: skip
    assert sorted(map(int, consumed.split())) == list(range(100))


@pytest.mark.exhaustive
def test_backup_of_a_running_node_is_restored(node: BrokerProcess, tmp_path: Path) -> None:
    run("millstream", "topics", "create", "orders", "-b", node.bootstrap, directory=tmp_path)
    run("millstream", "backup", "copy", "--data", str(node.data_directory), directory=tmp_path)
    run("millstream", "restore", "copy", "--data", "restored", directory=tmp_path)

    assert (tmp_path / "restored" / "orders-0").is_dir()


# Without responses, every connection fills its buffers, and the benchmark waits until the node has stored all that.
UNACKNOWLEDGED = ["--acks", "0", "--concurrency", "2"]


@pytest.mark.exhaustive
@pytest.mark.parametrize("load", [[], ["--rate-limit", "500"], UNACKNOWLEDGED, ["--mode", "round-trip"]])
def test_benchmark_measures(node: BrokerProcess, tmp_path: Path, load: list[str]) -> None:
    arguments = ["-b", node.bootstrap, "--duration", "2s", "--warmup-duration", "0s", *load]

    assert "p99" in run("millstream", "bench", *arguments, directory=tmp_path)


@pytest.mark.exhaustive
def test_cluster_serves_after_a_node_was_killed(tmp_path: Path) -> None:
    script = "millstream cluster kill 2 && millstream topics create orders -r 1"

    run("millstream", "cluster", "run", "--nodes", "3", "--", "sh", "-c", script, directory=tmp_path)


@pytest.mark.exhaustive
def test_several_processes_end_with_their_supervisor_and_start_again(tmp_path: Path) -> None:
    """The next start needs the ports and the directories of all processes."""
    service = BrokerProcess(tmp_path, {"processes": "2"}, port=free_run_of_ports(2))
    service.environment = macos_environment()
    with service:
        run("millstream", "topics", "create", "orders", "-p", "4", "-b", service.bootstrap, directory=tmp_path)
        produce_numbers(service, 100)
        service.kill()
        service.start()
        arguments = ["--from", "beginning", "--max-messages", "100", "-b", service.bootstrap]
        consumed = run("millstream", "consume", "orders", *arguments, directory=tmp_path)
    assert sorted(map(int, consumed.split())) == list(range(100))


@pytest.mark.exhaustive
def test_fixtures_of_pytest_start_a_node(tmp_path: Path) -> None:
    (tmp_path / "test_application.py").write_text(
        "def test_record(millstream, kafka_topic):\n"
        "    millstream.produce(kafka_topic, [b'one'])\n"
        "    assert [record.value for record in millstream.records(kafka_topic)] == [b'one']\n"
    )

    # Without --basetemp, pytest ends by deleting the files of earlier runs, which can take minutes.
    assert "1 passed" in run("pytest", "-q", "-p", "no:cacheprovider", "--basetemp=temporary", directory=tmp_path)


@pytest.mark.slow
def test_boot_id_is_that_of_the_boot_session(tmp_path):
    code = "from millstream.broker.platform.platform import read_boot_id; print(read_boot_id())"
    assert run_code(code, tmp_path) == "0F5D3C1A-7B42-4E96-A8D0-52C9E1B6F374\n"
