"""Seeds with separate controllers, and with nodes that start at the same moment.

    run_layout_seed(7)        # raises AssertionError with the command that repeats the seed

Seeds take turns with the numbers of controllers in `CONTROLLERS`. All faults can hit the controllers, too.
"""

from __future__ import annotations

import logging

from simulation.faults import KINDS
from simulation.scenario import FAULTS_MAX, Outcome, Scenario

# With 0, the brokers are the controllers.
CONTROLLERS = (1, 3, 1, 0)
SIMULTANEOUS_STARTS = ("simultaneous_start",) * 8


def run_layout_seed(seed: int, *, faults_max: int = FAULTS_MAX, verbose: bool = False) -> Outcome:
    """`verbose` prints the nodes' log."""
    controllers = CONTROLLERS[seed % len(CONTROLLERS)]
    scenario = Scenario(seed, faults_max=faults_max, kinds=KINDS + SIMULTANEOUS_STARTS, controllers=controllers)
    scenario.soak_switch = f" --layouts --faults {faults_max}"
    if verbose:
        scenario.internal_errors.setLevel(logging.INFO)
    return scenario.run()
