"""Runs all checks that a commit must pass: format, lint, types, import rules and tests.

.venv/bin/python scripts/check.py              the static checks, the style tests and the quick tests
.venv/bin/python scripts/check.py --changed    the static checks, and the fast tests of the packages you changed
.venv/bin/python scripts/check.py --no-tests   the static checks
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent


def steps() -> list[tuple[str, list[str]]]:
    """Name and command of each static check."""
    python = sys.executable
    # In the directory of the virtual environment. Resolving the interpreter's symbolic link would leave it.
    lint_imports = str(Path(python).with_name("lint-imports"))
    mypy = ["--no-error-summary", "--strict"]
    return [
        ("format", [python, "-m", "ruff", "format", "--check", "--quiet", "."]),
        ("lint", [python, "-m", "ruff", "check", "--quiet", "--no-cache", "."]),
        ("types", [python, "-m", "mypy", *mypy]),
        # With a cache of its own, so that both are quick.
        ("types on macOS", [python, "-m", "mypy", *mypy, "--platform", "darwin", "--cache-dir", ".mypy_cache/darwin"]),
        ("imports", [lint_imports, "--no-logo", "--cache-dir", ".import_linter_cache"]),
    ]


def install_tools() -> bool:
    """Installs what .venv lacks: `./scripts/test` leaves out the static checkers. Other environments are the user's."""
    if Path(sys.prefix).resolve() != (ROOT / ".venv").resolve():
        return True
    script = "source scripts/environment.sh; ensure_environment test"
    return subprocess.run(["bash", "-euc", script, "check.py"], cwd=ROOT).returncode == 0


def run(name: str, command: list[str], *, quiet: bool) -> bool:
    """Run one step and print its duration. With `quiet`, its output is shown only if it fails."""
    print(f"{name:<14} ... ", end="", flush=True)
    began = time.monotonic()
    try:
        outcome = subprocess.run(command, cwd=ROOT, capture_output=quiet, text=True)
    except FileNotFoundError:
        print(f"FAILED: {command[0]} is not installed; run this script with .venv/bin/python")
        return False
    took = time.monotonic() - began
    print(f"{'ok' if outcome.returncode == 0 else 'FAILED'} ({took:.1f} s)", flush=True)
    if quiet and outcome.returncode != 0:
        print(outcome.stdout + outcome.stderr, end="", flush=True)
    return outcome.returncode == 0


def tests_of_changes() -> list[str]:
    """The test folders for what differs from the main branch, committed or not. Style tests always run."""
    base = _git("merge-base", "HEAD", "main") or ["HEAD"]
    changed = _git("diff", "--name-only", base[0]) + _git("ls-files", "--others", "--exclude-standard")
    found = {ROOT / "tests" / "style"}
    for name in changed:
        path = Path(name)
        if path.suffix == ".py":
            test = path if path.parts[0] == "tests" else Path("tests") / path.parent
            # A package without tests of its own is tested with the one around it.
            while not (ROOT / test).exists():
                test = test.parent
            if test != Path("tests") and (test.is_dir() or test.name.startswith("test_")):
                found.add(ROOT / test)
    return sorted(str(path.relative_to(ROOT)) for path in found)


def _git(*arguments: str) -> list[str]:
    return subprocess.run(["git", *arguments], cwd=ROOT, capture_output=True, text=True).stdout.splitlines()


def main() -> int:
    assert __doc__ is not None
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter, allow_abbrev=False
    )
    extent = parser.add_mutually_exclusive_group()
    extent.add_argument("--changed", action="store_true", help="only the fast tests of the packages you changed")
    extent.add_argument("--no-tests", action="store_true", help="only the static checks")
    arguments = parser.parse_args()
    if not install_tools():
        return 1
    # Run all steps even if one fails, to show all problems at once.
    passed = [run(name, command, quiet=True) for name, command in steps()]
    if not arguments.no_tests:
        test = str(ROOT / "scripts" / "test")
        folders = tests_of_changes() if arguments.changed else ["tests/style"]
        passed.append(run("tests", [test, "-q", "-m", "not slow", *folders], quiet=False))
        if not arguments.changed:
            passed.append(run("quick tests", [test], quiet=False))
    return 0 if all(passed) else 1


if __name__ == "__main__":
    sys.exit(main())
