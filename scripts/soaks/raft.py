"""Runs the Raft simulation with many more seeds than the tests.

    scripts/soak raft --seeds 10000 --first 0 --processes 2

`--hard` starts with the scenario in which logs diverge frequently. Prints each failing seed with the state of all nodes
and exits with code 1. Keep the case of a failing seed as a scripted test.
"""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable
from typing import Any

CHUNK = 50
HARD = "--hard"


def run_chunk(first: int, count: int) -> tuple[Counter[str], list[str]]:
    from support.raft.scenario import Scenario

    return _run(Scenario, first, count)


def run_hard_chunk(first: int, count: int) -> tuple[Counter[str], list[str]]:
    from support.raft.divergent_log_scenario import DivergentLogScenario

    return _run(DivergentLogScenario, first, count)


def _run(make: Callable[[int], Any], first: int, count: int) -> tuple[Counter[str], list[str]]:
    happened: Counter[str] = Counter()
    failures = []
    for seed in range(first, first + count):
        scenario = make(seed)
        try:
            scenario.run()
        except AssertionError as error:
            failures.append(f"FAILED seed {seed}: {error}")
        happened["steps"] += scenario.cluster.steps
        happened["entries committed"] += len(scenario.cluster.observer.history)
    return happened, failures


if __name__ == "__main__":
    from simulation.scenarios.parallel_soak import soak_in_parallel

    is_hard = HARD in sys.argv
    if is_hard:
        sys.argv.remove(HARD)
    sys.exit(soak_in_parallel(run_hard_chunk if is_hard else run_chunk, about=__doc__, seeds=10_000, chunk=CHUNK))
