"""The shell scripts in scripts/."""

from __future__ import annotations

import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import tomllib
import venv
from importlib.metadata import version
from itertools import chain
from pathlib import Path

import pytest
from packaging.requirements import Requirement

ENVIRONMENT = Path(__file__).parents[2] / "scripts" / "environment.sh"
TOOL_SETS = ["program", "quick-test", "test"]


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


@pytest.fixture
def checkout(tmp_path):
    """A checkout with the scripts and a .venv that counts as installed. It has a package of the user."""
    root = tmp_path / "checkout"
    for name in ("scripts", "broker", "protocol"):
        (root / name).mkdir(parents=True)
    shutil.copy(ENVIRONMENT, root / "scripts")
    (root / "scripts" / "constraints.txt").touch()
    (root / "pyproject.toml").write_text('[project]\ndependencies = ["pip>=1"]\noptional-dependencies = {}')
    venv.create(root / ".venv", symlinks=True)
    (packages_of(root) / "pip").mkdir()
    (packages_of(root) / "of_the_user.py").touch()
    stamps = """
        printf '%s' "$ROOT" > "$VENV/millstream-root"
        inputs_of_installation > "$VENV/millstream-installed-program"
        inputs_of_parsers > "$VENV/millstream-parsers"
    """
    assert shell(root, stamps) == (0, "")
    return root


def packages_of(root):
    return next(root.glob(".venv/lib/python3.*/site-packages"))


def shell(root, script, **variables):
    """The exit status and the messages."""
    command = ["bash", "-euc", f"source '{root}/scripts/environment.sh'; {script}"]
    environment = {**os.environ, "PIP_NO_INDEX": "1", "PYTHON": "", **variables}
    result = subprocess.run(command, env=environment, cwd=root.parent, capture_output=True, text=True)
    return result.returncode, result.stderr


def test_environment_is_used_when_the_user_has_linked_it_from_another_disk(checkout, tmp_path):
    (checkout / ".venv").symlink_to((checkout / ".venv").rename(tmp_path / "disk"))

    assert shell(checkout, "ensure_environment") == (0, "")
    assert (checkout / ".venv").is_symlink()


def test_environment_is_used_when_the_checkout_is_reached_through_a_link(checkout, tmp_path):
    (tmp_path / "link").symlink_to(checkout)
    (tmp_path / "pip.py").write_text("raise SystemExit('imported from the working directory')")

    assert shell(tmp_path / "link", "ensure_environment", PYTHON=sys.executable) == (0, "")


@pytest.mark.parametrize("name", ["serve", "bench", "cluster"])
def test_script_runs_when_it_is_called_through_a_link(checkout, tmp_path, name):
    (tmp_path / name).symlink_to(shutil.copy(ENVIRONMENT.with_name(name), checkout / "scripts"))
    (checkout / ".venv" / "millstream-installed-program").rename(checkout / ".venv" / "millstream-installed-test")
    (packages_of(checkout) / "millstream.py").write_text("import sys; print(sys.argv[1])")
    environment = {**os.environ, "PYTHON": "", "PYTHONPATH": "", "KAFKA_ADMIN_PORT": "0"}

    assert subprocess.check_output([tmp_path / name, "--help"], env=environment, text=True) == f"{name}\n"


def test_environment_is_unusable_when_its_packages_belong_to_another_python(checkout):
    packages_of(checkout).parent.rename(checkout / ".venv" / "lib" / "python3.10")

    assert shell(checkout, "is_usable") == (1, "")


def test_environment_is_unusable_when_another_python_is_wanted(checkout, tmp_path):
    other = tmp_path / "python"
    other.write_text("#!/bin/sh\necho /usr .cpython-399.so\n")
    other.chmod(0o755)

    assert shell(checkout, "is_usable", PYTHON=str(other)) == (1, "")


def test_python_that_could_not_create_the_environment_is_not_preferred_next_time(checkout, tmp_path):
    without_pip = tmp_path / "python"  # as on Debian without python3-venv
    without_pip.write_text(f'#!/bin/sh\n"{sys.executable}" "$@" --without-pip\nexit 1\n')
    without_pip.chmod(0o755)
    next_one = tmp_path / "python3"
    next_one.write_text("#!/bin/sh\necho next\n")
    next_one.chmod(0o755)
    assert shell(checkout, f"create_environment '{without_pip}'")[0] == 1

    assert shell(checkout, "find_python >&2", PATH=f"{tmp_path}:{os.environ['PATH']}") == (0, "next\n")


