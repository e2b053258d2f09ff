"""Standard clients keep working through restarts and failures."""

from __future__ import annotations

import itertools
import warnings

import pytest

from client_table.cell import ROLES
from client_table.clients import CLIENTS
from client_table.cluster import TableCluster
from client_table.events import EVENTS
from client_table.runner import run_event

ATTEMPTS = 3
NEVER_EXCUSED = {"lost", "skipped"}


def lasting_problems(cluster, event, clients, roles=ROLES):
    """Clients have races of their own, and timeouts that a busy machine exceeds. So a failed cell runs again.

    Returns the problems of the roles that have failed in every attempt, or those that are never excused."""
    suspects = set(itertools.product(clients, roles))
    for _ in range(ATTEMPTS):
        cells = run_event(cluster, event, clients, roles)
        found = {
            f"{event.name}: {cell.client.name} {problem}": (cell.client, problem)
            for cell in cells
            for problem in cell.problems
        }
        if not found or any(problem.kind in NEVER_EXCUSED for _, problem in found.values()):
            return list(found)
        warnings.warn_explicit("\n".join(found), UserWarning, __file__, 0, module="client_table")
        suspects &= {(client, problem.role) for client, problem in found.values()}
        if not (clients := list({client for client, _ in suspects})):
            break
    return [text for text, (client, problem) in found.items() if (client, problem.role) in suspects]


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_python_clients_keep_working_through_a_rolling_restart(tmp_path):
    clients = [CLIENTS[name] for name in ("confluent-kafka", "kafka-python", "aiokafka")]
    roles = [role for role in ROLES if role.start == "early"]

    with TableCluster(tmp_path) as cluster:
        assert lasting_problems(cluster, EVENTS["rolling-restart"], clients, roles) == []


@pytest.mark.toolchain
@pytest.mark.timeout(2400)
def test_all_clients_keep_working_through_all_events(tmp_path):
    """This is one test, so that several workers do not each start a cluster with all clients."""
    clients, missing = [], []
    for client in CLIENTS.values():
        try:
            client.command()
            clients.append(client)
        except pytest.skip.Exception as reason:
            missing.append(f"{client.name} ({reason})")

    with TableCluster(tmp_path) as cluster:
        problems = [problem for event in EVENTS.values() for problem in lasting_problems(cluster, event, clients)]

    assert not problems, "\n".join([*problems, f"the logs are in {tmp_path}"])
    if missing:
        pytest.skip(f"the table has passed without {', '.join(missing)}")
