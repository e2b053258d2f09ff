#!/usr/bin/env python3
"""Run the journal's crash scenario with many seeds.

    scripts/soak_wal.py --minutes 10                 random seeds until the time is over
    scripts/soak_wal.py --first-seed 41207 --seeds 1 one seed, with its complete traceback

Each seed runs one journal with several crashes on the simulated disk (tests/simulation/journal_scenario.py). A failing
seed is printed and ends the run with exit code 1. Add it to SAFEGUARD_SEEDS in tests/wal/test_crashes.py.
"""

from __future__ import annotations

import sys
from pathlib import Path

PROJECT = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(PROJECT), str(PROJECT / "tests")]

from simulation.journal_scenario import run_journal_seed  # noqa: E402
from simulation.soak import soak  # noqa: E402

if __name__ == "__main__":
    soak(run_journal_seed, about=__doc__, amounts={"runs": 8, "operations_max": 120})
