"""An earlier version of the project's code in its own directory, for upgrade tests.

MILLSTREAM_UPGRADE_FROM names the version (a tag, a branch or a commit). The default is the last release in
scripts/releases.txt. Without the git history, the test is skipped with the reason.
"""

from __future__ import annotations

import atexit
import io
import os
import shutil
import subprocess
import sys
import tarfile
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from millstream import __version__

PROJECT = Path(__file__).resolve().parents[3]
# Release 0.7.0, the last whose remote segments have no owner.
WITHOUT_OBJECT_OWNERS = "4dcd82d4"
# Release 0.10.0, the last without the file `object-lineage`.
WITHOUT_LINEAGE = "5b82ca88"
# Release 0.12.0, the last without the file `applied-setup`.
WITHOUT_APPLIED_SETUP = "91b0845d"


def former_ref() -> str:
    """The version to test against."""
    return os.environ.get("MILLSTREAM_UPGRADE_FROM") or last_release()


def releases() -> list[tuple[str, str]]:
    """The version and the commit of each release before the present version, oldest first."""
    lines = (PROJECT / "scripts" / "releases.txt").read_text().splitlines()
    listed = [line.split() for line in lines if not line.startswith("#")]
    return [(version, commit[:8]) for version, commit in listed if version != __version__]


def last_release() -> str:
    return releases()[-1][1]


def commit_of(version: str) -> str:
    return dict(releases())[version]


def former_version(ref: str, directory: Path) -> Path:
    """Make `directory` a link to the code of `ref`, and return it. Tests share that code, and must not change it."""
    directory.parent.mkdir(parents=True, exist_ok=True)
    if directory.exists():
        directory.rmdir()
    directory.symlink_to(_extracted(ref).name)
    return directory


def run_former(source: Path, *words: str, text: str = "") -> subprocess.CompletedProcess[str]:
    """Run a command of the version in `source`, with `text` as its input."""
    command = [sys.executable, "-m", "millstream", *words]
    return subprocess.run(command, cwd=source, input=text, capture_output=True, text=True, check=False)


@cache
def _extracted(ref: str) -> TemporaryDirectory[str]:
    """Once for each test process, because the first start of a node takes seconds to make the bytecode."""
    if not (PROJECT / ".git").exists() or shutil.which("git") is None:
        pytest.skip(f"there is no git history to take {ref} from")
    archive = _git("archive", "--format=tar", ref)
    if archive is None:
        pytest.skip(
            f"the git history does not contain {ref} (a shallow clone?): fetch it, or set MILLSTREAM_UPGRADE_FROM"
        )
    directory = TemporaryDirectory(prefix="millstream-former-")
    atexit.register(directory.cleanup)
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        tar.extraction_filter = getattr(tarfile, "data_filter", None)  # Python has filters since 3.11.4
        tar.extractall(directory.name)
    return directory


def _git(*arguments: str) -> bytes | None:
    try:
        return subprocess.run(["git", *arguments], cwd=PROJECT, check=True, capture_output=True).stdout
    except (OSError, subprocess.CalledProcessError):
        return None
