"""Runs scenarios. The brokers of all sides run at the same time, and get the load in turn.

The speed of a machine changes within minutes, so only turns of the same round are compared. Every other round has the
reverse order. Between two turns, the topic is deleted and the disk is synced. A round that the host or other
programs have disturbed is repeated for all sides (noise.py).
"""

from __future__ import annotations

import itertools
import os
import time
from collections.abc import Callable, Collection, Generator, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from laboratory.bare_server import BareServer
from laboratory.cluster_servers import MakeNode
from laboratory.cluster_variants import SecureCluster
from laboratory.loop_disk import LoopDisk, loop_disk
from laboratory.noise import NoiseMeter, needs_another_round
from laboratory.peer import Kafka
from laboratory.results import Rounds, describe_turn, disturbances
from laboratory.scenarios import BROKER_SETTINGS, SIDES, VOLUME_FILESYSTEM, Scenario
from laboratory.servers import Millstream, UnderTest
from laboratory.time_limit import time_limit
from laboratory.turn import LEAD_IN_S, Figures, Turn
from millstream.broker.client.topics import delete_topic
from millstream.broker.tools.bench.cluster import new_client

TURN_LIMIT_S = 300.0
# A JVM is warm when its compiler needs less than this part of a core during a turn.
COMPILING_CORES_MAX = 0.08
WARM_UP_TURN_S = 5.0  # for each node
# A volume has space for all that it can write in one turn, and this much for the WALs of all sides.
VOLUME_EXTRA_MIB = 2048
_POLL_INTERVAL_S = 0.05
# For all brokers: they would wait 15 s before a compaction, and a minute before they delete a file.
_WITHOUT_WAITING = {"log.cleaner.backoff.ms": "500", "log.segment.delete.delay.ms": "0"}


@dataclass(slots=True)
class _Setup:
    """The running brokers by name, and their disk if it is a volume. `warm_loads` have had their warm-up."""

    servers: dict[str, UnderTest]
    directory: Path
    volume: LoopDisk | None
    warm_loads: set[Callable[[Turn], Figures]] = field(default_factory=set)

    def cpu_s(self) -> float:
        return sum(server.cpu_s() for server in self.servers.values()) + (self.volume.cpu_s() if self.volume else 0.0)


