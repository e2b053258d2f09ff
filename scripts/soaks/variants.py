"""Runs the further seeds, clients and releases of Kafka that CI omits: the tests with the mark `soak`.

scripts/soak variants [ARGUMENTS OF scripts/test]
"""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

TEST = Path(__file__).resolve().parents[1] / "test"


def main() -> int:
    if {"-h", "--help"}.intersection(sys.argv):
        print(__doc__)
        return 0
    return subprocess.run(["env", "-u", "PYTHONPATH", TEST, "--all", "-m", "soak", *sys.argv[1:]]).returncode


if __name__ == "__main__":
    sys.exit(main())
