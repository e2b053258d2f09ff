"""Transactions with real timestamps and few keys, in a topic with small segments, retention and compaction.

Records vanish here, so the clients' history is not judged. `invariants/derived_state.py` and the watchers are.
"""

from __future__ import annotations

from random import Random

from millstream.protocol.records import Record
from simulation.clients import ClientContext, Copier, Operator, compact_logs_of
from simulation.invariants.history import History
from simulation.machines.clock import BEGINNING_MS
from simulation.machines.cluster import SimulatedCluster
from simulation.workloads.workload import RunningClients

TOPIC = "expiring"
EXPIRING_SETTINGS = {"log.retention.check.interval.ms": "300", "log.flush.offset.checkpoint.interval.ms": "1000"}


def start_expiring_clients(cluster: SimulatedCluster, history: History, rng: Random) -> RunningClients:
    unjudged, disorder_ms = History(lambda: cluster.world.now_s), rng.choice((1, 800))

    class TimedCopier(Copier):
        def new_record(self, offset: int, value: bytes) -> Record:
            timestamp = BEGINNING_MS + int(cluster.world.now_s * 1000) - self.rng.randrange(disorder_ms)
            return Record(offset, timestamp, b"%d" % self.rng.randrange(8), value, [])

    def new_context() -> ClientContext:
        return ClientContext(cluster.bootstrap, unjudged, Random(rng.getrandbits(64)))

    clients = [
        *(
            TimedCopier(name, new_context(), [(TOPIC, 0)], application=name, pause_s=0.1, restart_s=0.5)
            for name in "ab"
        ),
        Operator("cleaner", new_context(), compact_logs_of(cluster), pause_s=1.0),
    ]
    configs = {
        "cleanup.policy": rng.choice(("delete", "compact,delete")),
        "retention.ms": rng.choice(("1500", "6000")),
        "delete.retention.ms": "500",
        "internal.segment.bytes": "2000",
        "index.interval.bytes": "200",
    }
    running = RunningClients(cluster, clients, TOPIC, partitions=1, replicas=3, configs=configs)
    running.start()
    return running
