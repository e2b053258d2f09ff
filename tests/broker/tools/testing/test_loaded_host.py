"""The clusters of a process are forked from one loaded host, and behave as if each had a new Python."""

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest
from support.processes.ended import wait_until_ended

import millstream

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.skipif(sys.platform != "linux", reason="Linux")]


def parent_of(pid):
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


def node_of(cluster):
    return int((cluster.directory / "node-1/data/.lock").read_text())


def loader_of(cluster):
    return parent_of(parent_of(node_of(cluster)))


def test_each_cluster_gets_the_environment_and_the_directory_of_its_call(tmp_path, monkeypatch):
    (tmp_path / "setup.yaml").write_text("users: {app: {password: '${APP_PASSWORD}'}}")
    monkeypatch.setenv("APP_PASSWORD", "of-the-first-call")
    with millstream.Cluster(setup=tmp_path / "setup.yaml") as first:
        monkeypatch.delenv("APP_PASSWORD")
        monkeypatch.chdir(tmp_path)
        with millstream.Cluster(setup="setup.yaml") as second:
            assert loader_of(first) == loader_of(second) != os.getpid()
            assert (list(first._variables), list(second._variables)) == ([], ["APP_PASSWORD"])
            assert Path(f"/proc/{node_of(second)}/cwd").readlink() == tmp_path


def test_new_loader_replaces_one_that_is_outdated_or_killed_and_clusters_go_on(monkeypatch):
    with millstream.Cluster() as first:
        outdated = loader_of(first)
        monkeypatch.setenv("PYTHONHASHSEED", "7")
        with millstream.Cluster() as second:
            assert b"PYTHONHASHSEED=7\0" in Path(f"/proc/{node_of(second)}/environ").read_bytes()
            wait_until_ended(outdated, deadline_s=60)
            killed = loader_of(second)
            os.kill(killed, signal.SIGKILL)
            wait_until_ended(killed, deadline_s=60)
            with millstream.Cluster() as third:
                assert first.topics() == second.topics() == third.topics() == []


PROGRAM = """
import gc, millstream, sys
directory = millstream.Cluster().start().directory
gc.collect()
with millstream.Cluster() as other:
    print((directory / "node-1/data/.lock").read_text().strip(), flush=True)
    sys.stdin.read()
"""


def test_cluster_outlives_its_object_and_no_process_outlives_the_program():
    with subprocess.Popen([sys.executable, "-c", PROGRAM], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        node = int(program.stdout.readline())
        processes = [node, parent_of(node), parent_of(parent_of(node))]
        assert parent_of(processes[-1]) == program.pid
        program.kill()
    for pid in processes:
        wait_until_ended(pid, deadline_s=60)
