"""Keeps the newest value of a key whose two partitions merge in a compacted topic.

An export lists the partitions in any order. So a record is left out that would replace a newer one from the other
partition. The keys that do not fit into memory are in a temporary file.
"""

from __future__ import annotations

import weakref
from collections.abc import Callable
from functools import cache

from millstream.broker.client.errors import ClientError
from millstream.broker.client.new_records import NewRecords

# The memory for the keys, and what each needs beside its own bytes.
MEMORY_BYTES_MAX, ENTRY_BYTES = 256 * 1024 * 1024, 200
SUPERSEDED = "older records of keys with two partitions are left out, so that compaction keeps the newest ones"
MAY_SUPERSEDE = (
    "older records of keys with two partitions follow newer ones. If the topic is compacted, it keeps the older ones: "
    "then import again with the permission DESCRIBE_CONFIGS, without which cleanup.policy is unknown"
)

# The source partition and the timestamp of a key's last record.
_Last = tuple[int | None, int]


class MergedKeys:
    """Filters the blocks of one import. `note` gets a sentence when the first record is left out."""

    def __init__(self, note: Callable[[str], None]) -> None:
        self._note = cache(note)
        self._in_memory: dict[bytes, _Last] = {}
        self._in_file: _KeyFile | None = None
        self._size_bytes = self._number = 0

    def without_superseded(self, records: NewRecords, *, is_certain: bool = True) -> NewRecords:
        """Leaves nothing out unless it `is_certain` that the topic is compacted. Raises ClientError."""
        if not records.numbers:
            return records
        if records.numbers[0] <= self._number:  # a file is read again after its trial
            self._in_memory, self._in_file, self._size_bytes = {}, None, 0
        self._number = records.numbers[-1]
        if all(are_kept := list(map(self._keeps, records.keys, records.partitions, records.timestamps))):
            return records
        self._note(SUPERSEDED if is_certain else MAY_SUPERSEDE)
        return records.where(are_kept) if is_certain else records

    def _keeps(self, key: bytes | None, partition: int | None, timestamp: int | None) -> bool:
        if key is None or timestamp is None or timestamp < 0:
            return True
        table: dict[bytes, _Last] | _KeyFile = self._in_memory
        if key not in self._in_memory:
            self._size_bytes += len(key) + ENTRY_BYTES
            if self._size_bytes > MEMORY_BYTES_MAX:
                table = self._in_file = self._in_file or _KeyFile()
        if (last := table.get(key)) and partition != last[0] and timestamp < last[1]:
            return False
        table[key] = partition, timestamp
        return True


class _KeyFile:
    """A dict in a temporary database, which SQLite deletes even if the process is killed."""

    def __init__(self) -> None:
        import sqlite3  # few imports are this large

        self._database = sqlite3.connect("", check_same_thread=False)
        weakref.finalize(self, self._database.close)
        self._run("CREATE TABLE last (key BLOB PRIMARY KEY, source INTEGER, time INTEGER) WITHOUT ROWID")

    def get(self, key: bytes) -> _Last | None:
        return self._run("SELECT source, time FROM last WHERE key = ?", key)

    def __setitem__(self, key: bytes, last: _Last) -> None:
        self._run("REPLACE INTO last VALUES (?, ?, ?)", key, *last)

    def _run(self, statement: str, *values: object) -> _Last | None:
        try:
            row: _Last | None = self._database.execute(statement, values).fetchone()
        except self._database.Error as error:
            raise ClientError(f"the keys need a temporary file: {error}. Set TMPDIR to another folder") from None
        return row
