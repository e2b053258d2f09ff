"""The built wheel: it installs one package, which works in projects that have modules of the same names as ours."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest
from style.source_files import ROOT

import millstream
from millstream.protocol import IS_COMPILED


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A wheel that was built without a compiler."""
    # From a copy, because setuptools works in the source directory, and several workers may build at once.
    source = copy_checkout(tmp_path_factory.mktemp("dist") / "source", has_links=True)
    return build_wheel(source, {"CC": "no-such-compiler"})


def copy_checkout(target: Path, *, has_links: bool) -> Path:
    """Git for Windows, and pip with a ZIP file, write each link as a text file."""
    omitted = shutil.ignore_patterns(".*", "__pycache__", "*.egg-info", "data", "cluster-data", "tests", "build")
    shutil.copytree(ROOT, target, symlinks=True, ignore=omitted)
    for link in [] if has_links else list(filter(Path.is_symlink, (target / "millstream").iterdir())):
        text = str(link.readlink())
        link.unlink()
        link.write_text(text)
    return target


def build_wheel(source: Path, environment: dict[str, str]) -> Path:
    """Build it from the source distribution, so that both are tested. Nothing is downloaded."""
    built = source.parent
    command = [sys.executable, "-m", "build", "--no-isolation", "--outdir", str(built), str(source)]
    outcome = subprocess.run(command, env={**os.environ, **environment}, capture_output=True, text=True)
    assert outcome.returncode == 0, outcome.stdout + outcome.stderr
    [found] = built.glob("*.whl")
    return found


@pytest.mark.exhaustive
@pytest.mark.skipif(not IS_COMPILED, reason="needs a C compiler")
def test_wheel_has_compiled_parsers_and_all_files_when_the_checkout_has_no_links(wheel: Path, tmp_path: Path) -> None:
    # Optimizing takes most of the time, and the installation of the tests has done that already.
    compiler = tmp_path / "compiler"
    compiler.write_text(f'#!/bin/sh\nexec {os.environ.get("CC", sysconfig.get_config_var("CC"))} "$@" -O0\n')
    compiler.chmod(0o755)
    compiled = build_wheel(copy_checkout(tmp_path / "source", has_links=False), {"CC": str(compiler)})
    install(compiled, tmp_path / "environment")

    version = subprocess.check_output([tmp_path / "environment" / "bin" / "millstream", "--version"], cwd=tmp_path)

    assert version.endswith(b"(compiled: yes)\n")
    sources = {name for name in zipfile.ZipFile(compiled).namelist() if not name.endswith(".so")}
    assert sources == set(zipfile.ZipFile(wheel).namelist())


@pytest.mark.exhaustive
def test_cluster_runs_from_a_checkout_without_links(tmp_path):
    source = copy_checkout(tmp_path / "source", has_links=False)
    code = """if True:
        import millstream, millstream.protocol
        with millstream.Cluster() as cluster:
            cluster.create_topic("orders")
        print(millstream.protocol.__path__[0], millstream.protocol.IS_COMPILED)
    """

    said = subprocess.check_output([sys.executable, "-c", code], cwd=source, text=True)

    assert said == f"{source / 'protocol'} {IS_COMPILED}\n"
    assert list(source.glob("broker/node/__pycache__/node.*")), "the node has run the code of this checkout"


@pytest.mark.skipif(not (ROOT / ".git").exists(), reason="needs a git repository")
def test_scripts_keep_their_line_ends_with_the_settings_of_git_for_windows(tmp_path):
    names = subprocess.check_output(["git", "ls-files", "scripts", "docker", ".ci"], cwd=ROOT, text=True).splitlines()
    checkout = ["git", "-c", "core.autocrlf=true", "checkout-index", f"--prefix={tmp_path}/", *names]

    subprocess.run(checkout, cwd=ROOT, check=True)

    assert "scripts/serve" in names
    assert [name for name in names if b"\r" in (tmp_path / name).read_bytes()] == []


