"""What a seed chooses: the shape of the cluster, and a combination of the modules in workloads/ and faults/."""

from __future__ import annotations

import pkgutil
from collections.abc import Iterable
from dataclasses import dataclass
from importlib import import_module
from random import Random
from typing import TYPE_CHECKING, ClassVar

from histories.cluster import Broker, Shape
from histories.history import Anomaly

if TYPE_CHECKING:
    from histories.log_model import LogModel
    from histories.run import Run

SHAPES = {Shape(1): 2, Shape(1, 2): 2, Shape(3): 5, Shape(3, 2): 1}


class Feature:
    """A workload or a fault. The run calls the methods in this order, each for all of its features."""

    # The share of the seeds that choose it.
    share: ClassVar[float] = 0.5
    # Settings of the nodes.
    settings: ClassVar[dict[str, str]] = {}

    def __init__(self, run: Run, random: Random) -> None:
        self.run = run
        self.random = random

    @staticmethod
    def fits(shape: Shape, broker: Broker) -> bool:
        return True

    async def prepare(self) -> None:
        """Create topics. The nodes are running."""

    async def work(self) -> None:
        """Work while `run.is_active`. A fault returns when it is healed."""

    async def finish(self) -> None:
        """Let consumers catch up. All faults are healed, and all producers have ended."""

    def check(self, model: LogModel) -> Iterable[Anomaly]:
        """Checks beyond those of every history."""
        return ()

    async def follow_up(self) -> None:
        """Use the stopped nodes for something else."""

    async def close(self) -> None:
        """End the processes that it has started, also after a failure."""


@dataclass(frozen=True)
class Plan:
    seed: int
    shape: Shape
    features: tuple[str, ...]

    def __str__(self) -> str:
        return f"{self.shape} {','.join(self.features)}"


def features_in(package: str) -> dict[str, type[Feature]]:
    found = {}
    for listed in pkgutil.iter_modules(import_module(f"histories.{package}").__path__):
        module = import_module(f"histories.{package}.{listed.name}")
        classes = [each for each in vars(module).values() if isinstance(each, type) and issubclass(each, Feature)]
        [found[listed.name]] = [each for each in classes if each.__module__ == module.__name__]
    return found


def all_features() -> dict[str, type[Feature]]:
    return features_in("workloads") | features_in("faults")


def plan_of(seed: int, broker: Broker, shape: Shape | None = None) -> Plan:
    """Each feature has its own random numbers, so a new module does not change what else a seed chooses."""
    shape = shape or Random(f"{seed} shape").choices(list(SHAPES), list(SHAPES.values()))[0]
    if broker.kafka_version:
        shape = Shape(shape.nodes)
    chosen = [
        name
        for name, feature in all_features().items()
        if feature.fits(shape, broker) and Random(f"{seed} chooses {name}").random() < feature.share
    ]
    return Plan(seed, shape, tuple(chosen))