@dataclass(kw_only=True, slots=True)
class Suite:
    """`baseline` is the Python of the side with that name. `say` prints a line."""

    sides: Collection[str]
    rounds: int
    duration_s: float
    say: Callable[[str], None]
    baseline: str = ""
    _turn_count: int = 0

    def run(self, scenarios: Sequence[Scenario]) -> Generator[tuple[Scenario, Rounds | None]]:
        """Yields each scenario with the figures of all its rounds, including those that do not count.

        A scenario that has failed has None, and the next one gets new brokers."""
        for _, same_brokers in itertools.groupby(scenarios, _brokers_of):
            left = list(same_brokers)
            while left:
                scenario = left[0]
                try:
                    with self._set_up(left) as setup:
                        while left:
                            scenario = left[0]
                            yield scenario, self._measure(scenario, setup)
                            del left[0]
                except Exception as error:  # noqa: BLE001 - the other scenarios are measured all the same
                    self.say(f"{scenario.name} failed: {error or type(error).__name__}")
                    yield scenario, None
                    del left[:1]

    def _sides_of(self, scenario: Scenario) -> list[str]:
        return [side for side in scenario.sides if side in self.sides]

    def _duration_s_of(self, scenario: Scenario) -> float:
        return max(self.duration_s, scenario.duration_s_min)

    @contextmanager
    def _set_up(self, scenarios: list[Scenario]) -> Iterator[_Setup]:
        with ExitStack() as stack:
            directory, volume = Path(stack.enter_context(TemporaryDirectory(prefix="millstream-bench-"))), None
            if (limits := scenarios[0].volume) is not None:
                turn_s = LEAD_IN_S + max(map(self._duration_s_of, scenarios))
                size_mib = VOLUME_EXTRA_MIB + (round(limits.bytes_per_s * turn_s) >> 20)
                directory /= "volume"
                volume = stack.enter_context(loop_disk(directory, VOLUME_FILESYSTEM, limits, size_mib=size_mib))
            yield _Setup(stack.enter_context(self._brokers(scenarios, directory)), directory, volume)

    @contextmanager
    def _brokers(self, scenarios: list[Scenario], directory: Path) -> Iterator[dict[str, UnderTest]]:
        baseline = partial(Millstream, python=self.baseline)
        makers: dict[str, MakeNode] = {"kafka": Kafka, "baseline": baseline, "bare": BareServer}
        servers: dict[str, UnderTest] = {}
        with ExitStack() as running:
            for name in sorted({SIDES[side].broker for each in scenarios for side in self._sides_of(each)}):
                make = makers.get(name, Millstream)
                cluster = {"secure": SecureCluster, "bare": None}.get(name, scenarios[0].cluster)
                place = directory / name, {**_WITHOUT_WAITING, **BROKER_SETTINGS[name]}
                server = servers[name] = make(*place, None, ()) if cluster is None else cluster(*place, make)
                running.callback(server.kill)
                server.prepare()
                server.start()
            yield servers

    def _measure(self, scenario: Scenario, setup: _Setup) -> Rounds:
        def take_turn(scenario: Scenario, side: str, label: str, duration_s: float) -> Figures:
            self._turn_count += 1
            topic = f"{scenario.name}{self._turn_count}"
            server = setup.servers[SIDES[side].broker]
            turn = Turn(server, topic, SIDES[side].topic_configs, duration_s, setup.directory)
            with time_limit(TURN_LIMIT_S + duration_s, f"the turn of {side}"):
                figures = _take_turn(SIDES[side].load or scenario.load, turn, setup)
            self.say(f"{scenario.name:<14}{label:<9}{side:<14}{describe_turn(scenario.metric, figures)}")
            return figures

        sides = self._sides_of(scenario)
        warming = replace(scenario, load=scenario.warm_up_load or scenario.load)
        if scenario.warms_up and "kafka" in sides and warming.load not in setup.warm_loads:
            turn_s = WARM_UP_TURN_S * scenario.nodes
            warm_up(partial(take_turn, warming, "kafka", "warm-up", turn_s), scenario.warm_up_limit_s * scenario.nodes)
            setup.warm_loads.add(warming.load)
        rounds: Rounds = {side: [] for side in sides}
        while needs_another_round(found := disturbances(rounds), self.rounds):
            number = len(found)
            for side in reversed(sides) if number % 2 else sides:
                rounds[side].append(take_turn(scenario, side, f"round {number + 1}", self._duration_s_of(scenario)))
        return rounds


def _brokers_of(scenario: Scenario) -> tuple[object, ...]:
    """Neighbours with the same result share their brokers. A cluster without a rival has the machine to itself."""
    return scenario.cluster, scenario.volume, "kafka" in scenario.sides


def _take_turn(load: Callable[[Turn], Figures], turn: Turn, setup: _Setup) -> Figures:
    os.sync()
    noise = NoiseMeter(setup.cpu_s)
    began, compiled_s = time.monotonic(), turn.server.compiler_cpu_s()
    figures = load(turn)
    figures["others_cores"] = noise.others_cores()
    figures["compiling_cores"] = max(turn.server.compiler_cpu_s() - compiled_s, 0.0) / (time.monotonic() - began)
    _delete_topic(turn.server, turn.topic)
    return figures


def warm_up(take_turn: Callable[[], Figures], limit_s: float) -> None:
    """Repeat the turn until the JVM hardly compiles any more. It gets faster in steps, so a steady rate says little."""
    ends_at = time.monotonic() + limit_s
    take_turn()  # the work of a short turn, such as a compaction, needs too little compiling to be noticed
    while take_turn()["compiling_cores"] > COMPILING_CORES_MAX and time.monotonic() < ends_at:
        pass


def _delete_topic(server: UnderTest, topic: str) -> None:
    """Returns when its files are gone, so that their deletion does not disturb the next turn."""
    if server.topic_bytes(topic):
        with closing(new_client(server.bootstrap)) as client:
            delete_topic(client, topic)
        while server.topic_bytes(topic):
            time.sleep(_POLL_INTERVAL_S)
