"""The load generator process: its messages and error output."""

from __future__ import annotations

import json
import os
import subprocess
import sys

import pytest
from support.processes.ports import free_ports

from millstream.broker.tools.bench import worker
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.plans import worker_specs
from millstream.broker.tools.bench.spec import ConnectionPlan, StreamPlan
from millstream.broker.tools.python_command import python_command

pytestmark = pytest.mark.slow

WRITE_LARGE_MESSAGES = """
import signal
from millstream.broker.tools.bench.messages import MessageWriter

signal.signal(signal.SIGTERM, lambda *_: None)
for number in range(20):
    MessageWriter(1).send_and_wait({"number": number, "latencies": list(range(30_000))})
"""


def test_messages_are_complete_when_a_signal_interrupts_a_write() -> None:
    process = subprocess.Popen([sys.executable, "-c", WRITE_LARGE_MESSAGES], stdout=subprocess.PIPE)
    assert process.stdout is not None
    output = bytearray()
    with process:
        # Each message is larger than the buffer of a pipe, so the signals arrive while the process is blocked in a
        # write.
        while data := os.read(process.stdout.fileno(), 4096):
            output += data
            process.terminate()
    assert [json.loads(line)["number"] for line in output.splitlines()] == list(range(20))


def test_worker_prints_an_error_when_the_broker_refuses_the_connection() -> None:
    (port,) = free_ports(1)
    plans = [
        ConnectionPlan(connection_id=1, host="127.0.0.1", port=port, streams=[StreamPlan(stream_id=1, partitions=[0])])
    ]
    (spec,) = worker_specs(BenchOptions(bootstrap_servers=f"127.0.0.1:{port}"), plans)

    done = subprocess.run(python_command(worker.__name__), input=spec.to_json() + "\n", capture_output=True, text=True)

    assert done.returncode == 1
    assert done.stderr.splitlines() == [
        f"millstream: the load generator failed: cannot connect to a broker at 127.0.0.1:{port} (Connection refused)"
    ]
