"""Rehearses the operations pages on every shape of cluster. CI runs each procedure on only one.

scripts/soak rehearsals [ARGUMENTS OF scripts/test]

The shapes are one, three and four (nodes), and one_x2 (a node with two processes).
`-k "backups and four"` runs one rehearsal on one shape.
"""

from __future__ import annotations

import subprocess
import sys

from soaks.variants import TEST

REHEARSALS = "tests/examples/test_rehearsals.py"


def main() -> int:
    if {"-h", "--help"}.intersection(sys.argv):
        print(__doc__)
        return 0
    return subprocess.run(["env", "-u", "PYTHONPATH", TEST, REHEARSALS, "--verbose", *sys.argv[1:]]).returncode


if __name__ == "__main__":
    sys.exit(main())
