"""What the clients have done and seen. Times are those of one monotonic clock, so they order all operations."""

from __future__ import annotations

import copy
import math
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from millstream.protocol import TopicPartition


class Outcome(StrEnum):
    OK = "ok"
    FAILED = "failed"  # certainly without effect
    UNKNOWN = "unknown"


class Anomaly(NamedTuple):
    kind: str
    detail: str


class Record(NamedTuple):
    """A record that was read. `id` is its header, which is unique for each send. A tombstone has no value."""

    partition: TopicPartition
    offset: int
    id: str
    key: str | None
    value: str | None


@dataclass(kw_only=True)
class Operation:
    """It is recorded when it begins, and stays unknown unless it ends otherwise."""

    process: str = ""
    outcome: Outcome = Outcome.UNKNOWN
    error: str = ""
    began: float = 0.0
    ended: float = math.inf


@dataclass(kw_only=True)
class Topic(Operation):
    name: str
    partitions: int = 1
    is_compacted: bool = False
    retention_ms: int | None = None
    retention_bytes: int | None = None

    @property
    def expires(self) -> bool:
        return self.retention_ms is not None or self.retention_bytes is not None


@dataclass(kw_only=True, eq=False)
class Transaction(Operation):
    """OK means committed. `committing` is when the client first asked for the commit."""

    committing: float = math.inf
    __hash__ = object.__hash__
    __eq__ = object.__eq__


@dataclass(kw_only=True)
class Send(Operation):
    """OK means acknowledged. In a transaction, that does not mean committed."""

    id: str
    partition: TopicPartition
    key: str | None = None
    value: str | None = None
    offset: int | None = None
    is_idempotent: bool = True
    transaction: Transaction | None = None


@dataclass(kw_only=True)
class Poll(Operation):
    """Without a `group`, the consumer was assigned its partitions, and reads them from the beginning."""

    records: list[Record] = field(default_factory=list)
    read_committed: bool = True
    group: str | None = None


@dataclass(kw_only=True)
class Deletion(Operation):
    """DeleteRecords: the records before `offset`."""

    partition: TopicPartition
    offset: int


@dataclass(kw_only=True)
class OffsetCommit(Operation):
    group: str
    partition: TopicPartition
    offset: int


@dataclass(kw_only=True)
class OffsetRead(Operation):
    """`offset` is -1 if the group has none."""

    group: str
    partition: TopicPartition
    offset: int = -1


@dataclass(kw_only=True)
class Event(Operation):
    """A fault or an administrative change. It only helps to understand a history."""

    what: str


@dataclass(kw_only=True)
class FinalLog(Operation):
    """All committed records of a partition from `start` on, after the run: of a consumer, or in a replica's files."""

    partition: TopicPartition
    start: int = 0
    records: list[Record] = field(default_factory=list)


@dataclass
class History:
    operations: list[Operation] = field(default_factory=list)

    def of(self, kind):
        return [operation for operation in self.operations if isinstance(operation, kind)]

    def as_of(self, moment: float) -> History:
        """What a copy of the data must have, if the copy began at `moment`. It may have anything that came later."""
        written = [each for each in self.operations if isinstance(each, Topic | Transaction | Send | Deletion)]
        earlier = History(copy.deepcopy(written))
        for operation in earlier.operations:
            if operation.ended > moment and operation.outcome is Outcome.OK:
                operation.outcome = Outcome.UNKNOWN
                if isinstance(operation, Send):
                    operation.offset = None
        return earlier
