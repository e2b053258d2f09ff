"""`millstream serve --processes N`: several nodes on one machine that start, stop and fail as one service.

`service.py` decides whether there are several, and `supervisor.py` runs them.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Started:
    """The addresses of a node that serves clients, or of all nodes of a service.

    `bootstrap` is for clients, and `between_brokers` for other nodes. `admin_port` is -1 if it is off."""

    bootstrap: Sequence[str]
    console: str
    schema_registry: str
    admin_port: int
    between_brokers: tuple[str, int]
