"""Limits the texts that are built from a schema.

They can be far longer than the schema: each line is indented by its depth, and a namespace or a path is repeated in
every name below it.
"""

from __future__ import annotations

CHARACTERS_MAX = 16_000_000


class Expansion:
    """Counts the characters of one result while it is built. `reason` begins the message of the refusal."""

    def __init__(self, reason: str, characters_max: int = CHARACTERS_MAX) -> None:
        self._reason = reason
        self._characters_max = characters_max
        self._characters = 0

    def add(self, characters: int) -> None:
        """Raises ValueError above the limit."""
        self._characters += characters
        if self._characters > self._characters_max:
            raise ValueError(f"{self._reason}: more than {self._characters_max:,} characters when written in full")

    def counted(self, text: str) -> str:
        self.add(len(text))
        return text
