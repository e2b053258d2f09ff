"""Installs toolchain clients into the user's cache, once for each version of their sources."""

from __future__ import annotations

import contextlib
import fcntl
import hashlib
import os
import shutil
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
# For what all checkouts share, like the caches of Maven and Go.
CACHE = Path.home() / ".cache" / "millstream-peers"
TOOLS = CACHE / "tools"
SOURCES = ROOT / "tests" / "toolchains"
# For Java processes that run for seconds: no optimizing compiler, no verification of classes, and little fresh memory.
QUICK_JAVA = (
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-XX:+UnlockDiagnosticVMOptions",
    "-XX:-BytecodeVerificationRemote",
    "-Xmn32m",
)

# Failed installations with their reasons. They are not tried again, because each attempt may take minutes.
_failures: dict[str, str] = {}


def need(*programs: str) -> None:
    """Skip the test if a program is not installed."""
    missing = [program for program in programs if shutil.which(program) is None]
    if missing:
        pytest.skip(f"needs {' and '.join(missing)}, which is not installed")


@contextlib.contextmanager
def only_one(name: str) -> Iterator[None]:
    """Only one test worker installs; the others wait for it."""
    TOOLS.mkdir(parents=True, exist_ok=True)
    with (TOOLS / f"{name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


Step = Callable[[Path], None]


def installed(name: str, sources: list[Path], *, fetch: Step | None = None, build: Step | None = None) -> Path:
    """Returns a directory in which `fetch` and `build` have run. Other `sources`, steps or Pythons get another one.

    `fetch` needs a package registry: if it fails, the test is skipped. If `build` fails, the test fails.
    """
    files = [*sources, *(Path(step.__code__.co_filename) for step in (fetch, build) if step is not None)]
    digest = hashlib.sha256(b"".join([os.fsencode(sys.base_prefix), *(file.read_bytes() for file in files)]))
    directory = TOOLS / f"{name}-{digest.hexdigest()[:12]}"
    stamp = directory / "installed"
    with only_one(name):
        if not stamp.exists():
            directory.mkdir(exist_ok=True)
            if fetch is not None:
                with skipping_what_fails(name):
                    fetch(directory)
            if build is not None:
                build(directory)
            stamp.touch()
    return directory


def debian_program(name: str, *packages: str) -> str:
    """The path of a program. If the system lacks it, those of these packages that Debian has are unpacked."""
    return shutil.which(name) or str(debian_files(name, *packages) / "usr" / "bin" / name)


def debian_files(name: str, *packages: str) -> Path:
    """A directory into which those of these packages that Debian has are unpacked."""
    need("apt-get", "dpkg-deb")

    def fetch(directory: Path) -> None:
        (directory / "lists").mkdir(exist_ok=True)
        apt = ("apt-get", "-o", f"Dir::State::lists={directory}/lists", "-o", f"Dir::Cache={directory}")
        run(*apt, "update", directory=directory)
        run(*apt, "download", *(f"?exact-name({each})" for each in packages), directory=directory)
        for package in directory.glob("*.deb"):
            run("dpkg-deb", "--extract", str(package), ".", directory=directory)

    return installed(name, [], fetch=fetch)


def conda_program(name: str, package: str) -> str:
    """The path of a program. If the system lacks it, the package is installed from conda-forge."""
    return shutil.which(name) or str(conda_files(name, package) / "bin" / name)


def conda_files(name: str, *packages: str) -> Path:
    """A directory with these packages of conda-forge."""
    need("micromamba")

    def fetch(directory: Path) -> None:
        command = ("micromamba", "create", "-y", "-q", "-p", str(directory / "packages"), "-c", "conda-forge")
        run(*command, *packages, directory=directory)

    choice = hashlib.sha256(" ".join(packages).encode()).hexdigest()[:6]
    return installed(f"{name}-{choice}", [], fetch=fetch) / "packages"


@contextlib.contextmanager
def skipping_what_fails(name: str) -> Iterator[None]:
    """Skip the test with the reason if the installation fails."""
    try:
        if name not in _failures:
            yield
            return
    except subprocess.CalledProcessError as error:
        _failures[name] = _reason(error)
    pytest.skip(f"{name} could not be installed: {_failures[name]}")


def run(*command: str, directory: Path, environment: dict[str, str] | None = None) -> None:
    """Run a command. If it fails, its output is printed and is part of the exception."""
    finished = subprocess.run(
        command,
        cwd=directory,
        env=environment,
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        check=False,
    )
    if finished.returncode != 0:
        print(finished.stdout, finished.stderr)
    finished.check_returncode()


def python_with(name: str, sources: list[Path], *requirements: str) -> str:
    """The Python of an environment that has only these packages. `requirements` are arguments of `pip install`."""

    def fetch(directory: Path) -> None:
        run(sys.executable, "-m", "venv", "--without-pip", "environment", directory=directory)
        pip = (sys.executable, "-m", "pip", "--python", "environment/bin/python", "--disable-pip-version-check")
        run(*pip, "install", "--quiet", "--no-compile", *requirements, directory=directory)

    return str(installed(name, sources, fetch=fetch) / "environment" / "bin" / "python")


def maven(*arguments: str, directory: Path) -> None:
    options = " ".join([*QUICK_JAVA, os.environ.get("MAVEN_OPTS", "")])
    run("mvn", "-q", *arguments, directory=directory, environment={**os.environ, "MAVEN_OPTS": options})


def javac(*arguments: str, directory: Path) -> None:
    run("javac", *(f"-J{option}" for option in QUICK_JAVA), *arguments, directory=directory)


def go_environment() -> dict[str, str]:
    """Go compiles without optimizations. It shares compiled packages only between builds with the same flags."""
    flags = "-mod=readonly -buildvcs=false -ldflags=-w '-gcflags=all=-N -l -dwarf=false'"
    return {**os.environ, "GOFLAGS": flags, "CGO_ENABLED": "0", "GOGC": "400"}


def _reason(error: subprocess.CalledProcessError) -> str:
    output = error.stderr or error.stdout or ""
    text = output if isinstance(output, str) else output.decode(errors="replace")
    return f"{error}\n{text[-2000:]}"
