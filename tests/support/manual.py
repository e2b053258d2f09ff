"""Runs the `console` blocks of a page in docs/operations, in their order, and compares the output with the page.

Numbers, cluster ids and spacing may differ, and "…" stands for any text.
"""

from __future__ import annotations

import os
import re
import subprocess
import sys
import textwrap
from collections import deque
from pathlib import Path
from typing import Self

from support.waiting import wait_until

PAGES = Path(__file__).parents[2] / "docs" / "operations"
TIMEOUT_S = 120


class Page:
    """`places` maps the addresses and paths of the page to those of the test. Leaving it asserts that all was run."""

    def __init__(
        self, name: str, directory: Path, bootstrap: str, places: dict[str, object] | None = None, *, heading: str = ""
    ) -> None:
        self.text = sections_of(name)[heading] if heading else (PAGES / name).read_text(encoding="utf-8")
        self.directory = directory
        self.places = places or {}
        self._steps = deque(
            re.findall(r"^\$ ((?:.*\\\n)*.*)\n((?:(?!\$ ).*\n)*)", "".join(self.blocks("console")), re.M)
        )
        self._shell_state = [f"export MILLSTREAM_BOOTSTRAP_SERVERS={bootstrap}"]

    def use(self, bootstrap: str, **variables: str) -> None:
        """The next commands go to this cluster, and have these environment variables."""
        self._shell_state.append(f"export MILLSTREAM_BOOTSTRAP_SERVERS={bootstrap}")
        self._shell_state += [f"export {name}={value}" for name, value in variables.items()]

    def use_settings(self, path: str) -> None:
        """The next commands connect with these client settings."""
        self._shell_state.append(f"export MILLSTREAM_COMMAND_CONFIG={path}")

    def blocks(self, language: str) -> list[str]:
        return [textwrap.dedent(block) for block in re.findall(rf"```{language}\n(.*?) *```", self.text, re.DOTALL)]

    def localized(self, text: str) -> str:
        names = "|".join(map(re.escape, self.places))
        return re.sub(names, lambda found: str(self.places[found[0]]), text) if names else text

    def run_through(self, words: str) -> str:
        """Run the next commands, up to the first that contains `words`. Returns its output."""
        while True:
            command, shown = self._steps.popleft()
            done = self.shell(command)
            assert self._is_as_shown(done, shown), f"{command} ended with {done.returncode}:\n{done.stdout}"
            if command.startswith(("export ", "umask ")):
                self._shell_state.append(self.localized(command))
            if words in command:
                return done.stdout

    def repeat(self, words: str) -> None:
        """Repeat the next command until it has the output of the page."""
        command, shown = self._steps.popleft()
        assert words in command
        wait_until(lambda: self._is_as_shown(self.shell(command), shown), command)

    def shell(self, command: str) -> subprocess.CompletedProcess[str]:
        path = f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"
        done = subprocess.run(
            ["bash", "-eo", "pipefail", "-c", "\n".join([*self._shell_state, self.localized(command)])],
            cwd=self.directory,
            env={**os.environ, "PATH": path, "PYTHONUNBUFFERED": "1"},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=TIMEOUT_S,
        )
        print(f"$ {command}\n{done.stdout}", end="")
        return done

    def _is_as_shown(self, done: subprocess.CompletedProcess[str], shown: str) -> bool:
        return done.returncode == 0 and matches(self.localized(shown), done.stdout)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: object, *details: object) -> None:
        assert error_type or not self._steps, f"not run: {self._steps}"


def sections_of(name: str) -> dict[str, str]:
    """The text below each heading of a page, up to the next heading of any level."""
    parts = re.split(r"^#+ (.*)\n", (PAGES / name).read_text(encoding="utf-8"), flags=re.M)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


def addresses(cluster):
    ports = {9092: cluster.client_ports, 9093: cluster.controller_ports}
    return {f"kafka-{node}:{shown}": f"127.0.0.1:{port}" for shown in ports for node, port in ports[shown].items()}


def matches(shown: str, output: str) -> bool:
    pattern = ".*".join(re.escape(_comparable(part)) for part in shown.split("…"))
    return re.fullmatch(pattern, _comparable(output)) is not None


def settings_of(properties: str) -> dict[str, str]:
    return dict(re.findall(r"^([\w.-]+)=(.*)", re.sub(r"\\\n *", "", properties), re.M))


def _comparable(text: str) -> str:
    return re.sub(
        r"(?<=luster )[\w-]{22}|\d+([.,]\d+)*( (B|[KMG]B|(partition|topic|record)s?)\b)?", "0", " ".join(text.split())
    )
