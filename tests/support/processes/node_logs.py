"""Finds tracebacks in the logs of the nodes that tests start. `conftest.py` fails the test during which one appears.

A node survives most of its own bugs, and clients retry. So a traceback is often the only sign of one.
"""

from __future__ import annotations

import re
from contextlib import suppress
from pathlib import Path

# With the line before it, which says what has failed, and the line of the exception.
_TRACEBACK = re.compile(r"(?:^.*\n)?^.*Traceback \(most recent call last\):.*(?:\n .*)*\n?.*", re.MULTILINE)


class NodeLogs:
    def __init__(self) -> None:
        self._watched: set[tuple[Path, str]] = set()
        self._read_bytes: dict[Path, int] = {}
        self._found: list[str] = []
        self._expected: list[str] = []

    def watch(self, directory: Path, pattern: str) -> None:
        self._watched.add((directory, pattern))

    def expect(self, text: str) -> None:
        """Allow the running test to cause tracebacks that contain `text`."""
        self._expected.append(text)

    def read(self) -> None:
        """Call it before logs are deleted."""
        for directory, pattern in self._watched.copy():
            with suppress(OSError):  # tests remove directories, and switch disks off
                for path in directory.glob(pattern):
                    self._read_new(path)

    def _read_new(self, path: Path) -> None:
        position = self._read_bytes.get(path, 0)
        with path.open("rb") as file:
            file.seek(position if position <= path.stat().st_size else 0)
            text = file.read().decode(errors="replace")
            self._read_bytes[path] = file.tell()
        if "Traceback" in text:
            self._found += [f"{path}:\n{each}" for each in _TRACEBACK.findall(text)]

    def take_unexpected(self) -> list[str]:
        """Call it at the end of each test."""
        self.read()
        unexpected = [each for each in self._found if not any(text in each for text in self._expected)]
        self._found, self._expected = [], []
        return unexpected

    def stop_watching(self) -> None:
        self._watched.clear()


node_logs = NodeLogs()
