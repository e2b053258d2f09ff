"""Measures a failover: how long a partition accepts no writes after kill -9 of its leader.

Producers with acks=all write to a cluster of three nodes without interruption. They find the new leader as real clients
do, and record the periods without any acknowledgement. The killed node is started again, and its replica must be in
sync before the next leader is killed. At the end, all acknowledged records are read back.
"""

from __future__ import annotations

import math
import time
from contextlib import closing

from laboratory.cluster_servers import ClusterServers
from laboratory.servers import Server
from laboratory.turn import Figures, Turn, require_all_records
from millstream.broker.client.errors import check
from millstream.broker.tools.bench.cluster import BenchError, new_client, wait_for_leaders
from millstream.broker.tools.bench.load import LoadResult, Second
from millstream.broker.tools.bench.pauses import LONG_PAUSE_NS
from millstream.broker.tools.bench.results import SilentObserver
from millstream.broker.tools.bench.run import prepare_topic, run_produce
from millstream.broker.tools.bench.window import NS_PER_S
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.messages.produce import ACKS_ALL

# Seconds with acknowledgements before the next kill or start.
_STEADY_S = 2
# The measurement fails if nothing is acknowledged for this time.
GAP_LIMIT_S = 120.0
CATCH_UP_LIMIT_S = 120.0


def fail_over(turn: Turn) -> Figures:
    """Kill the leader once. `gap_s` is the longest time without an acknowledgement."""
    assert isinstance(turn.server, ClusterServers), "a failover needs a cluster"
    writers = {"concurrency": 16, "payload_pattern": "events", "acks": ACKS_ALL}
    options = turn.options(**writers, replication_factor=3, duration_s=GAP_LIMIT_S + CATCH_UP_LIMIT_S)
    killer = LeaderKiller(turn.server, turn.topic, kills=1)
    with closing(new_client(turn.server.bootstrap)) as client:
        prepare_topic(client, options)
        result = run_produce(client, options, killer, should_stop=lambda: killer.is_done)
    require_all_records(result.verification)
    if not killer.is_done:
        raise BenchError(f"the failover did not end within {options.duration_s:.0f} s")
    return {"gap_s": max(gaps_of_kills(result.load, killer.killed_ns))}


def gaps_of_kills(load: LoadResult, killed_ns: list[int]) -> list[float]:
    """The longest period without an acknowledgement after each kill, in seconds. The minimum is LONG_PAUSE_NS."""
    found = []
    for number, killed in enumerate(killed_ns):
        # A gap that ends after the next kill belongs to the next kill.
        until = killed_ns[number + 1] if number + 1 < len(killed_ns) else math.inf
        gaps = [each.duration_ns for each in load.pauses if killed < each.start_ns + each.duration_ns <= until]
        found.append(max([LONG_PAUSE_NS, *gaps]) / NS_PER_S)
    return found


class LeaderKiller(SilentObserver):
    """Alternately kills the leader and starts it again, each time after writes have succeeded for `_STEADY_S`."""

    def __init__(self, servers: ClusterServers, topic: str, *, kills: int) -> None:
        self.kills = kills
        self.killed_ns: list[int] = []
        self.is_done = False
        self._servers = servers
        self._topic = topic
        self._down: Server | None = None
        self._since_ns = 0  # time of the last kill or start; seconds that began earlier are ignored
        self._steady_s = 0

    def on_second(self, second: Second) -> None:
        if second.ended_ns - NS_PER_S < self._since_ns:
            return
        self._steady_s = self._steady_s + 1 if second.records else 0
        if self._steady_s >= _STEADY_S:
            self._next_step()
            self._steady_s = 0
            self._since_ns = time.monotonic_ns()
        elif self.killed_ns and second.ended_ns - self._since_ns > GAP_LIMIT_S * NS_PER_S:
            raise BenchError(f"nothing was acknowledged for {GAP_LIMIT_S:.0f} s after a leader was killed")

    def _next_step(self) -> None:
        if self._down is not None:
            self._down.start()
            self._down = None
            self._wait_for_replicas()
        elif len(self.killed_ns) < self.kills:
            self._down = self._leader()
            self.killed_ns.append(time.monotonic_ns())
            self._down.kill()
        else:
            self.is_done = True

    def _leader(self) -> Server:
        client = new_client(self._servers.bootstrap)
        try:
            return self._servers.at(wait_for_leaders(client, self._topic)[0][1])
        finally:
            client.close()

    def _wait_for_replicas(self) -> None:
        """Wait until all replicas are in sync."""
        client = new_client(self._servers.bootstrap, timeout_s=CATCH_UP_LIMIT_S)

        def require_all() -> None:
            topic = client.metadata([self._topic]).topics[0]
            check(topic.error_code, None, about=self._topic)
            if len(topic.partitions[0].isr_nodes) < len(self._servers.nodes):
                raise KafkaError(ErrorCode.NOT_ENOUGH_REPLICAS, "a replica is not in sync")

        try:
            client.retry(require_all)
        finally:
            client.close()
