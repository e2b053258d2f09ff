"""Isolation levels (KIP-98): up to which offset a consumer may read a partition."""

from __future__ import annotations

from enum import IntEnum


class IsolationLevel(IntEnum):
    READ_UNCOMMITTED = 0
    READ_COMMITTED = 1
