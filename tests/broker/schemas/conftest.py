from __future__ import annotations

import pytest

from millstream.broker.platform.memory import MemoryShares
from millstream.broker.schemas.expansion import limits


@pytest.fixture
def little_memory(monkeypatch):
    """The limits of schemas on a small node, whatever memory this machine has."""
    monkeypatch.setattr(limits, "memory", MemoryShares(128 * 2**20))
