"""Runs the tests with the newest version of every dependency, in place of the locked ones.

    scripts/soak newest [ARGUMENTS OF scripts/test]

It tests the last commit in a temporary clone. If that passes, `scripts/lock --upgrade` adopts those versions.
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

ROOT = Path(__file__).resolve().parents[2]


def main() -> int:
    if {"-h", "--help"}.intersection(sys.argv):
        print(__doc__)
        return 0
    arguments = sys.argv[1:] or ["--all", "-m", "not exhaustive"]
    with TemporaryDirectory() as clone:
        subprocess.run(["git", "clone", "--quiet", ROOT, clone], check=True)
        Path(clone, "scripts", "constraints.txt").write_text("")
        # scripts/soak has put this checkout into PYTHONPATH.
        return subprocess.run(["env", "-u", "PYTHONPATH", f"{clone}/scripts/test", *arguments]).returncode


if __name__ == "__main__":
    sys.exit(main())
