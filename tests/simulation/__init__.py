"""Simulated filesystem, clock, network and processes for tests. Each seed gives the same run.

from simulation import SimulatedCrash
from simulation import SimulatedFilesystem
"""

from simulation.machines.filesystem import Fault, SimulatedCrash, SimulatedFilesystem

__all__ = ["Fault", "SimulatedCrash", "SimulatedFilesystem"]
