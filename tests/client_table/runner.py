"""Runs one event under some clients."""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import closing

from client_table.cell import ROLES, Cell, Role
from client_table.clients import Client
from client_table.cluster import GROUP_STATE, TableCluster
from client_table.events import Event
from client_table.load import PATIENCE_S, Load


def run_event(
    cluster: TableCluster,
    event: Event,
    clients: Sequence[Client],
    roles: Sequence[Role] = ROLES,
    patience_s: float = PATIENCE_S,
) -> list[Cell]:
    """Returns a cell for each client, and prints its problems. Afterwards, the cluster is ready for the next event."""
    began_s = time.monotonic()
    _place_coordinator(cluster, event.coordinator)
    with closing(Load(cluster, event.name, roles, patience_s)) as load:
        load.start(clients)
        event.run(cluster, load)
        load.catch_up("after the event")
    cluster.start_stopped_nodes()
    stored = load.produced_values()
    for cell in load.cells:
        if event.is_planned or cell.client.default_acks == "all":
            cell.note_losses(stored)
        if event.is_planned:
            cell.note_duplicates(stored)
    load.delete_topics()
    print(f"{event.name}: {time.monotonic() - began_s:.0f} s; waited {', '.join(load.waits)}", flush=True)
    for cell in load.cells:
        _print_problems(cell)
    return load.cells


def _print_problems(cell: Cell) -> None:
    for label, problems in (("FAILED", cell.problems), ("known", cell.known_problems)):
        for problem in problems:
            print(f"  {label} {cell.client.name} {problem}", flush=True)


def _place_coordinator(cluster: TableCluster, node_id: int) -> None:
    with cluster.operator() as operator:
        # These requests create the topics.
        operator.retry(lambda: operator.coordinator("any"))
        operator.retry(lambda: operator.share_coordinator("any", bytes(range(16)), 0))
    cluster.move(dict.fromkeys(GROUP_STATE, sorted(cluster.nodes, key=lambda each: each != node_id)))
    cluster.restore_leaders()
