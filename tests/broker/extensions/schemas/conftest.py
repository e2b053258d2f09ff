from __future__ import annotations

import pytest

from millstream.broker.extensions.schemas.expansion import limits
from millstream.broker.platform.memory import MemoryShares


@pytest.fixture
def little_memory(monkeypatch):
    """The limits of schemas on a small node, whatever memory this machine has."""
    monkeypatch.setattr(limits, "memory", MemoryShares(128 * 2**20))
