"""The kinds of state that a cluster keeps for applications. Mirrors and backups report which ones they leave out."""

from __future__ import annotations

from collections.abc import Collection
from enum import StrEnum


class StateKind(StrEnum):
    RECORDS = "records"
    SETTINGS = "settings of topics and groups"
    OFFSETS = "offsets"  # of consumer and streams groups
    JOBS = "positions of share groups"
    ACLS = "ACLs"
    SCHEMAS = "schemas"
    USERS = "users"
    QUOTAS = "quotas"
    TOKENS = "delegation tokens"
    BROKER_SETTINGS = "broker settings"


def left_out_sentence(kinds: Collection[str]) -> str:
    """What a command prints with "equal", "copied" or "restored". `kinds` must not be empty."""
    return f"Left out: {', '.join(kind for kind in StateKind if kind in kinds)}."
