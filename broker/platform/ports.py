"""Reserves ports on 127.0.0.1 for nodes that start later, or are restarted.

On Linux, a reserved port is bound, but nothing listens on it. So the system gives it to no other program, and clients
of a stopped node are refused immediately. A node can still listen on it, because both sockets have SO_REUSEADDR.

macOS lets no node listen on a bound port, and clients of such a port hang. There, a reservation is a claim: it binds
the UDP port with the same number, so that other clusters do not take it for a free one. The system ignores claims when
it assigns ports to outgoing connections and for port 0. So a free port is chosen below the range that the system uses.
"""

from __future__ import annotations

import random
import socket
import sys
from dataclasses import dataclass

HOST = "127.0.0.1"
CAN_STAY_BOUND = sys.platform == "linux"
# Systems assign ports from 32768 or 49152. This range also avoids popular fixed ports, such as 19092, 27017 and 29092.
UNASSIGNED_PORTS = range(20_000, 27_000)
CLAIM_ATTEMPTS_MAX = 1000


@dataclass(frozen=True, slots=True)
class Reservation:
    """Lasts until it is closed, or this process ends."""

    port: int
    holder: socket.socket | None

    def close(self) -> None:
        if self.holder is not None:
            self.holder.close()


def reserve_port(port: int) -> Reservation:
    """Reserve `port`, or any free port for 0. Raises OSError if a program listens on it."""
    if port == 0 and not CAN_STAY_BOUND and (claimed := claim_any_port()):
        return claimed
    with socket.socket() as bound:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        bound.bind((HOST, port))
        port = bound.getsockname()[1]
        # A program that uses only the UDP port is no reason to refuse the TCP port.
        return Reservation(port, bound.dup() if CAN_STAY_BOUND else _bind_if_free(socket.SOCK_DGRAM, port))


def reserve_if_free(port: int) -> Reservation | None:
    """Reserve `port`, which is not 0. Returns None if it is in use or reserved."""
    if not CAN_STAY_BOUND:
        return claim_port(port)
    if (bound := _bind_if_free(socket.SOCK_STREAM, port)) is None:
        return None
    # Set it only after `bind`, or two clusters could reserve the same port.
    bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    return Reservation(port, bound)


def claim_any_port() -> Reservation | None:
    """Claim a port that the system assigns to no program. Returns None if no such port was found."""
    candidates = random.SystemRandom()
    for _ in range(CLAIM_ATTEMPTS_MAX):
        if claimed := claim_port(candidates.choice(UNASSIGNED_PORTS)):
            return claimed
    return None


def claim_port(port: int) -> Reservation | None:
    """Claim `port`, and leave it unbound for TCP. Returns None if it is in use or claimed."""
    # The claim comes first: a probe of a port that another process has claimed could keep its node from starting.
    if (claim := _bind_if_free(socket.SOCK_DGRAM, port)) is None:
        return None
    if (probe := _bind_if_free(socket.SOCK_STREAM, port)) is None:
        claim.close()
        return None
    probe.close()
    return Reservation(port, claim)


def _bind_if_free(kind: socket.SocketKind, port: int) -> socket.socket | None:
    bound = socket.socket(socket.AF_INET, kind)
    try:
        bound.bind((HOST, port))
    except OSError:
        bound.close()
        return None
    return bound
