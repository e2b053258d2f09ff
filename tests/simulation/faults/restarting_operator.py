"""An operator who restarts the nodes that ask for it, and knows only what a real one does: their health warnings."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

from millstream.broker.health.findings import Kind
from simulation.machines.broker import SimulatedBroker
from simulation.machines.cluster import SimulatedCluster
from simulation.machines.process import Process

INTERVAL_S = 3.0
# A node retries these by itself every five seconds. Otherwise its log asks for a restart.
MAY_END = (Kind.REPLICAS_OFFLINE, Kind.JOURNAL_NOT_TRIMMED)
PATIENT_CHECKS = 3


class RestartingOperator:
    """Start it when the disks are in order. `record` gets each deed."""

    def __init__(self, cluster: SimulatedCluster, record: Callable[[str], None]) -> None:
        self._cluster = cluster
        self._record = record
        self._seen: Counter[tuple[Process, str]] = Counter()

    def start(self) -> None:
        self._cluster.world.after(INTERVAL_S, self._check_all)

    def _check_all(self) -> None:
        for broker in self._cluster.running_nodes:
            if broker.has_joined:
                broker.process.spawn(self._check(broker, broker.process))
        self.start()

    async def _check(self, broker: SimulatedBroker, process: Process) -> None:
        for finding in await broker.health():
            self._seen[process, finding.kind] += finding.kind in MAY_END
            if "restart the node" in finding.advice.lower() or self._seen[process, finding.kind] > PATIENT_CHECKS:
                self._cluster.world.after(0, self._restart, broker, process, finding.sentence)

    def _restart(self, broker: SimulatedBroker, process: Process, reason: str) -> None:
        if not process.is_dead:
            self._record(f"{broker} is restarted by an operator: {reason}")
            broker.kill()
