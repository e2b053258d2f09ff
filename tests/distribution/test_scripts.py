"""The shell scripts in scripts/."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

ENVIRONMENT = Path(__file__).parents[2] / "scripts" / "environment.sh"


def test_script_ends_when_interrupted_during_a_command_that_succeeds() -> None:
    """Regression: bash went on, so Ctrl-C right after the start of scripts/serve had no effect."""
    script = f"source '{ENVIRONMENT}'; sh -c 'kill -INT $PPID'; echo continued"
    result = subprocess.run(
        ["bash", "-c", script],
        capture_output=True,
        text=True,
        # A shell cannot trap a signal that its parent ignores, as in a background job.
        preexec_fn=lambda: signal.signal(signal.SIGINT, signal.SIG_DFL),
    )
    assert (result.returncode, result.stdout) == (130, "")


def test_environment_is_used_when_the_user_has_linked_it_from_another_disk(tmp_path: Path) -> None:
    (tmp_path / "disk" / "bin").mkdir(parents=True)
    (tmp_path / "disk" / "bin" / "python").symlink_to(sys.executable)
    (tmp_path / ".venv").symlink_to("disk")
    script = f"""
        source '{ENVIRONMENT}'
        VENV='{tmp_path}/.venv'
        printf '%s' "$ROOT" > "$VENV/millstream-root"
        cp "$ROOT/pyproject.toml" "$VENV/millstream-installed-program"
        inputs_of_parsers > "$VENV/millstream-parsers"
        PIP_NO_INDEX=1 ensure_environment
    """

    result = subprocess.run(["bash", "-c", script], capture_output=True, text=True)

    assert (result.returncode, result.stderr) == (0, "")
    assert (tmp_path / ".venv").is_symlink()


@pytest.mark.exhaustive
def test_failed_build_is_named_and_not_tried_again(tmp_path: Path) -> None:
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "python").write_text(f'#!/bin/sh\nexec "{sys.executable}" "$@"\n')
    (tmp_path / "bin" / "python").chmod(0o755)
    checkout = ENVIRONMENT.parents[1]
    others = shutil.ignore_patterns("extensions", "tools", "__pycache__", "*.so")
    shutil.copytree(checkout / "millstream", tmp_path / "millstream", ignore=others)
    for name in ("broker", "protocol"):
        (tmp_path / name).symlink_to(f"millstream/{name}")
    for name in ("pyproject.toml", "setup.py", "README.md"):
        shutil.copy(checkout / name, tmp_path)
    script = f"set -eu; source '{ENVIRONMENT}'; ROOT='{tmp_path}'; VENV='{tmp_path}'; ensure_parsers; ensure_parsers"
    environment = {**os.environ, "PIP_NO_INDEX": "1", "CC": "no-such-compiler"}

    result = subprocess.run(["bash", "-c", script], cwd=tmp_path, env=environment, capture_output=True, text=True)

    assert result.returncode == 0, result.stderr
    assert result.stderr.count("Compiling the parsers") == result.stderr.count("so the sources run") == 1
    assert "the parsers are not compiled" in (tmp_path / "millstream-build.log").read_text()
