"""Fails every distinct operation on a simulated disk, in all ways and places.

    scripts/soak disks                         all cases
    scripts/soak disks --only compaction:      those with this text in their name
    scripts/soak disks --seed 7                with other timings, and perhaps another controller

Each operation fails with EIO and ENOSPC, once and for good: on a leader, a follower, all nodes, and while one node is
down (tests/simulation/scenarios/disk_failure.py). Failing cases are printed, and the exit code is then 1.
"""

from __future__ import annotations

import argparse
import logging
import sys
from collections import Counter

from simulation.scenarios.disk_failure import ACTIVITIES, CLEAN_UP, Case, DiskFailureScenario, cases


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default="", metavar="TEXT")
    parser.add_argument("--seed", type=int, default=0)
    parser.add_argument("--verbose", action="store_true", help="print the nodes' log")
    arguments = parser.parse_args()
    total: Counter[str] = Counter()
    for activity in (*ACTIVITIES, CLEAN_UP):
        chosen = [case for case in cases(activity) if arguments.only in str(case)]
        if results := Counter(_run(case, arguments.seed, verbose=arguments.verbose) for case in chosen):
            print(f"{activity}: {', '.join(f'{count} {result}' for result, count in results.items())}", flush=True)
        total += results
    if not total:
        parser.error(f"no case has {arguments.only!r} in its name")
    return 1 if total["failed"] else 0


def _run(case: Case, seed: int, *, verbose: bool) -> str:
    scenario = DiskFailureScenario(case, seed)
    if verbose:
        scenario.internal_errors.setLevel(logging.INFO)
    try:
        scenario.run()
    except AssertionError as error:
        print(f"{case}\n{error}\n", flush=True)
        return "failed"
    return "passed" if scenario.disks.failed else "without that operation"


if __name__ == "__main__":
    sys.exit(main())
