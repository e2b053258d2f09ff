import logging

import pytest

from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.world import World
from simulation.procedures.site import Site


@pytest.fixture
def seed():
    return 1


@pytest.fixture
def site(seed, tmp_path):
    """A failed test shows the warnings of all nodes."""
    world = World(seed)
    with InternalErrors(world, level=logging.WARNING):
        yield Site(world, tmp_path)
        assert not world.faults
        world.close()
