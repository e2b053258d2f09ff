"""Runs some tests with the lowest version of every dependency that pyproject.toml allows, also those of the extras.

pip keeps a package that a user already has, so every lower bound is a promise. Run this with the Python of `.venv`: the
temporary environment takes Millstream and the test tools from there. Arguments replace the usual choice of tests.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import sysconfig
import tempfile
import tomllib
import venv
from pathlib import Path
from typing import Any

from packaging.requirements import Requirement
from packaging.specifiers import SpecifierSet

ROOT = Path(__file__).resolve().parents[1]

# The tests that use each dependency most.
TESTS = {
    "uvloop": ["tests/broker/tools/cli/test_commands.py"],
    "crc32c": ["tests/protocol/records/test_records_batch.py"],
    "cramjam": [
        "tests/protocol/records/test_records_compression.py",
        "tests/protocol/records/test_codecs_like_java.py",
    ],
    "zlib-ng": ["tests/protocol/records/test_codecs_like_java.py"],
    "msgspec": ["tests/broker/metadata/test_records.py", "tests/broker/metadata/test_formats.py"],
    "regex": ["tests/broker/text/test_patterns.py"],
    "sortedcontainers": ["tests/broker/share_coordinator"],
    "h11": ["tests/broker/network/test_http_server.py"],
    "urllib3": ["tests/broker/test_http_clients.py"],
    "typer": ["tests/broker/tools/cli/test_kafka_cli_compat.py", "tests/broker/tools/cli/test_failures.py"],
    "rich": ["tests/broker/tools/cli/test_help.py"],
    "cryptography": ["tests/broker/tools/cli/test_local_security.py", "tests/broker/security/test_trust_stores.py"],
    "pyyaml": ["tests/broker/setup/test_reader.py"],
    "pyjwt": ["tests/broker/security/test_oauthbearer.py"],
    "gssapi": ["tests/broker/security/test_kerberos.py"],
    "fastavro": ["tests/broker/schemas/test_value_round_trips.py"],
    "jsonschema-rs": [
        "tests/broker/schemas/test_json_schemas.py",
        "tests/broker/schemas/test_json_values.py",
    ],
    "grpcio-tools": ["tests/broker/schemas/test_protobuf_schemas.py"],
    "googleapis-common-protos": ["tests/broker/schemas/test_protobuf_schemas.py"],
    "obstore": ["tests/broker/extensions/tiering/test_cloud_store.py"],
}


def main() -> int:
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    oldest_python = lower_bound(SpecifierSet(project["requires-python"]))
    if sysconfig.get_python_version() != oldest_python:
        sys.exit(f"This needs Python {oldest_python}. The lowest versions have no wheels for newer ones.")
    pins = lowest_versions(project)
    if untested := pins.keys() - TESTS.keys():
        sys.exit(f"Add tests for {', '.join(sorted(untested))} to TESTS in {Path(__file__).name}.")
    if not shutil.which("krb5-config"):
        sys.exit("pip compiles gssapi, and needs libkrb5-dev for that. scripts/install-system-tools installs it.")
    print("Installing", *pins.values(), flush=True)
    with tempfile.TemporaryDirectory() as directory:
        python = create_environment(Path(directory), list(pins.values()))
        tests = sys.argv[1:] or dict.fromkeys(test for name in pins for test in TESTS[name])
        command = [python, "-m", "pytest", "-q", "-m", "not exhaustive", f"--basetemp={directory}/tmp", *tests]
        return subprocess.run(command, cwd=ROOT, check=False).returncode


def lowest_versions(project: dict[str, Any]) -> dict[str, str]:
    """For example {"typer": "typer==0.20"}."""
    groups = project["optional-dependencies"]
    extras = [each for name in groups if name not in ("quick-test", "test") for each in groups[name]]
    requirements = map(Requirement, [*project["dependencies"], *extras])
    return {
        each.name: f"{each.name}=={lower_bound(each.specifier)}"
        for each in requirements
        if each.marker is None or each.marker.evaluate()
    }


def lower_bound(specifiers: SpecifierSet) -> str:
    [version] = [each.version for each in specifiers if each.operator == ">="]
    return version


def create_environment(directory: Path, pins: list[str]) -> str:
    """Returns its Python. It finds the pinned packages first, and all others in the environment of this script."""
    venv.create(directory, symlinks=True)
    python = str(directory / "bin" / "python")
    install = [sys.executable, "-m", "pip", "--python", python, "install", "--quiet", "--disable-pip-version-check"]
    if subprocess.run([*install, "--no-compile", *pins], check=False).returncode:
        sys.exit("The lowest versions cannot be installed. Each bound must name a release, and all must fit together.")
    packages = Path(sysconfig.get_path("purelib", "venv", {"base": str(directory)}))
    (packages / "tools.pth").write_text(f"import site; site.addsitedir({sysconfig.get_path('purelib')!r})\n")
    return python


if __name__ == "__main__":
    sys.exit(main())
