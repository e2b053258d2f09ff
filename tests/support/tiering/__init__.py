"""Test support for broker/extensions/tiering: an object store in memory, and copies of logs."""

from support.tiering.copied_log import CopiedLog, copy_segments
from support.tiering.memory_store import MemoryStore

__all__ = ["CopiedLog", "MemoryStore", "copy_segments"]
