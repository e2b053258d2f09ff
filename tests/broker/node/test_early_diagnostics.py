"""SIGUSR1 ends no process of a broker, also before its handler is installed and after it is removed."""

import os
import subprocess
import sys

import pytest
from support.processes.broker_process import BrokerProcess
from support.processes.ports import free_run_of_ports
from support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]

# Python runs this file at its start. Each process then sends itself the signal at fixed points of its life.
SITECUSTOMIZE = """
import os, signal, sys

def send(kill=os.kill, pid=os.getpid, number=signal.SIGUSR1):
    kill(pid(), number)

def at_import(event, arguments):
    if event == "import" and arguments[0] == "millstream.broker":
        send()

class AtTheEnd:
    def __del__(self, send=send):
        send()

def exit_now(status, exit=os._exit):
    send()
    exit(status)

if "serve" in sys.orig_argv:
    sys.addaudithook(at_import)
    sys.at_the_end, os._exit = AtTheEnd(), exit_now
elif "serve_process" in " ".join(sys.orig_argv):
    send()
    os._exit = exit_now
"""
# Runs the command line. Each forked node sends itself the signal at once.
FORKING = """
import os, signal, sys
from millstream.broker.tools.cli.app import run

os.register_at_fork(after_in_child=lambda: os.kill(os.getpid(), signal.SIGUSR1))
sys.exit(run(sys.argv[1:]))
"""


@pytest.mark.parametrize("processes", [1, 2])
def test_broker_survives_the_signal_when_it_starts_and_ends(tmp_path, processes):
    (tmp_path / "sitecustomize.py").write_text(SITECUSTOMIZE)
    broker = BrokerProcess(tmp_path, {"processes": str(processes)}, port=free_run_of_ports(processes))
    broker.environment = {**os.environ, "PYTHONPATH": str(tmp_path)}

    with broker:
        wait_until(lambda: broker.log_text().count("state of the node:") >= processes)

        assert broker.stop() == 0
    assert "ended with status" not in broker.log_text()


def test_node_of_a_local_cluster_survives_the_signal_when_it_starts(tmp_path):
    command = [sys.executable, "-c", FORKING, "cluster", "run", "--", "true"]

    outcome = subprocess.run(command, capture_output=True, text=True, env={**os.environ, "TMPDIR": str(tmp_path)})

    assert outcome.returncode == 0, outcome.stderr
