"""Servers of the benchmark suite: ports, settings and time limits. No broker is started here."""

from __future__ import annotations

import signal
import threading
from pathlib import Path

import pytest

from laboratory import servers
from laboratory.cluster_servers import NODES, ClusterServers
from laboratory.peer import Kafka
from laboratory.servers import Millstream, free_ports
from laboratory.time_limit import TimeIsUp, time_limit
from millstream.broker.tools.bench.cluster import BenchError


def test_free_ports_are_outside_the_range_for_outgoing_connections() -> None:
    ports = free_ports(20)

    assert len(set(ports)) == 20
    assert all(10_240 <= port <= 32_000 for port in ports)


def test_only_nodes_of_a_cluster_have_quorum_voters(tmp_path: Path) -> None:
    alone = Millstream(tmp_path, {"flush": "os"})
    cluster = ClusterServers(tmp_path, {}, Millstream)

    assert not any("controller.quorum" in argument for argument in alone.command())
    assert "flush=os" in alone.command()
    commands = [node.command() for node in cluster.nodes]
    voters = {next(argument for argument in command if "quorum.voters" in argument) for command in commands}
    assert len(voters) == 1
    assert all(voters.copy().pop().count(f"{node.place.node_id}@") == 1 for node in cluster.nodes)


def test_cluster_finds_nodes_by_port_and_lists_all_as_bootstrap_servers(tmp_path: Path) -> None:
    cluster = ClusterServers(tmp_path, {}, Kafka)

    assert len(cluster.nodes) == NODES == cluster.bootstrap.count(":")
    for node in cluster.nodes:
        assert cluster.at(node.port) is node
        assert f":{node.port}" in cluster.bootstrap


def cluster_with_segments(directory: Path, replicas: list[list[bytes]]) -> ClusterServers:
    cluster = ClusterServers(directory, {}, Millstream)
    for node, segments in zip(cluster.nodes, replicas, strict=True):
        (partition := node.directory / "data" / "orders-0").mkdir(parents=True)
        for number, contents in enumerate(segments):
            (partition / f"{number:020}.log").write_bytes(contents)
    return cluster


def test_replicas_are_equal_when_only_their_segments_end_elsewhere(tmp_path: Path) -> None:
    cluster = cluster_with_segments(tmp_path, [[b"abc"], [b"a", b"bc"], [b"abc", b""]])

    cluster.require_equal_replicas("orders", limit_s=0)


@pytest.mark.parametrize("replicas", [[[b"ab"], [b"ab"], last] for last in ([b"a"], [b"ax"], [])] + [[[], [], []]])
def test_comparison_fails_when_a_replica_differs_or_is_missing(tmp_path: Path, replicas: list[list[bytes]]) -> None:
    with pytest.raises(BenchError, match="differ or are missing"):
        cluster_with_segments(tmp_path, replicas).require_equal_replicas("orders", limit_s=0)


def test_memory_and_cpu_are_0_when_no_node_is_running(tmp_path: Path) -> None:
    cluster = ClusterServers(tmp_path, {}, Millstream)

    assert (cluster.resident_mb(), cluster.cpu_s()) == (0.0, 0.0)


def test_time_limit_interrupts_a_blocked_call() -> None:
    with pytest.raises(TimeIsUp, match="the wait did not finish"), time_limit(0.05, "the wait"):
        threading.Event().wait()


def test_time_limit_has_no_effect_after_the_block() -> None:
    handler = signal.getsignal(signal.SIGALRM)

    with time_limit(3600.0, "nothing"):
        assert signal.getitimer(signal.ITIMER_REAL) != (0.0, 0.0)

    assert signal.getitimer(signal.ITIMER_REAL) == (0.0, 0.0)
    assert signal.getsignal(signal.SIGALRM) is handler


def test_prepare_compiles_the_bytecode(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Regression: the start time included the compilation if Python was not allowed to write bytecode."""
    package = tmp_path / "code" / "broker"
    package.mkdir(parents=True)
    (package / "one.py").write_text("ONE = 1\n")
    monkeypatch.setattr(servers, "CODE", tmp_path / "code")
    Millstream(tmp_path / "data", {}).prepare()
    assert list(package.rglob("one.*.pyc"))
