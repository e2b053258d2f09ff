"""Limits the texts that are built from a schema.

They can be far longer than the schema: each line is indented by its depth, and a namespace or a path is repeated in
every name below it. The limits follow the memory, so that only a schema that may not fit is refused.

| limit for one schema | with up to 256 MiB of memory | with 1 GiB |
|---|---|---|
| the schemas that it refers to | 8 MB | about 40 MB |
| its fully qualified names | 16 MB | about 84 MB |
"""

from __future__ import annotations

from dataclasses import dataclass

from millstream.broker.platform.memory import MemoryShares
from millstream.broker.schemas.model_cache import BYTES_PER_CHARACTER

# A character can take four bytes, and a comparison holds two schemas and its result.
BYTES_PER_BUILT_CHARACTER = 12
# Even the smallest node takes what fits into this much, because it may have stored such schemas.
MEMORY_BYTES_MIN = 200_000_000


@dataclass(slots=True)
class SchemaLimits:
    """How many characters one schema may have when it is written in full, and how many its references may have."""

    memory: MemoryShares

    @property
    def built_characters(self) -> int:
        return max(self.memory.usable_bytes, MEMORY_BYTES_MIN) // BYTES_PER_BUILT_CHARACTER

    @property
    def referenced_characters(self) -> int:
        return max(self.memory.usable_bytes, MEMORY_BYTES_MIN) // BYTES_PER_CHARACTER


# Commands parse schemas, too. A registry replaces `memory` with that of its node.
limits = SchemaLimits(MemoryShares.of_process())


class Expansion:
    """Counts the characters of one result while it is built. `reason` begins the message of the refusal."""

    def __init__(self, reason: str, characters_max: int | None = None) -> None:
        self._reason = reason
        self._characters_max = characters_max or limits.built_characters
        self._characters = 0

    def add(self, characters: int) -> None:
        """Raises ValueError above the limit."""
        self._characters += characters
        if self._characters > self._characters_max:
            raise ValueError(f"{self._reason}: more than {self._characters_max:,} characters when written in full")

    def counted(self, text: str) -> str:
        self.add(len(text))
        return text
