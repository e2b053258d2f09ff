"""Selects the records of a coordinator's log that its state still depends on.

Decoding and applying a record takes many times longer than reading it, and most records of a log have been replaced.
So loading first compacts the log in memory, by the rules of the log cleaner:

| record | replayed |
|---|---|
| with a later record of its key | no |
| with changes to a record that was replaced later, see `Shard.base_key` | no |
| of an aborted transaction | no |
| of a committed transaction | like a record without a transaction |
| of an open transaction | yes, and it replaces nothing |
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from millstream.broker.coordination.decision import NO_TRANSACTION, TransactionalProducer
from millstream.protocol.records import ControlType


class LiveRecords:
    """Receives all records of a log from `load`, and keeps those that must be replayed."""

    def __init__(self, base_key: Callable[[bytes], bytes | None]) -> None:
        self._base_key = base_key
        # Key, value and producer by offset, in the order of the log.
        self._kept: dict[int, tuple[bytes, bytes | None, TransactionalProducer]] = {}
        # By key: the offset of the latest record, and those of the changes after it.
        self._latest: dict[bytes, int] = {}
        self._changes: dict[bytes, list[int]] = {}
        # The offsets of the records of open transactions, by producer id.
        self._open: dict[int, list[int]] = {}

    def replay_record(self, key: bytes, value: bytes | None, offset: int, producer: TransactionalProducer) -> None:
        self._kept[offset] = key, value, producer
        if producer is NO_TRANSACTION:
            self._replace_earlier(key, offset)
        else:
            self._open.setdefault(producer.producer_id, []).append(offset)

    def replay_marker(self, producer: TransactionalProducer, control_type: ControlType) -> None:
        for offset in self._open.pop(producer.producer_id, ()):
            key, value, _ = self._kept[offset]
            if control_type is ControlType.COMMIT and offset > self._latest.get(key, -1):
                self._kept[offset] = key, value, NO_TRANSACTION
                self._replace_earlier(key, offset)
            else:
                del self._kept[offset]

    def _replace_earlier(self, key: bytes, offset: int) -> None:
        base_key = self._base_key(key)
        if base_key is not None:
            self._changes.setdefault(base_key, []).append(offset)
            return
        if key in self._latest:
            del self._kept[self._latest[key]]
        self._latest[key] = offset
        if key in self._changes:
            for replaced in self._changes.pop(key):
                del self._kept[replaced]

    def take(self) -> Iterator[tuple[bytes, bytes | None, int, TransactionalProducer]]:
        """Yields key, value, offset and producer in the order of the log, and frees each record."""
        for offset in list(self._kept):
            key, value, producer = self._kept.pop(offset)
            self._latest.pop(key, None)
            yield key, value, offset, producer
