"""The table finds each kind of problem, and accepts what clients may do."""

from __future__ import annotations

import re
import socket
from collections import Counter
from contextlib import closing

import pytest
from support.processes.ports import free_ports
from support.processes.raw_client import RawClient
from support.waiting import wait_until

from client_table.cell import Cell, Role, unused_excuses
from client_table.clients import CLIENTS, Client
from client_table.events import EVENTS
from client_table.known_bugs import ANY_EVENT, KNOWN_BUGS, known_bug
from client_table.process import ProgramProcess
from client_table.request_counter import LOOP_REQUESTS, RequestCounter
from millstream.protocol.messages.metadata import MetadataRequest

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("kind", "reports", "expected"),
    [
        ("consumer", ["read 0 1", "read 0 2"], []),
        ("consumer", ["read 0 1", "read 0 1", "read 0 2"], []),
        ("consumer", ["read 0 1"], ["stalled"]),
        ("consumer", ["read 0 2"], ["skipped"]),
        ("consumer", ["read 0 1", "read 0 0"], ["skipped"]),
        ("consumer", ["ended with an error"], ["ended"]),
        ("consumer", ["done"], ["ended"]),
        ("share-worker", ["read 0 2", "read 0 1", "read 0 2"], []),
        ("share-worker", ["read 0 2"], ["stalled"]),
        ("producer", ["done"], []),
        ("producer", [], ["stalled"]),
        ("producer", ["done", "done"], ["lost"]),
        ("producer", ["done", "done", "done"], ["lost", "stored twice"]),
    ],
)
def test_cell_judges_the_reports_of_a_program(tmp_path, kind, reports, expected):
    echo = Client("echo", lambda: ["cat"])
    with closing(ProgramProcess(echo, tmp_path, {})) as process:
        cell = Cell(echo, "any", process)
        name = cell.add(Role("early", "quiet", kind), "orders", partitions=1, first_offset=1).name
        for report in reports:
            process.send(name, report)
        wait_until(lambda: (tmp_path / "echo.out").read_text().count("\n") == len(reports))

        cell.advance(loops={})
        cell.note_stalls({("orders", 0): 3}, "after the event")
        stored = Counter({f"{name}:0": 1, f"{name}:2": 2})
        cell.note_losses(stored)
        cell.note_duplicates(stored)

    assert [problem.kind for problem in cell.problems] == expected


@pytest.mark.parametrize(
    ("event", "kind", "failures", "unused"),
    [
        ("killed-leader", "rack-consumer", 0, 0),
        ("killed-leader", "consumer", 1, 1),
        ("reassignment", "rack-consumer", 1, 0),
    ],
)
def test_excuse_counts_only_for_its_cell_and_symptom(tmp_path, event, kind, failures, unused):
    silent = Client("debian-librdkafka", lambda: ["cat"])
    with closing(ProgramProcess(silent, tmp_path, {})) as process:
        cell = Cell(silent, event, process)
        cell.add(Role("early", "quiet", kind), "orders", partitions=1)

        cell.note_stalls({("orders", 0): 3}, "during the event")

    assert (len(cell.problems), len(unused_excuses([cell]))) == (failures, unused)


def test_excuse_for_any_event_counts_only_for_its_client_and_symptom():
    assert known_bug("platformatic", "added-partitions", "early-quiet-rack-consumer stalled: before the event")
    assert not known_bug("platformatic", "added-partitions", "early-busy-rack-consumer stalled: before the event")
    assert not known_bug("java", "added-partitions", "early-quiet-rack-consumer stalled: before the event")


def test_every_excuse_names_a_cell_and_no_lost_skipped_or_repeated_record():
    for bug in KNOWN_BUGS:
        assert bug.client in CLIENTS and bug.event in (*EVENTS, ANY_EVENT), bug
        assert re.match(r"[^|]*(ended|stalled|looped)", bug.symptom), bug


def test_proxy_resets_and_then_refuses_clients_of_a_node_that_has_stopped_listening():
    [port] = free_ports(1)
    with closing(RequestCounter()) as proxy, socket.create_server(("127.0.0.1", 0)) as listener:
        proxy.follow(listener.getsockname()[1], port=port)
        with listener.accept()[0]:  # the proxy's probe stays open
            wait_until(lambda: proxy.open_ports)
            listener.close()

            with pytest.raises(ConnectionResetError), socket.create_connection(("127.0.0.1", port)) as client:
                client.recv(1)

            assert not proxy.open_ports


def test_only_many_requests_without_a_pause_count_as_a_loop(broker):
    [port] = free_ports(1)
    with closing(RequestCounter()) as counter:
        counter.follow(broker.port, port=port)
        wait_until(lambda: counter.open_ports)
        with RawClient(f"127.0.0.1:{port}") as client:

            def loops_after(count):
                for _ in range(count):
                    client.send(MetadataRequest(topics=[]), version=9)
                for _ in range(count):
                    client.receive()
                return counter.loops

            assert loops_after(LOOP_REQUESTS - 1) == {}
            assert wait_until(lambda: loops_after(LOOP_REQUESTS)) == {"raw": "METADATA"}
