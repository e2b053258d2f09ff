"""The simulated event loop."""

from __future__ import annotations

import gc
import warnings
from collections.abc import Coroutine
from typing import Any

from simulation.machines.process import SimulatedMachine
from simulation.machines.world import World


async def _answer() -> None:
    """Stands for a handler whose coroutine is an argument of another task."""


async def _finish(awaited: Coroutine[Any, Any, None]) -> None:
    await awaited


def test_no_coroutine_is_left_unawaited_when_a_process_dies_before_its_task_starts() -> None:
    world = World(1)
    process = SimulatedMachine(world, "machine").start_process()
    process.spawn(_finish(_answer()))

    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        process.end()
        process.close()
        del process, world
        gc.collect()

    assert [str(each.message) for each in caught] == []
