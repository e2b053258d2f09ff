"""`kill -USR1` writes stacks and state of a running broker to its log."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest
from confluent_kafka import Consumer, Producer
from support.processes.broker_process import BrokerProcess, StartBroker
from support.waiting import is_readable

from millstream.broker.node.diagnostics import ENTRIES_MAX, _limited

DEADLINE_S = 60.0

HANGING_BROKER = """
import ctypes, re, sys
from millstream.broker.config import BrokerConfig
from millstream.broker.node.process import run_node

def hang_in_the_event_loop(node):
    print("ready", flush=True)
    eval(sys.argv[2])

def deadlock():
    mutex, libc = ctypes.create_string_buffer(128), ctypes.CDLL(None)
    libc.pthread_mutex_init(mutex, None)
    while True:
        libc.pthread_mutex_lock(mutex)

config = BrokerConfig.from_properties({"listeners": "PLAINTEXT://127.0.0.1:0", "log.dirs": sys.argv[1]})
run_node(config, on_ready=hang_in_the_event_loop)
"""


def consume_until_logged(broker: BrokerProcess, consumer: Consumer, text: str) -> str:
    """Returns the log."""
    deadline = time.monotonic() + DEADLINE_S
    while text not in broker.log_text():
        assert time.monotonic() < deadline, broker.log_text()
        consumer.poll(0.1)
    return broker.log_text()


def test_signal_writes_stacks_and_state_but_no_records(start_broker: StartBroker) -> None:
    broker = start_broker()
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    producer.produce("orders", key="secret-key", value="secret-value")
    assert producer.flush(60) == 0
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "auto.offset.reset": "earliest"})
    consumer.subscribe(["orders"])
    deadline = time.monotonic() + DEADLINE_S
    while consumer.poll(0.1) is None:
        assert time.monotonic() < deadline
    assert broker.process is not None

    os.kill(broker.process.pid, signal.SIGUSR1)

    log = consume_until_logged(broker, consumer, "asyncio tasks: ")
    consumer.close()
    assert "Current thread" in log
    assert "listener PLAINTEXT: " in log
    assert "partitions: 6 led, 0 followed, 0 offline" in log
    assert "group coordinators: 5 active; groups: 1 Stable" in log
    assert "quorum: leader, leader 1, term " in log
    assert "journal: next sequence " in log
    assert "secret" not in log
    assert broker.stop() == 0


@pytest.mark.exhaustive
@pytest.mark.slow
@pytest.mark.parametrize("hang", ["deadlock()", "re.match('(a+)+b', 'a' * 99)"], ids=["waits", "computes"])
def test_signal_writes_stacks_when_the_event_loop_hangs(tmp_path: Path, hang: str) -> None:
    command = [sys.executable, "-c", HANGING_BROKER, str(tmp_path), hang]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as broker:
        assert broker.stdout is not None and broker.stderr is not None
        try:
            assert broker.stdout.readline() == b"ready\n"

            broker.send_signal(signal.SIGUSR1)

            log = b""
            while b"in hang_in_the_event_loop" not in log:
                assert is_readable(broker.stderr, DEADLINE_S), log
                log += os.read(broker.stderr.fileno(), 65536)
        finally:
            broker.kill()


@pytest.mark.exhaustive
def test_busy_node_survives_a_rapid_series_of_signals(start_broker: StartBroker) -> None:
    broker = start_broker()
    producer = Producer({"bootstrap.servers": broker.bootstrap, "linger.ms": 0, "batch.num.messages": 1})

    for _ in range(50):
        for _ in range(100):
            producer.produce("orders", "value")
            os.kill(broker.process.pid, signal.SIGUSR1)
        assert producer.flush(DEADLINE_S) == 0

    assert broker.stop() == 0


def test_long_lists_are_shortened() -> None:
    lines = list(_limited(str(number) for number in range(ENTRIES_MAX + 5)))

    assert len(lines) == ENTRIES_MAX + 1
    assert lines[-1] == "  and 5 more"