@pytest.mark.exhaustive
@pytest.mark.parametrize("cython", ["", "def cythonize(*modules, **options): assert False"], ids=["missing", "broken"])
def test_build_succeeds_without_compiled_parsers_when_cython_fails(tmp_path: Path, cython: str) -> None:
    (tmp_path / "Cython").mkdir()
    (tmp_path / "Cython" / "__init__.py").touch()
    (tmp_path / "Cython" / "Build.py").write_text(cython)
    command = [sys.executable, "setup.py", "build_ext", f"--build-lib={tmp_path}", f"--build-temp={tmp_path}"]

    outcome = subprocess.run(
        command, cwd=ROOT, env={**os.environ, "PYTHONPATH": str(tmp_path)}, capture_output=True, text=True
    )

    assert outcome.returncode == 0, outcome.stderr
    assert "the parsers are not compiled" in outcome.stdout + outcome.stderr


@pytest.mark.exhaustive
def test_wheel_installs_one_package_with_all_modules(wheel: Path) -> None:
    names = [Path(name) for name in zipfile.ZipFile(wheel).namelist()]
    installed = {name.as_posix() for name in names if ".dist-info" not in name.parts[0]}

    assert {name.partition("/")[0] for name in installed} == {"millstream"}
    assert {name for name in installed if name.count("/") == 1} == {
        "millstream/__init__.py",
        "millstream/__main__.py",
        "millstream/checksum.py",
        "millstream/compiled.py",
        "millstream/diagnostics_signal.py",
        "millstream/py.typed",
        "millstream/pytest_plugin.py",
    }
    for folder in ("broker", "protocol", "raft", "wal"):
        sources = {
            path.relative_to(ROOT).as_posix()
            for path in (ROOT / folder).rglob("*")
            if path.suffix in (".py", ".pxd", ".css", ".js", ".svg")
        }
        assert {f"millstream/{source}" for source in sources} <= installed


@pytest.mark.exhaustive
def test_command_works_when_the_project_has_modules_of_the_same_names(wheel: Path, tmp_path: Path) -> None:
    """Regression: `millstream topics list` failed in a project with a folder `protocol/`."""
    project, environment = tmp_path / "project", tmp_path / "environment"
    for folder in ("protocol", "raft", "wal", "tests"):
        (project / folder).mkdir(parents=True)
        (project / folder / "__init__.py").write_text("raise AssertionError('the wrong module')\n")
    (project / "broker.py").write_text("raise AssertionError('the wrong module')\n")
    install(wheel, environment)

    def run(*command: str) -> str:
        # With PYTHONPATH, the project's modules come before installed ones.
        return subprocess.run(
            command, cwd=project, env={**os.environ, "PYTHONPATH": "."}, capture_output=True, text=True, check=True
        ).stdout

    version = f"millstream {millstream.__version__} (compiled: no)\n"
    assert run(str(environment / "bin" / "millstream"), "--version") == version
    assert run(str(environment / "bin" / "python"), "-m", "millstream", "--version") == version
    assert "topics" in run(str(environment / "bin" / "millstream"), "topics", "list", "--help")
    assert "kafka_topic" in run(str(environment / "bin" / "python"), "-m", "pytest", "--markers")
    assert run(
        str(environment / "bin" / "python"), "-c", "import millstream.broker.node.node as node; print(node.__file__)"
    )


def install(wheel: Path, environment: Path) -> None:
    """Install the wheel in a new environment, which uses the dependencies of the current one."""
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", str(environment)], check=True)
    python = str(environment / "bin" / "python")
    pip = [sys.executable, "-m", "pip", "--python", python, "--disable-pip-version-check"]
    subprocess.run([*pip, "install", "--quiet", "--no-deps", "--no-compile", str(wheel)], check=True)
    [site_packages] = environment.glob("lib/python*/site-packages")
    # This does not include editable installations of the current environment.
    (site_packages / "dependencies.pth").write_text(sysconfig.get_paths()["purelib"] + "\n")


def test_import_of_the_package_imports_no_other_module() -> None:
    code = "import sys; before = set(sys.modules); import millstream; print(set(sys.modules) - before)"
    assert subprocess.run([sys.executable, "-c", code], capture_output=True, text=True).stdout == "{'millstream'}\n"
