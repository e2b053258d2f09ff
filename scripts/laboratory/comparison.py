"""Compares two builds in short turns.

Both builds run at once, with open connections, and alternate every tenth of a second. So they meet the same machine,
however its speed changes. That is repeated with new nodes, for the reason that intervals.py gives.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from confluent_kafka import KafkaException

from laboratory.cluster_servers import ClusterServers
from laboratory.comparison_rows import Row
from laboratory.intervals import Ratio, estimate
from laboratory.loads import connected_producers
from laboratory.servers import Millstream, UnderTest
from laboratory.suite import TURN_LIMIT_S
from laboratory.time_limit import time_limit
from laboratory.together import together
from laboratory.turn import RunLoad, Turn
from millstream.broker.client.errors import ClientError
from millstream.protocol import KafkaError
from millstream.protocol.messages.produce import ACKS_ALL
from millstream.wal.directory import PREPARED_NAME

OURS, THEIRS = "this build", "the other build"
TURN_S = 0.1
WARM_UP_TURNS = 2
# Of 1 KB each: enough for a node to want a spare WAL file. Its housekeeping notices that within _HOUSEKEEPING_S.
_FIRST_RECORDS = 2000
_HOUSEKEEPING_S = 1.0
# The spare files are complete when they have not grown for this time.
_STEADY_S = 0.3


@dataclass(frozen=True, slots=True)
class Contestant:
    """A build under its load. `cpu_s` returns the CPU time of its nodes so far."""

    name: str
    run: RunLoad
    cpu_s: Callable[[], float]


@dataclass(frozen=True, slots=True)
class Sample:
    """One turn. `cpu_s` includes the pause after it, so work that a build puts off is not free."""

    build: str
    operations: int
    elapsed_s: float
    cpu_s: float

    def per_s(self) -> float:
        return self.operations / self.elapsed_s

    def per_cpu_s(self) -> float:
        return self.operations / self.cpu_s


@dataclass(frozen=True, slots=True)
class Outcome:
    """The turns of each start, in their order."""

    row: Row
    starts: list[list[Sample]]

    def ratio(self, figure: Callable[[Sample], float]) -> Ratio:
        """Our figure divided by theirs. Each turn is compared with both its neighbours."""

        def quotient(one: Sample, other: Sample) -> float:
            return figure(one) / figure(other) if one.build == OURS else figure(other) / figure(one)

        return estimate([[quotient(*pair) for pair in itertools.pairwise(turns)] for turns in self.starts])

    def total(self, build: str) -> Sample:
        own = [each for turns in self.starts for each in turns if each.build == build]
        operations = sum(each.operations for each in own)
        return Sample(build, operations, sum(each.elapsed_s for each in own), sum(each.cpu_s for each in own))


@dataclass(frozen=True, kw_only=True, slots=True)
class Comparison:
    """`pythons` has OURS and THEIRS. Each build takes `turns` turns of a row after each start. `say` shows progress."""

    pythons: dict[str, str]
    starts: int
    turns: int
    say: Callable[[str], None]

    def run(self, rows: Sequence[Row]) -> Iterator[Outcome]:
        """Raises BuildFailed as soon as a request or a check fails, and TimeIsUp if a row hangs."""
        for nodes, same_nodes in itertools.groupby(rows, lambda row: row.nodes):
            outcomes = [Outcome(row, []) for row in same_nodes]
            for number in range(self.starts):
                self.say(f"start {number + 1} of {self.starts}: {', '.join(each.row.name for each in outcomes)}")
                builds = (THEIRS, OURS) if number % 2 else (OURS, THEIRS)
                with together([_started(build, self.pythons[build], nodes) for build in builds]) as running:
                    for outcome in outcomes:
                        outcome.starts.append(self._measure(outcome.row, running))
            yield from outcomes

    def _measure(self, row: Row, running: list[_Nodes]) -> list[Sample]:
        loads = [_loaded(nodes, row) for nodes in running]
        with time_limit(TURN_LIMIT_S + self.turns, row.name), together(loads) as contestants:
            return take_turns(contestants, self.turns)


def take_turns(contestants: Sequence[Contestant], turns: int) -> list[Sample]:
    """The measured turns, in their order. A last, unmeasured turn gives the one before it the usual pause."""
    samples = []
    pausing: dict[str, tuple[int, float, float]] = {}

    def end_pause(contestant: Contestant) -> float:
        cpu_s = contestant.cpu_s()
        if contestant.name in pausing:
            operations, elapsed_s, cpu_before_s = pausing[contestant.name]
            samples.append(Sample(contestant.name, operations, elapsed_s, cpu_s - cpu_before_s))
        return cpu_s

    first, second = contestants
    for contestant in [first, second] * (WARM_UP_TURNS + turns) + [first]:
        cpu_s, began_s = end_pause(contestant), time.perf_counter()
        operations = contestant.run(TURN_S)
        pausing[contestant.name] = operations, time.perf_counter() - began_s, cpu_s
    end_pause(second)
    return samples[2 * WARM_UP_TURNS :]


@dataclass(frozen=True, slots=True)
class _Nodes:
    build: str
    server: UnderTest
    directory: Path


@contextmanager
def _started(build: str, python: str, nodes: int) -> Iterator[_Nodes]:
    with TemporaryDirectory(prefix="millstream-bench-") as name:
        make, directory = partial(Millstream, python=python), Path(name)
        server: UnderTest = make(directory, {}) if nodes == 1 else ClusterServers(directory, {}, make)
        try:
            with _blaming(build, "the start"):
                server.prepare()
                server.start()
                _warm_up(server, directory, nodes)
            yield _Nodes(build, server, directory)
        finally:
            server.kill()


def _warm_up(server: UnderTest, directory: Path, nodes: int) -> None:
    """After its first records, a node spends seconds on filling a spare WAL file. No row should pay for that."""
    turn, count = Turn(server, "warm-up", {}, TURN_S, directory), 0
    with connected_producers(turn, replication_factor=nodes, acks=ACKS_ALL) as run:
        while count < _FIRST_RECORDS:
            count += run(TURN_S)
    time.sleep(_HOUSEKEEPING_S)
    before_bytes = -1
    while (size_bytes := _spare_bytes(directory)) > before_bytes:
        before_bytes = size_bytes
        time.sleep(_STEADY_S)


def _spare_bytes(directory: Path) -> int:
    total = 0
    for path in directory.rglob(PREPARED_NAME):
        with suppress(FileNotFoundError):  # the node has begun to use it
            total += path.stat().st_size
    return total


@contextmanager
def _loaded(nodes: _Nodes, row: Row) -> Iterator[Contestant]:
    def run(duration_s: float) -> int:
        with _blaming(nodes.build, row.name):
            return run_load(duration_s)

    with _blaming(nodes.build, row.name):
        with row.load(Turn(nodes.server, row.name, {}, TURN_S, nodes.directory)) as run_load:
            yield Contestant(nodes.build, run, nodes.server.cpu_s)
        if isinstance(nodes.server, ClusterServers):
            nodes.server.require_equal_replicas(row.name)


class BuildFailed(Exception):
    """Its message names the build. Not a ClientError, so that it passes through the other build's `_blaming`."""


@contextmanager
def _blaming(build: str, what: str) -> Iterator[None]:
    try:
        yield
    except (ClientError, KafkaError, KafkaException) as error:
        raise BuildFailed(f"{what} failed on {build}: {error}") from error
