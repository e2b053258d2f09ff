"""Simulates crashes of the journal and the partition logs with many more seeds than the tests.

    scripts/soak log --minutes 10                  run new seeds for 10 minutes
    scripts/soak log --first-seed 41207 --seeds 1  repeat one seed, with the full traceback
    scripts/soak log --derived                     add timestamps, transactions, retention by age and compaction
    scripts/soak log --side-files                  damage each file beside the records in turn

Each seed crashes and restarts one data directory on a simulated disk several times (tests/support/log/scenario.py). A
failing seed is printed and ends the run with exit code 1. Keep its case as a scripted test.
"""

from __future__ import annotations

import logging

from simulation.scenarios.soak import soak
from support.log.derived_scenario import run_derived_seed
from support.log.lost_writes import run_lost_writes_seed
from support.log.scenario import run_checkpoint_steps_seed, run_log_seed, run_synced_seed
from support.log.side_files import run_side_files_seed


def run_seed(seed: int, *, lives: int, operations_max: int, derived: bool, side_files: bool) -> int:
    """Seeds take turns: plain, changes while a checkpoint begins, appends that only the segments have, lost writes."""
    if side_files:
        return run_side_files_seed(seed, operations_max=operations_max)
    if derived:
        return run_derived_seed(seed, lives=lives, operations_max=operations_max)
    run = (run_log_seed, run_checkpoint_steps_seed, run_synced_seed, run_lost_writes_seed)[seed % 4]
    return run(seed, lives=lives, operations_max=operations_max)


if __name__ == "__main__":
    # Recovery logs a warning after every crash.
    logging.disable(logging.CRITICAL)
    soak(run_seed, about=__doc__, amounts={"lives": 8, "operations_max": 200, "derived": False, "side_files": False})
