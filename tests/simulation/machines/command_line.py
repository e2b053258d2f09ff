"""Runs the real command line against a simulated cluster. The world goes on while a command waits."""

from __future__ import annotations

import asyncio
import io
import threading
import time
from contextlib import redirect_stderr, redirect_stdout
from types import SimpleNamespace

import pytest

from millstream.broker.client import client, connection
from millstream.broker.operations import moves
from millstream.broker.tools.cli.app import run
from simulation.machines.world import SimulationStuck


def run_command(world, words):
    """Returns the exit code, the standard output and the standard error. It confirms a loss of records."""
    dialer = _Dialer(world)
    clock = SimpleNamespace(sleep=world.run_for, monotonic=lambda: world.now_s, time=time.time)
    output, errors = (io.TextIOWrapper(io.BytesIO(), write_through=True) for _ in range(2))
    with pytest.MonkeyPatch.context() as patch, redirect_stdout(output), redirect_stderr(errors):
        for module in (client, connection):
            patch.setattr(module, "dialer", dialer)
        for module in (client, connection, moves):
            patch.setattr(module, "time", clock)
        patch.setattr("sys.stdin", io.StringIO("lose records\n"))
        status = run(words)
    return status, output.buffer.getvalue().decode(), errors.buffer.getvalue().decode()


class _Dialer:
    def __init__(self, world):
        machine = world.machine("terminal")
        self._process = machine.process or machine.start_process()
        self._thread = threading.get_ident()

    def as_looked_up(self, addresses):
        return dict.fromkeys(addresses)

    def connect(self, address, timeout_s):
        assert threading.get_ident() == self._thread, "a simulation has one thread"
        return _Socket(self._process, address, timeout_s)


class _Socket(asyncio.Protocol):
    """A blocking socket on the simulated network."""

    def __init__(self, process, address, timeout_s):
        self._process, self._timeout_s = process, timeout_s
        self._received, self._has_ended = bytearray(), False
        connecting = process.spawn(process.loop.create_connection(lambda: self, *address))
        self._wait(connecting.done)
        self._transport, _ = connecting.result()

    def data_received(self, data):
        self._received += data

    def connection_lost(self, error):
        self._has_ended = True

    def settimeout(self, timeout_s):
        self._timeout_s = timeout_s

    def setsockopt(self, level, option, value):
        pass

    def sendall(self, data):
        self._process.loop.call_soon(self._transport.write, bytes(data))

    def recv_into(self, view):
        self._wait(lambda: self._received or self._has_ended)
        count = min(len(view), len(self._received))
        view[:count] = self._received[:count]
        del self._received[:count]
        return count

    def close(self):
        self._process.loop.call_soon(self._transport.close)

    def _wait(self, condition):
        try:
            self._process.world.run_until(condition, within_s=self._timeout_s)
        except SimulationStuck:
            raise TimeoutError from None
