"""The processes that commands start."""

import subprocess

import pytest

from millstream.broker.tools.python_command import python_command


@pytest.mark.slow
def test_process_imports_nothing_from_its_working_directory(tmp_path):
    (tmp_path / "random.py").write_text("raise SystemExit(7)")

    assert subprocess.run(python_command("random", "seed"), cwd=tmp_path).returncode == 0
