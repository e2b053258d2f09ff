"""Generations of a classic group: heartbeats, syncs and offset commits with another generation are refused.

Each completed rebalance begins a new generation (rebalance.py). A member that still names the old one may have lost its
partitions, and must join again. Other group protocols use member epochs for this (`common/member_epochs.py`).
"""

from __future__ import annotations

from typing import Protocol

from millstream.protocol.errors import ErrorCode, KafkaError


class HasGeneration(Protocol):
    """What the check needs from `ClassicGroup`, whose module imports this one."""

    group_id: str
    generation_id: int


def check_generation(group: HasGeneration, generation_id: int) -> None:
    """Raises ILLEGAL_GENERATION unless the `generation_id` of a request is the current one."""
    if generation_id != group.generation_id:
        raise KafkaError(ErrorCode.ILLEGAL_GENERATION, f"{group.group_id} is at generation {group.generation_id}")
