"""Runs `millstream apply` in a temporary directory."""

from __future__ import annotations

from pathlib import Path

import pytest

from millstream.broker.tools.cli.app import run


@pytest.fixture
def apply(tmp_path, monkeypatch, capfd):
    """Applies a text as the file s.yaml, and checks the exit code. Returns `out` and `err` of the command."""
    monkeypatch.chdir(tmp_path)

    def call(broker, text, *options, code=0):
        Path("s.yaml").write_text(text, encoding="utf-8")
        capfd.readouterr()
        exit_code = run(["apply", "s.yaml", "-b", broker.bootstrap, *options])
        output = capfd.readouterr()
        assert exit_code == code, output
        return output

    return call
