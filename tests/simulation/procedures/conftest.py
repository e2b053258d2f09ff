import logging

import pytest

from simulation.internal_errors import InternalErrors
from simulation.procedures.site import Site
from simulation.world import World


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
