"""Runs `millstream` commands, and those of a section of a page, without the cost of a new Python for each."""

from __future__ import annotations

import io
import re
import shlex
import subprocess
from contextlib import redirect_stderr, redirect_stdout

import pytest

from millstream.broker.tools.cli.app import run
from support.manual import Page


def millstream(command, cluster):
    """Run a command in the directory of `cluster`, with that cluster as the default of `-b`."""
    output = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)
    with pytest.MonkeyPatch.context() as shell, redirect_stdout(output), redirect_stderr(output):
        shell.chdir(cluster.directory)
        shell.setenv("MILLSTREAM_BOOTSTRAP_SERVERS", cluster.bootstrap)
        code = run(shlex.split(command))
    said = output.buffer.getvalue().decode()
    print(f"{cluster.directory.name}$ millstream {command}\n{said}", end="")
    return subprocess.CompletedProcess(command, code, said)


class Section(Page):
    """The part of a page below one heading. Its commands go to `cluster`."""

    def __init__(self, name, heading, cluster, places):
        super().__init__(name, cluster.directory, cluster.bootstrap, places, heading=heading)
        self._cluster = cluster

    def shell(self, command):
        if command.startswith("millstream ") and not {">", "|"}.intersection(command.split()):
            return millstream(self.localized(command).removeprefix("millstream "), self._cluster)
        return super().shell(command)

    def run_from_text(self, beginning, *, codes=(0,)):
        """Run the first command with this beginning that the section shows without its output. Returns the output."""
        found = re.search(rf"(?:`|^ *)({re.escape(beginning)}[^`\n]*)", self.text, re.M)
        assert found, f"the section has no command `{beginning}`"
        done = self.shell(found[1])
        assert done.returncode in codes, done.stdout
        return done.stdout
