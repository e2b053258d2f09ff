"""The recorded history of a run and the final state of the replicas, for the invariants."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from millstream.broker.log import ActiveProducer
from millstream.broker.transactions import Transaction as CoordinatedTransaction
from millstream.protocol import TopicPartition
from simulation.invariants.history import Fetch, History, Outcome, SeenRecord, Send


class LogRecord(Protocol):
    """A record in a replica's log. Producer id, epoch and sequence are -1 for producers without an id."""

    @property
    def offset(self) -> int: ...
    @property
    def leader_epoch(self) -> int: ...
    @property
    def producer_id(self) -> int: ...
    @property
    def producer_epoch(self) -> int: ...
    @property
    def sequence(self) -> int: ...
    @property
    def key(self) -> bytes | None: ...
    @property
    def value(self) -> bytes | None: ...
    @property
    def is_transactional(self) -> bool: ...
    @property
    def is_control(self) -> bool: ...


class Read(NamedTuple):
    """What a read_committed consumer gets from a replica if it starts at `offset`."""

    partition: TopicPartition
    node_id: int
    offset: int
    next_offset: int
    records: Sequence[SeenRecord]


@dataclass(frozen=True, slots=True)
class RefusedStart:
    """A node did not start because of what it found in its data directory. `changed` are the paths of the files that it
    has changed before it ended."""

    node_id: int
    reason: str
    changed: tuple[str, ...]


@dataclass(frozen=True)
class RunResult:
    """`logs` contains the log of each in-sync replica by partition and node id. `images` contains the metadata of each
    node by part name. `topics` contains the names of the existing topics."""

    history: History
    logs: Mapping[TopicPartition, Mapping[int, Sequence[LogRecord]]] = field(default_factory=dict)
    images: Mapping[int, Mapping[str, object]] = field(default_factory=dict)
    topics: frozenset[str] = frozenset()
    # Partitions of deleted topics. Their records need not exist any more.
    deleted: frozenset[TopicPartition] = frozenset()
    # The logs of the coordinators' partitions, each from one in-sync replica.
    coordinator_logs: Mapping[TopicPartition, Sequence[LogRecord]] = field(default_factory=dict)
    # The state of all producers by partition and node id.
    producers: Mapping[TopicPartition, Mapping[int, Mapping[int, ActiveProducer]]] = field(default_factory=dict)
    # The state of the transaction coordinators.
    transactions: Mapping[str, CoordinatedTransaction] = field(default_factory=dict)
    reads: Sequence[Read] = ()
    # Partitions whose logs are compacted. Each key is written once, so only aborted records are removed.
    compacted: frozenset[TopicPartition] = frozenset()
    # Partitions that a mirror has copied. The markers there are not decisions of this cluster.
    copied: frozenset[TopicPartition] = frozenset()
    # The largest difference between the wall clocks of two brokers.
    clocks_differ_s: float = 0.0
    refused_starts: Sequence[RefusedStart] = ()

    def may_be_removed(self, partition: TopicPartition) -> frozenset[bytes]:
        """The values that compaction may have removed: those of transactions that were not certainly committed."""
        if partition not in self.compacted:
            return frozenset()
        return frozenset(
            value
            for transaction in self.history.transactions
            if not (transaction.is_committed and transaction.outcome is Outcome.ACKNOWLEDGED)
            for send in transaction.sends
            if send.partition == partition
            for value in send.values
        )

    def each_log(self) -> Iterator[tuple[TopicPartition, int, Sequence[LogRecord]]]:
        for partition, replicas in self.logs.items():
            for node_id, log in replicas.items():
                yield partition, node_id, log

    def acknowledged(self) -> Iterator[Send]:
        for send in self.history.sends:
            if send.outcome is Outcome.ACKNOWLEDGED:
                yield send

    def senders(self) -> dict[bytes, Send]:
        """The send operation of each value."""
        return {value: send for send in self.history.sends for value in send.values}

    def fetches_by_reader(self) -> dict[tuple[str, TopicPartition], list[Fetch]]:
        """The fetches of each consumer and partition, in order."""
        found: dict[tuple[str, TopicPartition], list[Fetch]] = {}
        for fetch in self.history.fetches:
            found.setdefault((fetch.client, fetch.partition), []).append(fetch)
        return found


def name_of(partition: TopicPartition) -> str:
    return f"{partition[0]}-{partition[1]}"


def short(value: bytes | None) -> str:
    """A value without its padding, for error messages."""
    return "nothing" if value is None else value.rstrip(b".").decode(errors="replace").strip()
