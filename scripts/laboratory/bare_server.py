"""The scale of the machine: a server in C that only reads, syncs and answers (bare_server.c), and its load.

It parses nothing and has no replicas. If its figures are poor, so are those of every broker in the same round.
"""

from __future__ import annotations

import os
import select
import socket
import subprocess
import time
from array import array
from collections.abc import Iterable
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from laboratory.servers import Server
from laboratory.turn import LEAD_IN_S, Figures, Turn
from millstream.broker.tools.bench.cluster import TIMEOUT_S, BenchError
from millstream.broker.tools.bench.histogram import LatencyHistogram
from millstream.broker.tools.bench.window import LATENCY_TYPE, Window

CONNECTIONS = 128
# About the size of a Produce request with one record of 256 bytes.
REQUEST_BYTES = 400
_NUMBER_BYTES = 8
_ANSWER = REQUEST_BYTES.to_bytes(4)
_SOURCE = Path(__file__).with_suffix(".c")


class BareServer(Server):
    """Needs a C compiler."""

    label = "The bare server"

    @property
    def ring(self) -> Path:
        """The file with the latest requests."""
        return self.directory / "ring"

    def prepare(self) -> None:
        super().prepare()
        subprocess.run(["cc", "-O2", "-o", self.directory / _SOURCE.stem, _SOURCE], check=True)

    def command(self) -> list[str]:
        return [str(self.directory / _SOURCE.stem), str(self.port), str(self.ring)]

    def _knows(self, brokers: int) -> bool:
        with socket.socket() as probe:
            return not probe.connect_ex(("127.0.0.1", self.port))


@dataclass(slots=True)
class _Sender:
    connection: socket.socket
    filler: bytes
    request: bytes = b""
    sent_ns: int = 0

    def send(self, now_ns: int) -> None:
        self.request, self.sent_ns = now_ns.to_bytes(_NUMBER_BYTES) + self.filler, now_ns
        self.connection.sendall(self.request)


def send_requests(turn: Turn) -> Figures:
    """Each connection sends a request, and waits for the answer. Its last request is read back from the file."""
    server = turn.server
    assert isinstance(server, BareServer), "no other server speaks this protocol"
    with ExitStack() as stack:
        senders = []
        for _ in range(CONNECTIONS):
            connection = stack.enter_context(socket.create_connection(("127.0.0.1", server.port)))
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            senders.append(_Sender(connection, os.urandom(REQUEST_BYTES - _NUMBER_BYTES)))
        latencies = LatencyHistogram(_exchange(senders, Window(time.monotonic_ns(), LEAD_IN_S, turn.duration_s)))
    require_stored(server.ring.read_bytes(), [sender.request for sender in senders])
    return {
        "records_per_s": latencies.count / turn.duration_s,
        "p50_us": latencies.percentile_us(50),
        "p99_us": latencies.percentile_us(99),
    }


def _exchange(senders: list[_Sender], window: Window) -> array[int]:
    """Returns the latencies in the measured part of `window`, when all requests have their answers."""
    waiting, latencies_us = {sender.connection.fileno(): sender for sender in senders}, array(LATENCY_TYPE)
    with select.epoll() as poller:
        for sender in senders:
            poller.register(sender.connection, select.EPOLLIN)
            sender.send(time.monotonic_ns())
        while waiting:
            if not (events := poller.poll(TIMEOUT_S)):
                raise BenchError(f"the bare server did not answer within {TIMEOUT_S:g} s")
            for descriptor, _ in events:
                sender = waiting[descriptor]
                if sender.connection.recv(len(_ANSWER)) != _ANSWER:
                    raise BenchError("the bare server did not acknowledge a whole request")
                if (now_ns := time.monotonic_ns()) >= window.end_ns:
                    del waiting[descriptor]
                    continue
                if now_ns >= window.measured_from_ns:
                    latencies_us.append((now_ns - sender.sent_ns) // 1000)
                sender.send(now_ns)
    return latencies_us


def require_stored(ring: bytes, requests: Iterable[bytes]) -> None:
    if missing_count := sum(request not in ring for request in requests):
        raise BenchError(f"the bare server's file lacks {missing_count} acknowledged requests")
