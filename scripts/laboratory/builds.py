"""Finds or installs the other build of a comparison."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Collection
from pathlib import Path
from tempfile import TemporaryDirectory

import typer

ROOT = Path(__file__).resolve().parents[2]
UNOPTIMISED = "built without optimisations"
BUILD_HELP = "A commit, an installed checkout, or a Python that has Millstream installed."
_PYTHON = Path(".venv", "bin", "python")


def python_of(build: str, repository: Path = ROOT) -> str:
    """The Python that runs the build. Raises BadParameter."""
    for python in (Path(build), build / _PYTHON):
        if python.is_file() and os.access(python, os.X_OK):
            return os.path.abspath(python)  # the target of the link would be outside of its environment
    command = ["git", "rev-parse", "--verify", "--quiet", "--end-of-options", f"{build}^{{commit}}"]
    found = subprocess.run(command, cwd=repository, capture_output=True, text=True)
    if found.returncode:
        raise typer.BadParameter(f"{build} is no commit, no checkout with {_PYTHON}, and no Python")
    return str(_install(found.stdout.strip(), repository) / _PYTHON)


def version_of(python: str) -> str:
    """What `millstream --version` prints, in one line. Raises BadParameter."""
    done = subprocess.run([python, "-P", "-m", "millstream", "--version"], capture_output=True, text=True)
    if done.returncode:
        raise typer.BadParameter(f"{python} cannot run Millstream: {done.stderr.strip()}")
    return " ".join(done.stdout.split())


def _install(commit: str, repository: Path) -> Path:
    """Install the commit with its own script and dependencies, but with this Python. It stays for later runs."""
    checkout = repository / ".tools" / "builds" / commit
    if not checkout.exists():
        checkout.parent.mkdir(parents=True, exist_ok=True)
        archive = subprocess.run(["git", "archive", commit], cwd=repository, stdout=subprocess.PIPE, check=True)
        with TemporaryDirectory(dir=checkout.parent) as incomplete:
            subprocess.run(["tar", "-xf", "-"], cwd=incomplete, input=archive.stdout, check=True)
            os.rename(incomplete, checkout)
    command = ["bash", "-euc", "source scripts/environment.sh; ensure_environment"]
    if subprocess.run(command, cwd=checkout, env={**os.environ, "PYTHON": sys.executable}).returncode:
        raise typer.BadParameter(f"cannot install commit {commit} in {checkout}")
    return checkout


def optimisations_of(configure_arguments: str, install_schemes: Collection[str]) -> str:
    """Says whether a Python was built with profile-guided optimisations. The arguments are from its `sysconfig`."""
    if "--enable-optimizations" in configure_arguments:
        return "built with optimisations"
    # Debian optimises the executable, but reports the arguments of another build: that of the shared library.
    if "deb_system" in install_schemes and "--with-pydebug" not in configure_arguments:
        return "Debian's, built with optimisations"
    return UNOPTIMISED
