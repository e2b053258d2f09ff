"""The cells of the table that pass reliably. Each runs once. `scripts/soak clients` runs the whole table."""

from __future__ import annotations

from dataclasses import replace

import pytest

from client_table.cell import ROLES, Role
from client_table.clients import CLIENTS, WITHOUT_RACKS
from client_table.cluster import TableCluster
from client_table.events import EVENTS
from client_table.runner import run_event


def problems(directory, event, clients, roles=ROLES):
    """Also those with a known bug: these cells need no excuse."""
    with TableCluster(directory) as cluster:
        cells = run_event(cluster, EVENTS[event], clients, roles)
    return [f"{cell.client.name} {problem}" for cell in cells for problem in (*cell.problems, *cell.known_problems)]


@pytest.mark.exhaustive
def test_python_clients_keep_working_through_a_rolling_restart(tmp_path):
    roles = [role for role in ROLES if role.start == "early" and role.kind in WITHOUT_RACKS]
    roles.append(Role("late", "busy", "consumer"))
    others = [replace(CLIENTS[name], starts=("early",)) for name in ("kafka-python", "aiokafka")]

    assert problems(tmp_path, "rolling-restart", [CLIENTS["confluent-kafka"], *others], roles) == []


@pytest.mark.toolchain
@pytest.mark.parametrize(
    ("event", "clients"),
    [
        pytest.param("rolling-restart", ["java"], id="rolling-restart"),
        pytest.param("killed-coordinator", ["java", "confluent-kafka"], id="killed-coordinator"),
        pytest.param("cut-off-node", ["java"], id="cut-off-node"),
    ],
)
def test_all_programs_keep_working_through_an_event(tmp_path, event, clients):
    assert problems(tmp_path, event, [CLIENTS[name] for name in clients]) == []
