import pytest

from simulation.internal_errors import InternalErrors
from simulation.remedies.site import Site
from simulation.world import World


@pytest.fixture
def site():
    world = World(seed=1)
    with InternalErrors(world):
        yield Site(world)
    world.close()
    assert not world.faults
