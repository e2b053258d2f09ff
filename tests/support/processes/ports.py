"""Free ports for processes that need to know them before they start, such as the nodes of a cluster.

A port that the system assigns (port 0) can be taken before the process binds it: by another test worker, or by any
outgoing connection. These ports lie below the system's range, and are claimed, so other test workers, benchmarks and
local clusters avoid them.
"""

from __future__ import annotations

import random

from millstream.broker.platform.ports import claim_port

FIRST_PORT, LAST_PORT = 10_240, 32_000


def free_ports(count: int) -> list[int]:
    """Ports that are unused and reserved for this process."""
    ports: list[int] = []
    while len(ports) < count:
        port = random.randint(FIRST_PORT, LAST_PORT)
        if _reserve(port):
            ports.append(port)
    return ports


def free_run_of_ports(count: int) -> int:
    """The first of `count` consecutive free ports."""
    while True:
        first = random.randint(FIRST_PORT, LAST_PORT - count)
        if all(_reserve(first + number) for number in range(count)):
            return first


def _reserve(port: int) -> bool:
    if claimed := claim_port(port):
        claimed.holder.detach()  # it stays open until this process ends
    return claimed is not None
