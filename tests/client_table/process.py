"""The process in which all programs of one client run."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Iterator, Mapping
from pathlib import Path
from subprocess import PIPE, Popen

from client_table.clients import Client


class ProgramProcess:
    """Its output goes to files in `directory`, so it never waits for the test."""

    def __init__(self, client: Client, directory: Path, environment: Mapping[str, str]) -> None:
        command, output_path = client.command(), directory / f"{client.name}.out"
        environment = {**os.environ, "LC_ALL": "C.UTF-8", **environment}
        with output_path.open("wb") as output, output_path.with_suffix(".log").open("wb") as log:
            self._process = Popen(command, 0, stdin=PIPE, stdout=output, stderr=log, env=environment, process_group=0)
        self._output = output_path.open("rb")
        self._partial_line = b""

    @property
    def exit_status(self) -> int | None:
        return self._process.poll()

    def send(self, *words: object) -> None:
        with contextlib.suppress(BrokenPipeError):  # `exit_status` shows it
            self._process.stdin.write(" ".join(map(str, words)).encode() + b"\n")

    def new_reports(self) -> Iterator[tuple[str, str, str]]:
        """Yields the program's name, the kind of report and its details. Clients also print lines of their own."""
        *lines, self._partial_line = (self._partial_line + self._output.read()).split(b"\n")
        for line in lines:
            name, _, report = line.decode(errors="replace").partition(" ")
            kind, _, details = report.partition(" ")
            if kind in ("read", "done", "ended"):
                yield name, kind, details.strip()

    def close(self) -> None:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)  # includes the processes of kcat
        self._process.wait()
        self._process.stdin.close()
        self._output.close()
