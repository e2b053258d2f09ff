"""Runs everything that CI omits, in parts of at most half an hour. A release needs all parts.

    scripts/soak all                      every part, one after the other
    scripts/soak all cluster pythons      only these parts
    scripts/soak all --list               the parts and their commands

As in CI, a skip fails unless tests/skips.toml allows it. scripts/install-system-tools installs what the tests need.
"""

from __future__ import annotations

import argparse
import os
import shlex
import subprocess
import sys
import time
from collections.abc import Sequence
from pathlib import Path

from client_table.events import EVENTS

ROOT = Path(__file__).resolve().parents[2]
VARIANTS = ("scripts/soak", "variants")
TABLE = ("scripts/soak", "clients", "--events")
THOROUGH = ("scripts/test", "-m", "hypothesis and not exhaustive", "--hypothesis-profile=thorough")

# The tests with the mark `soak`, by their folders. The part `others` has those of all other folders.
FOLDERS = {
    "simulations": ["tests/simulation"],
    "broker": ["tests/broker"],
    "cluster": ["tests/cluster", "tests/faults", "tests/histories", "tests/power"],
    "manual": ["tests/examples"],
    "toolchains": ["tests/toolchains", "tests/client_table"],
}
PARTS: dict[str, Sequence[str]] = {
    **{name: [*VARIANTS, *folders] for name, folders in FOLDERS.items()},
    "others": [*VARIANTS, *(f"--ignore={folder}" for folders in FOLDERS.values() for folder in folders)],
    "planned-events": [*TABLE, *(name for name, event in EVENTS.items() if event.is_planned)],
    "failures": [*TABLE, *(name for name, event in EVENTS.items() if not event.is_planned)],
    "sites": ["scripts/soak", "sites"],
    "properties": [*THOROUGH, "tests/protocol", "tests/wal", "tests/raft"],
    "pythons": ["scripts/test-elsewhere"],
    "lowest-versions": [".venv/bin/python", "scripts/check_lowest_versions.py"],
    "timing": ["scripts/test", "-m", "timing"],
}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    parser.add_argument("--list", action="store_true", help="only print the command of each part")
    arguments = parser.parse_args()
    if unknown := [name for name in arguments.parts if name not in PARTS]:
        parser.error(f"there is no part {unknown[0]!r}. The parts are {', '.join(PARTS)}")
    chosen = {name: PARTS[name] for name in arguments.parts or PARTS}
    if not arguments.list:
        return run_parts(chosen)
    for name, command in chosen.items():
        print(f"{name:<16} {shlex.join(command)}")
    return 0


def run_parts(parts: dict[str, Sequence[str]]) -> int:
    """Run each part, also after a failure. Returns the exit status."""
    environment = {**os.environ, "CI": "true"}
    environment.pop("PYTHONPATH", None)  # scripts/soak has put this checkout there
    summary, failed = [], []
    for name, command in parts.items():
        print(f"--- {name}: {shlex.join(command)}", flush=True)
        began_s = time.monotonic()
        if subprocess.run(command, cwd=ROOT, env=environment).returncode:
            failed.append(name)
        minutes = (time.monotonic() - began_s) / 60
        summary.append(f"{name:<16} {'FAILED' if name in failed else 'passed'} in {minutes:.1f} minutes")
    print("", *summary, sep="\n")
    if failed:
        print(f"To run only the failed parts: scripts/soak all {' '.join(failed)}")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
