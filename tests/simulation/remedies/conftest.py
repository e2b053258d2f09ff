import pytest

from simulation.invariants.internal_errors import InternalErrors
from simulation.machines.world import World
from simulation.remedies.site import Site


@pytest.fixture
def site():
    world = World(seed=1)
    with InternalErrors(world):
        yield Site(world)
    world.close()
    assert not world.faults
