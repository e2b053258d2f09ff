"""Measures what kill -9 of a leader loses with acks=1 under the load `headline`. Run it as `scripts/bench loss`.

For each kill, the load writes to a new topic, whose leader is killed after some seconds. The records are then read
back from its successor, and the killed node is started again.
"""

from __future__ import annotations

import signal
import sys
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Annotated

import typer

from laboratory.cluster_servers import NODES, ClusterServers, MakeNode
from laboratory.peer import Kafka, why_no_peer
from laboratory.servers import Millstream, Server
from laboratory.turn import Turn
from millstream.broker.tools.bench.cluster import new_client, wait_for_leaders
from millstream.broker.tools.bench.load import Second
from millstream.broker.tools.bench.results import SilentObserver
from millstream.broker.tools.bench.run import prepare_topic, run_produce

BROKERS: dict[str, MakeNode] = {"millstream": Millstream, "kafka": Kafka}
LOAD_S = 4


class Killer(SilentObserver):
    """Kills `leader` after `seconds`. `rate` is that of the last second before."""

    def __init__(self, leader: Server, seconds: int) -> None:
        self.rate = 0.0
        self._leader = leader
        self._seconds_left = seconds

    def on_second(self, second: Second) -> None:
        self._seconds_left -= 1
        if not self._seconds_left:
            self.rate = second.records / second.elapsed_s
            self._leader.kill()


def main(
    broker: Annotated[str, typer.Argument(help="millstream or kafka.")] = "millstream",
    kills: Annotated[int, typer.Option(min=1)] = 5,
    warm_up: Annotated[int, typer.Option(min=0, help="Further seconds of load before the first kill.")] = 0,
) -> None:
    """Kill leaders under load with acks=1, and count the acknowledged records that are lost."""
    # Exit normally on SIGTERM, so that the brokers are stopped, too.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    if broker not in BROKERS:
        raise typer.BadParameter(f"invalid broker {broker}: use {' or '.join(BROKERS)}")
    if broker == "kafka" and (reason := why_no_peer()):
        sys.exit(f"Cannot start Apache Kafka: {reason}.")
    with TemporaryDirectory(prefix="millstream-bench-") as name:
        servers = ClusterServers(Path(name), {}, BROKERS[broker])
        try:
            servers.prepare()
            for number in range(kills):
                start_missing_nodes(servers)
                lost, rate = kill_leader(servers, f"loss{number}", LOAD_S + (0 if number else warm_up))
                print(f"{broker}: {lost:,} acknowledged records are lost at {rate:,.0f} records/s", flush=True)
        finally:
            servers.kill()


def start_missing_nodes(servers: ClusterServers) -> None:
    for node in servers.nodes:
        if node.process is None:
            node.launch()
    for node in servers.nodes:
        node.wait_until_ready(NODES)


def kill_leader(servers: ClusterServers, topic: str, after_s: int) -> tuple[int, float]:
    """Returns the number of lost records, and the records per second before the kill."""
    turn = Turn(servers, topic, {"min.insync.replicas": "2"}, after_s + 1, servers.directory)
    options = turn.options(concurrency=128, message_size=256, replication_factor=NODES)
    with closing(new_client(servers.bootstrap)) as client:
        prepare_topic(client, options)
        leader = servers.at(wait_for_leaders(client, topic)[0][1])
        killer = Killer(leader, after_s)
        found = run_produce(client, options, killer, should_stop=lambda: leader.process is None).verification
    assert found is not None and leader.process is None, "the load ends after the kill, and reads its records back"
    if found.read_error:
        sys.exit(f"Cannot read back the records: {found.read_error}.")
    return found.lost, killer.rate


if __name__ == "__main__":
    typer.run(main)
