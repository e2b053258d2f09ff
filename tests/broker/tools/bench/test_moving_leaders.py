"""Benchmark runs during which partition leaders move or connections break, and the measurement of failovers."""

from __future__ import annotations

import time
from collections.abc import Callable
from pathlib import Path

import pytest
from support.bench.wire_server import WireServer, keep, options_of, produce
from support.exhaustive import mostly_exhaustive

from laboratory.cluster_servers import ClusterServers
from laboratory.failover import GAP_LIMIT_S, LeaderKiller, gaps_of_kills
from laboratory.servers import Server
from millstream.broker.client.topics import create_topic
from millstream.broker.tools.bench.cluster import BenchError, new_client
from millstream.broker.tools.bench.load import LoadResult, Second
from millstream.broker.tools.bench.options import BenchOptions
from millstream.broker.tools.bench.pauses import LONG_PAUSE_NS, Pause
from millstream.broker.tools.bench.results import SilentObserver
from millstream.broker.tools.bench.run import run_benchmark
from millstream.protocol import ErrorCode
from millstream.protocol.records import Record, build_batch

MS = 1_000_000
WRITERS: dict[str, object] = {"acks": -1, "message_count": 60}
KINDS = [{}, {"idempotent": True}, {"in_flight": 4, "idempotent": True}, {"compression": "lz4"}, {"rate_limit": 400.0}]


def at(number: int, action: Callable[[], None]) -> Callable[[int], ErrorCode]:
    """Call `action` before the batch with this number is stored."""

    def error(seen: int) -> ErrorCode:
        if seen == number:
            action()
        return ErrorCode.NONE

    return error


def drop_connection() -> None:
    raise ConnectionResetError


@pytest.mark.slow
@pytest.mark.parametrize("changes", mostly_exhaustive(KINDS), ids=str)
def test_producers_continue_when_the_leader_moves(changes: dict[str, object]) -> None:
    with WireServer() as first, WireServer(follow=first) as second:
        first.error = at(20, first.resign)
        result = produce(first, options_of(first, **WRITERS, **changes))

        assert second.produce_count > 0
    assert result.verification is not None and result.verification.faults == 0
    assert result.verification.read_back == result.load.records > 20
    assert set(result.load.errors) == {str(int(ErrorCode.NOT_LEADER_OR_FOLLOWER))}


@pytest.mark.slow
@pytest.mark.parametrize("changes", KINDS[1:3], ids=str)
def test_producer_continues_when_its_connection_breaks(changes: dict[str, object]) -> None:
    with WireServer() as server:
        server.error = at(20, drop_connection)
        result = produce(server, options_of(server, **WRITERS, **changes))

    assert result.verification is not None and result.verification.faults == 0
    assert result.load.failed >= 1
    assert result.verification.read_back == result.load.records > 20


@pytest.mark.slow
def test_consumer_continues_at_its_offset_when_the_leader_moves() -> None:
    with WireServer() as server:
        produce(server, options_of(server, **WRITERS))
        codes = iter([ErrorCode.NOT_LEADER_OR_FOLLOWER])
        server.fetch_error = lambda: next(codes, ErrorCode.NONE)
        options = BenchOptions(
            bootstrap_servers=server.bootstrap, topic="bench", mode="consume", message_count=60, duration_s=60.0
        )
        result = run_benchmark(options, SilentObserver())

    assert result.total_messages == 60
    assert result.errors == {str(int(ErrorCode.NOT_LEADER_OR_FOLLOWER)): 1}


@pytest.mark.slow
def test_consumer_continues_when_its_partitions_get_different_leaders() -> None:
    codes = iter([ErrorCode.NOT_LEADER_OR_FOLLOWER] * 2)

    def move() -> ErrorCode:
        first.moved[1] = second
        return next(codes, ErrorCode.NONE)

    with WireServer() as first, WireServer(follow=first) as second:
        first.topics["bench"] = [[build_batch([Record(0, 1, None, b"x")])] * 20] * 2
        first.fetch_error = move
        result = run_benchmark(options_of(first, mode="consume", duration_s=60.0), SilentObserver())

    assert result.total_messages == 40


@pytest.mark.slow
def test_record_stored_without_a_response_is_counted_and_no_duplicate() -> None:
    def keep_and_break(batch: bytes, log: list[bytes]) -> None:
        keep(batch, log)
        if sum(map(len, server.topics["bench"])) == 20:
            raise ConnectionResetError

    with WireServer(store=keep_and_break) as server:
        found = produce(server, options_of(server, **WRITERS, idempotent=True)).verification

    assert found is not None and found.faults == 0
    assert found.unacknowledged_found == 1


