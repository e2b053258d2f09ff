"""Damaged requests before login: everybody can send them. `scripts/soak login` sends millions."""

from __future__ import annotations

from pathlib import Path

import pytest
from support.network.login_soak import soak_in_memory, soak_sockets


def test_damaged_logins_leave_the_node_unharmed(tmp_path: Path) -> None:
    assert soak_in_memory(tmp_path, frames=3000, seed=1).frames >= 3000


@pytest.mark.exhaustive
def test_damaged_logins_and_handshakes_over_sockets_leave_the_node_unharmed(tmp_path: Path) -> None:
    assert soak_sockets(tmp_path, connections=200, seed=1).frames > 200
