"""Simulates crashes of the journal with many more seeds than the tests.

    scripts/soak wal --minutes 10                 random seeds until the time is over
    scripts/soak wal --first-seed 41207 --seeds 1 one seed, with its complete traceback

Each seed runs one journal with several crashes on the simulated disk (tests/simulation/scenarios/journal.py). A failing
seed is printed and ends the run with exit code 1. Keep its case as a scripted test.
"""

from __future__ import annotations

from functools import partial

from simulation.scenarios.journal import run_journal_seed
from simulation.scenarios.soak import soak

if __name__ == "__main__":
    soak(partial(run_journal_seed, salts=True), about=__doc__, amounts={"runs": 8, "operations_max": 120})