@pytest.mark.slow
def test_records_are_unread_when_reading_back_makes_no_progress(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("millstream.broker.tools.bench.read_back.STALL_LIMIT_S", 0.0)
    monkeypatch.setattr("support.bench.wire_server._stamped", lambda log, from_offset: b"")

    with WireServer() as server:
        found = produce(server, options_of(server, **WRITERS)).verification

    assert "no progress" in found.read_error and not found.is_clean
    assert (found.unread, found.lost) == (60, 0)


@pytest.mark.slow
@pytest.mark.parametrize(
    "changes", mostly_exhaustive([{"in_flight": 3, "idempotent": True}, {"concurrency": 1}]), ids=str
)
def test_all_partitions_continue_when_those_of_a_connection_get_different_leaders(changes) -> None:
    def all_continue() -> bool:
        return min(map(len, first.topics["bench"])) > 20

    with WireServer() as first, WireServer(follow=first) as second:
        first.error = at(20, lambda: first.moved.update({2: second, 3: second, 5: second}))
        options = options_of(first, partitions=6, message_count=0, rate_limit=300.0, **changes)
        result = run_benchmark(options, SilentObserver(), should_stop=all_continue)

    assert all_continue() and result.is_clean
    assert set(result.errors) == {str(int(ErrorCode.NOT_LEADER_OR_FOLLOWER))}
    assert result.longest_pause.has_ended and not result.has_split_requests


@pytest.mark.slow
def test_pause_names_the_partition_that_fails_while_the_others_work() -> None:
    class Failing(WireServer):
        def _check(self, data):
            return ErrorCode.NOT_ENOUGH_REPLICAS if data.index == 2 else ErrorCode.NONE

    with Failing() as server:
        options = options_of(server, partitions=4, partitions_per_request=4, concurrency=1)
        result = run_benchmark(options, SilentObserver())

    assert (result.longest_pause.partition, result.longest_pause.has_ended) == (2, False)
    assert result.partitions_written == 3


class NodeInThisProcess(Server):
    """A cluster node that is a WireServer instead of a process. `kill` moves its partitions to the next node."""

    def __init__(self, wire: WireServer, events: list[str], directory: Path) -> None:
        super().__init__(directory, {})
        self.port = int(wire.server_address[1])
        self._wire = wire
        self._events = events

    def kill(self) -> None:
        self._events.append(f"kill {self._wire.node_id}")
        self._wire.is_in_sync = False
        self._wire.resign()

    def start(self) -> float:
        self._events.append(f"start {self._wire.node_id}")
        self._wire.is_in_sync = True
        return 0.0


def second_after(seconds: float, *, records: int) -> Second:
    return Second(0.0, records=records, elapsed_s=1.0, ended_ns=time.monotonic_ns() + round(seconds * 1e9))


def killer_of(wires: list[WireServer], events: list[str], kills: int, directory: Path) -> LeaderKiller:
    nodes = iter(wires)
    servers = ClusterServers(
        directory, {}, lambda home, settings, place, _: NodeInThisProcess(next(nodes), events, home)
    )
    create_topic(new_client(servers.bootstrap), "failover", partitions=1, replication_factor=3)
    return LeaderKiller(servers, "failover", kills=kills)


def test_next_leader_is_killed_only_after_the_previous_one_is_in_sync(tmp_path: Path) -> None:
    events: list[str] = []
    with WireServer() as first, WireServer(follow=first) as second, WireServer(follow=first) as third:
        killer = killer_of([first, second, third], events, 2, tmp_path)
        for records in (1, 1, 0, 1, 0, 0, 1, 1, 1, 1, 1, 1):
            killer.on_second(second_after(2.0, records=records))
        assert events == ["kill 1", "start 1", "kill 2", "start 2"] and not killer.is_done

        killer.on_second(second_after(-60.0, records=1))  # this second started before the last node start
        killer.on_second(second_after(2.0, records=1))
        assert not killer.is_done
        killer.on_second(second_after(2.0, records=1))

    assert killer.is_done and len(killer.killed_ns) == 2


def test_failover_fails_when_nothing_is_acknowledged_any_more(tmp_path: Path) -> None:
    with WireServer() as first, WireServer(follow=first) as second, WireServer(follow=first) as third:
        killer = killer_of([first, second, third], [], 1, tmp_path)
        for _ in range(2):
            killer.on_second(second_after(2.0, records=1))

        with pytest.raises(BenchError, match="nothing was acknowledged for 120 s"):
            killer.on_second(second_after(GAP_LIMIT_S + 1, records=0))


def test_failover_time_is_the_longest_gap_between_two_kills() -> None:
    gaps = [
        (100 * MS, 900 * MS),  # before the first kill
        (1990 * MS, 2300 * MS),
        (2400 * MS, 2500 * MS),
        (4990 * MS, 7000 * MS),
    ]
    load = LoadResult(pauses=[Pause(end - start, start, 0, True) for start, end in gaps])

    assert gaps_of_kills(load, [2000 * MS, 5000 * MS]) == [0.31, 2.01]


def test_failover_time_is_the_shortest_recorded_gap_when_there_is_none() -> None:
    assert gaps_of_kills(LoadResult(), [2000 * MS]) == [LONG_PAUSE_NS / 1e9]
