"""The loaded host: a process that imports the broker once, and forks a host (host.py) for each cluster of a program.

Standard input is a Unix socket. Each request is one byte with four file descriptors: the host's standard input, output
and error, and its working directory. There is no answer. This process exits when the program has ended.
"""

from __future__ import annotations

import gc
import os
import select
import signal
import socket
import sys
import traceback
from collections.abc import Sequence
from contextlib import suppress
from importlib import import_module
from typing import NoReturn

from millstream.broker.platform.program_files import has_program_changed
from millstream.broker.tools.python_command import python_command

HOST = "millstream.broker.tools.testing.host"
# What a host imports, and then every node for tests during its start.
PRELOADED = (
    HOST,
    "millstream.broker.node.process",
    "millstream.broker.extensions.admin.health_checks",
    "millstream.broker.extensions.faults.control",
    "millstream.broker.network.http_server",
    "encodings.idna",
    "uvloop",
)
DESCRIPTORS_PER_REQUEST = 4
PARENT_CHECK_S = 1.0


def main() -> NoReturn:
    gc.disable()  # garbage collection during the imports would find nothing to free
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # nobody reads the exit status of a host
    parent = os.getppid()
    requests = socket.socket(fileno=os.dup(0))
    for name in PRELOADED:
        with suppress(ModuleNotFoundError):  # uvloop is optional, and a host reports every other one
            import_module(name)
    os.chdir("/")
    is_first = True
    while descriptors := _next_request(requests, parent):
        if os.fork() == 0:
            requests.close()
            _become_host(descriptors, is_outdated=not is_first and has_program_changed())
        for descriptor in descriptors:
            os.close(descriptor)
        is_first = False
    os._exit(0)


def _next_request(requests: socket.socket, parent: int) -> list[int]:
    """Empty if the program has ended. Processes that it has forked can keep the socket open after that."""
    while not select.select([requests], [], [], PARENT_CHECK_S)[0]:
        if os.getppid() != parent:
            return []
    return socket.recv_fds(requests, 1, DESCRIPTORS_PER_REQUEST)[1]


def _become_host(descriptors: Sequence[int], *, is_outdated: bool) -> NoReturn:
    try:
        os.setsid()
        *streams, directory = descriptors
        os.fchdir(directory)
        for stream, descriptor in enumerate(streams):
            os.dup2(descriptor, stream)
        for descriptor in descriptors:
            os.close(descriptor)
        if is_outdated:  # later imports would mix new modules with the loaded ones
            os.execv(sys.executable, python_command(HOST))
        from millstream.broker.tools.testing import host

        host.main()
    except BaseException:  # noqa: BLE001 - this process must not return into the loader's loop
        traceback.print_exc()
    os._exit(1)
