"""The clocks of the other nodes, with which `ExpiryClock` compares that of this one.

Each node reads all other clocks itself, over the connections of the metadata log. So the comparison needs no active
controller, and includes nodes without the broker role. The first reading arrives when a connection is made, before the
node can win an election or lead a partition.

When this machine's clock is set, the readings from before say nothing about whether the other clocks were set, too.
That happens whenever a virtual machine with several nodes wakes up. So no timestamp is refused before a new reading.
A producer waits up to 7 s for that reading: `READING_AWAITED_MS_MAX`, and then the next `READ_CLOCKS_S`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import NamedTuple

from millstream.broker.metadata_log import is_metadata_log_file
from millstream.broker.platform.clock import DIFFERENCE_MS_MAX, Agreement, ExpiryClock
from millstream.wal import Filesystem, is_journal_file

READ_CLOCKS_S = 2.0
# An answer that took longer says too little about the other clock.
ROUND_TRIP_MS_MAX = 20_000
# A reading counts for this long. So the majority stays the same while a node restarts.
READING_KEPT_MS = 300_000
# After this machine's clock was set, records wait for a new reading until the former one has this age.
READING_AWAITED_MS_MAX = 5000


class _Reading(NamedTuple):
    origin: int
    uptime_ms: int
    # The origin of this machine's clock at that time.
    own_origin: int


class ClockComparison:
    """Keeps the latest reading of each other node's clock.

    `machines` returns the `broker.machine` of each broker, and `machine` is that of this node.
    `read_clocks` asks the other nodes for their time, and `add` gets the answers."""

    def __init__(
        self,
        clock: ExpiryClock,
        *,
        machines: Callable[[], Mapping[int, str | None]],
        machine: str | None,
        is_only_voter: Callable[[], bool],
        read_clocks: Callable[[], None],
    ) -> None:
        self._clock = clock
        self._machines = machines
        self._machine = machine
        self._is_only_voter = is_only_voter
        self._read_clocks = read_clocks
        self._readings: dict[int, _Reading] = {}
        self._updated = asyncio.Event()

    def add(self, node_id: int, wall_ms: int, round_trip_ms: int) -> None:
        """Store what a node has just answered."""
        if round_trip_ms <= ROUND_TRIP_MS_MAX:
            uptime_ms = self._clock.uptime_ms()
            origin = wall_ms + round_trip_ms // 2 - uptime_ms
            self._readings[node_id] = _Reading(origin, uptime_ms, self._clock.machine_ms() - uptime_ms)
            self.update()

    def update(self) -> None:
        """Forget old readings, and pass the others to the clock. The nodes of one machine count as one."""
        oldest_ms, machines = self._clock.uptime_ms() - READING_KEPT_MS, self._machines()
        self._readings = {node_id: each for node_id, each in self._readings.items() if each.uptime_ms >= oldest_ms}
        by_machine: dict[str | int, int] = {}
        for node_id, reading in sorted(self._readings.items(), key=lambda item: item[1].uptime_ms):
            machine = machines.get(node_id) or node_id
            if machine != self._machine:
                by_machine[machine] = reading.origin
        self._clock.compare_with(sorted(by_machine.values()) if self._readings or self._is_only_voter() else None)
        self._updated.set()

    def is_outdated(self) -> bool:
        """Whether this machine's clock was just set, and is outvoted with the help of a reading from before that."""
        uptime_ms = self._clock.uptime_ms()
        own_origin = self._clock.machine_ms() - uptime_ms
        recent = (each for each in self._readings.values() if uptime_ms - each.uptime_ms < READING_AWAITED_MS_MAX)
        was_set = any(abs(each.own_origin - own_origin) > DIFFERENCE_MS_MAX for each in recent)
        return was_set and self._clock.agreement() is not Agreement.AGREES

    async def until_current(self) -> None:
        """Wait while `is_outdated`. The node calls `update` every READ_CLOCKS_S, also if no other node answers."""
        if self.is_outdated():
            self._read_clocks()
        while self.is_outdated():
            self._updated.clear()
            await self._updated.wait()

    def of_controllers(self) -> dict[int, Agreement]:
        """How the clocks of the other nodes without the broker role relate to the majority."""
        return {
            node_id: self._clock.agreement(reading.origin)
            for node_id, reading in self._readings.items()
            if node_id not in self._machines()
        }


def last_write_ms(filesystem: Filesystem, data_directory: str) -> int:
    """When the journal or the metadata log was last written, by the clock of that time. 0 if that is unknown."""
    times = [0]
    for folder, is_own in (("journal", is_journal_file), ("metadata", is_metadata_log_file)):
        directory = f"{data_directory}/{folder}"
        # A new node has neither. The checks of the start report a directory that cannot be read.
        with suppress(OSError):
            for name in filter(is_own, filesystem.list(directory)):
                with suppress(OSError):
                    times.append(filesystem.modified_ms(f"{directory}/{name}"))
    return max(times)
