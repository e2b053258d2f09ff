"""The callback of an object that was closed.

A part that calls back its owner forms a reference cycle with it. Only a full garbage collection frees an old cycle, and
a node hardly ever runs one. So a part replaces its callbacks with `ignore` when it closes.
"""

from __future__ import annotations

from typing import Any


def ignore(*arguments: object) -> Any:
    """Does nothing, and returns None."""
