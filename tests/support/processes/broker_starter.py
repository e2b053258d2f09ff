"""Starts brokers quickly: a process that has already imported the broker forks for each of them.

The imports take most of the CPU time of a start, and the tests start hundreds of brokers. The forked process runs the
same `main` as `python -m millstream`, or as the host of a `millstream.Cluster`.
"""

from __future__ import annotations

import atexit
import contextlib
import gc
import json
import os
import resource
import select
import signal
import socket
import subprocess
import sys
import threading
from importlib import import_module
from typing import IO, Any, Protocol

MESSAGE_BYTES_MAX = 100_000
# With the handlers, these import what most nodes of the tests need.
PRELOADED = (
    "millstream.broker.tools.cli.app",
    "millstream.broker.tools.cli.serve",
    "millstream.broker.tools.cli.node_log",
    "millstream.broker.node.process",
    "millstream.broker.controller.mirrors",
    "millstream.broker.extensions.admin.admin_port",
    "millstream.broker.extensions.faults.control",
    "millstream.broker.extensions.mirrors.commands.commands",
    "millstream.broker.extensions.mirrors.mirrors",
    "millstream.broker.extensions.mirrors.outgoing.outgoing_mirror",
    "millstream.broker.extensions.schemas.http_port",
    "millstream.broker.extensions.schemas.routes",
    "millstream.broker.extensions.setup.node_setup",
    "millstream.broker.network.http_connection",
    "encodings.idna",
    "regex",
    "uvloop",
)


class RunningProcess(Protocol):
    """The part of `subprocess.Popen` that the tests use."""

    @property
    def pid(self) -> int: ...
    @property
    def stdout(self) -> IO[bytes] | None: ...
    def poll(self) -> int | None: ...
    def wait(self, timeout: float | None = None) -> int: ...
    def send_signal(self, sig: int) -> None: ...
    def kill(self) -> None: ...


class BrokerStarter:
    def __init__(self) -> None:
        self._control, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        command = [sys.executable, __file__, str(other.fileno())]
        self._process = subprocess.Popen(
            command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, pass_fds=[other.fileno()]
        )
        other.close()
        self._one_at_a_time = threading.Lock()
        self._number = 0
        atexit.register(self.close)

    def start(self, arguments: list[str], errors: int) -> RunningProcess:
        """Run `python -m millstream ARGUMENTS`. Standard error goes to the file descriptor `errors`."""
        with open(os.devnull, "rb") as nothing:
            return self._fork(arguments, nothing.fileno(), errors)

    def start_host(self, log: IO[bytes]) -> RunningProcess:
        """Like `start_host` of host_process.py."""
        commands, write_commands = os.pipe()
        process = self._fork(None, commands, log.fileno())
        os.close(commands)
        process.stdin = os.fdopen(write_commands, "wb")
        return process

    def _fork(self, arguments: list[str] | None, commands: int, errors: int) -> _ForkedProcess:
        output, write_output = os.pipe()
        ended, write_ended = os.pipe()
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        request = {"arguments": arguments, "directory": os.getcwd(), "limits": limits, "environment": dict(os.environ)}
        pid = self.ask(request, [commands, write_output, errors, write_ended])
        os.close(write_output)
        os.close(write_ended)
        return _ForkedProcess(self, pid, output, ended)

    def ask(self, request: dict[str, Any], descriptors: list[int]) -> int:
        with self._one_at_a_time:
            self._number += 1
            number = self._number
            socket.send_fds(self._control, [json.dumps(request | {"number": number}).encode()], descriptors)
            # The timeout of a test may have interrupted an earlier call, whose response is then still unread.
            answered = 0
            while answered != number:
                response = self._control.recv(MESSAGE_BYTES_MAX)
                assert response, "the process that starts brokers has ended"
                answered, result = json.loads(response)
        return int(result)

    def close(self) -> None:
        self._control.close()
        self._process.wait()


class _ForkedProcess:
    def __init__(self, starter: BrokerStarter, pid: int, output: int, ended: int) -> None:
        self.pid = pid
        self.stdin: IO[bytes] | None = None
        self.stdout: IO[bytes] | None = os.fdopen(output, "rb")
        self._starter = starter
        # The process keeps the other end of this pipe open as long as it lives.
        self._ended = os.fdopen(ended, "rb")
        self._status: int | None = None

    def poll(self) -> int | None:
        try:
            return self.wait(0)
        except subprocess.TimeoutExpired:
            return None

    def wait(self, timeout: float | None = None) -> int:
        if self._status is None:
            poll = select.poll()  # `select` refuses descriptors above 1,023
            poll.register(self._ended, select.POLLIN)
            if not poll.poll(None if timeout is None else 1000 * timeout):
                raise subprocess.TimeoutExpired("millstream", timeout or 0.0)
            self._ended.close()
            self._status = self._starter.ask({"ended": self.pid}, [])
        return self._status

    def send_signal(self, sig: int) -> None:
        # After a process has ended, another one may have its id.
        if self.poll() is None:
            os.kill(self.pid, sig)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


_starters: list[BrokerStarter] = []
_creating = threading.Lock()


def broker_starter() -> BrokerStarter:
    """The starter of this test process. The nodes of a cluster start in several threads."""
    with _creating:
        if not _starters:
            _starters.append(BrokerStarter())
        return _starters[0]


def _serve(control: socket.socket) -> dict[str, Any] | None:
    """Returns a request in the process that was forked for it, and None when the tests have ended."""
    running: set[int] = set()
    with contextlib.suppress(ConnectionError):
        while True:
            message, descriptors, _, _ = socket.recv_fds(control, MESSAGE_BYTES_MAX, 4)
            if not message:
                break
            request: dict[str, Any] = json.loads(message)
            if "ended" in request:
                pid = request["ended"]
                running.remove(pid)
                status = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
                control.send(json.dumps([request["number"], status]).encode())
                continue
            pid = os.fork()
            if pid == 0:
                for stream, descriptor in enumerate(descriptors[:3]):
                    os.dup2(descriptor, stream)
                    os.close(descriptor)
                return request
            running.add(pid)
            for descriptor in descriptors:
                os.close(descriptor)
            control.send(json.dumps([request["number"], pid]).encode())
    for pid in running:
        os.kill(pid, signal.SIGKILL)
    return None


def _main() -> int:
    sys.path[0] = os.getcwd()  # as for `python -m millstream`; modules in this directory must not hide others
    for name in PRELOADED:
        import_module(name)
    from millstream.__main__ import main
    from millstream.broker import handlers
    from millstream.broker.tools.testing import host

    for key in handlers.VERSIONS:
        handlers.module_of(key)
    gc.freeze()
    with socket.socket(fileno=int(sys.argv[1])) as control:
        request = _serve(control)
    if request is None:
        return 0
    os.environ.clear()
    os.environ.update(request["environment"])
    os.chdir(request["directory"])
    resource.setrlimit(resource.RLIMIT_NOFILE, tuple(request["limits"]))
    if request["arguments"] is None:
        os.setsid()
        host.main()
        return 0
    sys.argv = ["millstream", *request["arguments"]]
    return main()


if __name__ == "__main__":
    sys.exit(_main())
