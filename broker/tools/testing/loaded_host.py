"""The program's side of the loaded host (host_loader.py), which makes every cluster after the first start faster.

A forked host gets the environment and the working directory of its own call. It cannot get the other things that a
process inherits, such as its user and limits, or the variables that Python reads at its start. If one of those has
changed, a new loaded host replaces the former one.
"""

from __future__ import annotations

import atexit
import os
import socket
import subprocess
import sys
import threading
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import IO

from millstream.broker.tools.python_command import python_command

# The names of the variables that take effect at the start of a process, or at an import.
READ_AT_START = ("PYTHON", "LD_", "MALLOC_", "GLIBC_", "OPENSSL_", "LANG", "LC_", "MILLSTREAM_NO_EXTENSIONS")
# The lines of /proc/PID/status that a child process inherits.
INHERITED_STATUS = (b"Umask:", b"Uid:", b"Gid:", b"Groups:", b"Cap", b"Seccomp", b"Cpus_allowed:")


class ForkedHost:
    """The part of `subprocess.Popen` that `HostProcess` uses."""

    def __init__(self, stdin: IO[bytes], stdout: IO[bytes]) -> None:
        self.stdin = stdin
        self.stdout = stdout

    def wait(self) -> None:
        """The host is no child of this process. Its output ends when it exits."""
        self.stdout.read()


class _Loader:
    def __init__(self, inherited: list[object], log: IO[bytes]) -> None:
        self.inherited = inherited
        self._requests, other = socket.socketpair()
        with other:
            self._process = subprocess.Popen(
                python_command("millstream.broker.tools.testing.host_loader"),
                stdin=other.fileno(),
                stdout=log,
                stderr=log,
                start_new_session=True,  # Ctrl-C reaches only the program
            )

    @property
    def is_running(self) -> bool:
        return self._process.poll() is None

    def fork(self, log: IO[bytes]) -> ForkedHost:
        """Returns without waiting. If the loader fails, the host's output ends."""
        if sys.platform != "linux":
            raise NotImplementedError("only Linux has loaded hosts")
        with ExitStack() as sent:
            directory = os.open(".", os.O_PATH)
            sent.callback(os.close, directory)
            read_commands, write_commands = os.pipe()
            sent.callback(os.close, read_commands)
            read_answers, write_answers = os.pipe()
            sent.callback(os.close, write_answers)
            with suppress(ConnectionError):
                socket.send_fds(self._requests, [b"F"], [read_commands, write_answers, log.fileno(), directory])
            return ForkedHost(os.fdopen(write_commands, "wb"), os.fdopen(read_answers, "rb"))

    def close(self) -> None:
        """The hosts that it has forked go on."""
        with self._requests:
            self._requests.shutdown(socket.SHUT_WR)  # forked processes may have this socket, too
        self._process.wait()


# By process id, because a forked process must use neither the loader of its parent nor a lock that a thread there held.
_LOADERS: dict[int, _Loader] = {}
_LOCKS: dict[int, threading.Lock] = {}


def fork_host(log: IO[bytes]) -> ForkedHost | None:
    """Start a host with `log` as its standard error. Returns None if this system has no loaded hosts."""
    if sys.platform != "linux":  # the libraries of macOS may crash in a forked process
        return None
    try:
        inherited = _inherited_state()
    except OSError:
        return None
    pid = os.getpid()
    with _LOCKS.setdefault(pid, threading.Lock()):
        loader = _LOADERS.get(pid)
        if loader is None or not loader.is_running or loader.inherited != inherited:
            _close_loader()
            loader = _LOADERS[pid] = _Loader(inherited, log)
        return loader.fork(log)


def _inherited_state() -> list[object]:
    """What a child process would inherit now, and a forked host cannot change. Raises OSError without /proc."""
    own = Path("/proc/thread-self")
    return [
        sys.executable,
        {name: value for name, value in os.environ.items() if name.startswith(READ_AT_START)},
        [os.path.abspath(folder) for folder in os.environ.get("PYTHONPATH", "/").split(os.pathsep)],
        [line for line in (own / "status").read_bytes().splitlines() if line.startswith(INHERITED_STATUS)],
        [(own / name).read_bytes() for name in ("limits", "cgroup")],
        [os.readlink(own / "ns" / name) for name in ("net", "mnt")],
        os.getpriority(os.PRIO_PROCESS, 0),
    ]


@atexit.register
def _close_loader() -> None:
    if (loader := _LOADERS.pop(os.getpid(), None)) is not None:
        loader.close()
