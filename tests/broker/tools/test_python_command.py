"""The processes that commands start."""

import subprocess
import sys

import pytest

from millstream.broker.tools.python_command import python_command


@pytest.mark.slow
def test_process_imports_nothing_from_its_working_directory(tmp_path):
    (tmp_path / "random.py").write_text("raise SystemExit(7)")

    assert subprocess.run(python_command("random", "seed"), cwd=tmp_path).returncode == 0


@pytest.mark.slow
def test_files_in_the_working_directory_replace_no_module_under_python_m(tmp_path):
    for name in ("random", "json", "typer"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit(7)")

    assert subprocess.run([sys.executable, "-m", "millstream", "bench", "--help"], cwd=tmp_path).returncode == 0