def test_wanted_python_is_named_when_it_does_not_run(checkout):
    status, said = shell(checkout, "ensure_environment", PYTHON="no-such-python")

    assert status == 0
    assert "PYTHON=no-such-python is not used" in said


@pytest.mark.exhaustive
def test_packages_of_the_user_stay_when_the_checkout_was_moved(checkout, tmp_path):
    moved = checkout.rename(tmp_path / "with space")
    assert shell(moved, "is_usable") == (1, "")

    status, said = shell(moved, 'create_environment "$(find_python)"; is_usable; "$VENV/bin/pip" --version')

    assert status == 0, said
    assert (packages_of(moved) / "of_the_user.py").exists()


@pytest.mark.exhaustive
@pytest.mark.parametrize("is_available", [True, False])
def test_ranges_are_used_only_when_a_locked_version_is_missing(checkout, is_available):
    (checkout / "scripts" / "constraints.txt").write_text(f"pip=={version('pip') if is_available else 999}")
    (packages_of(checkout) / "tools.pth").write_text(sysconfig.get_path("purelib"))

    status, said = shell(checkout, "install_listed program")

    assert status == 0, said
    assert ("trying others" not in said) == is_available


@pytest.mark.parametrize("installed", TOOL_SETS)
def test_tools_are_installed_only_when_a_command_needs_more_than_is_there(checkout, installed):
    (checkout / ".venv" / "millstream-installed-program").rename(checkout / f".venv/millstream-installed-{installed}")

    said = {wanted: shell(checkout, f"ensure_environment {wanted.removeprefix('program')}")[1] for wanted in TOOL_SETS}

    assert [wanted for wanted in said if "Installing" in said[wanted]] == TOOL_SETS[TOOL_SETS.index(installed) + 1 :]


def test_each_set_of_tools_includes_the_smaller_ones_and_not_millstream_itself():
    listed = [shell(ENVIRONMENT.parents[1], f"VENV='{sys.prefix}'; listed {name} >&2")[1] for name in TOOL_SETS]
    program, quick, every = ({Requirement(line).name for line in lines.splitlines()} for lines in listed)

    assert program < quick < every
    assert {"mypy", "moto"} <= every - quick
    assert "millstream" not in every


LINUX = {"sys_platform": "linux", "platform_machine": "x86_64"}
INTEL_MAC = {"sys_platform": "darwin", "platform_machine": "x86_64"}
ARM_MAC = {"sys_platform": "darwin", "platform_machine": "arm64"}


def requirements_on(platform, texts):
    values = {**platform, "python_version": "3.11", "python_full_version": "3.11.0"}
    return [each for each in map(Requirement, texts) if each.marker is None or each.marker.evaluate(values)]


@pytest.mark.parametrize("platform", [LINUX, INTEL_MAC, ARM_MAC], ids=["Linux", "Intel Mac", "ARM Mac"])
def test_lock_has_an_allowed_version_of_every_dependency(platform):
    file = tomllib.loads((ENVIRONMENT.parents[1] / "pyproject.toml").read_text())
    extras = [each for each in chain(*file["project"]["optional-dependencies"].values()) if "millstream" not in each]
    lines = ENVIRONMENT.with_name("constraints.txt").read_text().splitlines()
    pins = requirements_on(platform, [line for line in lines if not line.startswith("#")])

    for wanted in requirements_on(
        platform, [*file["build-system"]["requires"], *file["project"]["dependencies"], *extras]
    ):
        locked = [each.version for pin in pins if pin.name == wanted.name for each in pin.specifier]
        assert locked and all(number in wanted.specifier for number in locked), f"run scripts/lock for {wanted}"


@pytest.mark.parametrize("platform", [LINUX, INTEL_MAC, ARM_MAC], ids=["Linux", "Intel Mac", "ARM Mac"])
def test_cryptography_without_wheels_for_intel_macs_is_allowed_only_elsewhere(platform):
    listed = tomllib.loads((ENVIRONMENT.parents[1] / "pyproject.toml").read_text())["project"]["dependencies"]
    bounds = [each.specifier for each in requirements_on(platform, listed) if each.name == "cryptography"]

    assert all("48.0.1" in each for each in bounds)
    assert all("49.0.0" in each for each in bounds) == (platform != INTEL_MAC)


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
