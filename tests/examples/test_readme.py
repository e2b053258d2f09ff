"""The job queue of the README, as it is printed there, and the same files in examples/setup."""

import os
import re
import shutil
import signal
import subprocess
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest
from style.source_files import ROOT
from support.processes.application_tests import run_application_tests
from support.processes.ports import free_ports

EXAMPLE = ROOT / "examples" / "setup"


def blocks():
    """The set-up file, the worker and the commands."""
    section = (ROOT / "README.md").read_text().partition("## A job queue from one file")[2].partition("\n## ")[0]
    return re.findall(r"```\w*\n(.*?)```", section, re.DOTALL)


@contextmanager
def running(line, **options):
    with subprocess.Popen(line, shell=True, stdout=subprocess.PIPE, text=True, process_group=0, **options) as process:
        try:
            yield process
        finally:
            os.killpg(process.pid, signal.SIGKILL)


def test_readme_prints_the_files_of_the_example():
    setup, worker, _ = blocks()
    assert setup == (EXAMPLE / "millstream.yaml").read_text()
    assert len(setup.splitlines()) == 10
    assert (EXAMPLE / "worker.py").read_text().endswith(f'"""\n\n{worker}')


def test_worker_of_the_readme_retries_a_job_and_leaves_a_dead_letter(tmp_path):
    setup, worker, commands = blocks()
    (tmp_path / "millstream.yaml").write_text(setup)
    (tmp_path / "worker.py").write_text(worker)
    serve, produce, work, consume = commands.splitlines()
    # Only the port differs from what a reader has.
    address = f"127.0.0.1:{free_ports(1)[0]}"
    environment = {
        **os.environ,
        "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}",
        "KAFKA_LISTENERS": f"PLAINTEXT://{address}",
        "KAFKA_BOOTSTRAP_SERVERS": address,
        "MILLSTREAM_BOOTSTRAP": address,
    }
    options = {"cwd": tmp_path, "env": environment}

    with running(serve, **options) as broker:
        assert broker.stdout.readline() == "Millstream is ready.\n"
        subprocess.run(produce, shell=True, check=True, **options)
        with running(work, **options) as worker, running(consume, **options) as letters:
            done = sorted(worker.stdout.readline() for _ in range(4))
            assert done == ["beach.jpg done\n", *["notes.txt failed\n"] * 3]
            assert letters.stdout.readline() == "notes.txt\n"


def test_pytest_of_the_example_passes(tmp_path):
    pytest.importorskip("pytest_asyncio")
    shutil.copytree(EXAMPLE, tmp_path / "example", ignore=shutil.ignore_patterns("node_modules"))
    output = run_application_tests(tmp_path / "example")
    assert " 1 passed" in output, output
