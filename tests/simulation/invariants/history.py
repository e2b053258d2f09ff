"""The recorded operations of all clients of a run, in order. The checker evaluates them.

    send = history.begin_send("p1", ("orders", 0), (b"p1 0 1",))
    history.end_send(send, Outcome.ACKNOWLEDGED, base_offset=17)

Every value is sent only once in a run, so it identifies its record. `Moment`s are numbered in the order of events: an
operation that ended before another one began has a lower number.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum
from math import inf
from typing import NamedTuple

from millstream.protocol import TopicPartition
from millstream.protocol.errors import ErrorCode

"""Topic and partition. If a topic is created again, its name includes the id: see `partition_with_topic_id`."""


def partition_with_topic_id(partition: TopicPartition, topic_id: bytes) -> TopicPartition:
    """The partition of the topic with this id, because other topics can have the same name earlier or later."""
    return (f"{partition[0]}@{topic_id.hex()}", partition[1])


def returned(value: bytes) -> bytes:
    """The value of a dead letter that is back in its topic."""
    return value + b" again"


class Moment(NamedTuple):
    number: int
    at_s: float

    def __str__(self) -> str:
        return f"{self.at_s:.3f} s"


class Outcome(Enum):
    PENDING = "pending"  # there was no response yet, or the client was killed: counts as unknown
    ACKNOWLEDGED = "acknowledged"
    FAILED = "certainly failed"  # rejected without any effect, or never sent
    UNKNOWN = "unknown"


@dataclass(slots=True)
class Send:
    """One batch of one producer. Retries of a batch belong to the same send."""

    producer: str
    partition: TopicPartition
    values: tuple[bytes, ...]
    began: Moment
    is_idempotent: bool
    outcome: Outcome = Outcome.PENDING
    base_offset: int = -1  # -1 if the response did not contain it
    ended: Moment | None = None


class SeenRecord(NamedTuple):
    offset: int
    leader_epoch: int
    value: bytes


@dataclass(slots=True, frozen=True)
class Fetch:
    """A successful fetch. `leader_epoch` is the epoch in the request, which other leaders reject, or -1."""

    client: str
    node_id: int
    partition: TopicPartition
    leader_epoch: int
    offset: int
    high_watermark: int
    log_start_offset: int
    records: tuple[SeenRecord, ...]
    began: Moment
    ended: Moment
    # Where the consumer continues. It may be behind records that it skipped.
    next_offset: int = -1
    # Whether the consumer sees only committed records (isolation.level=read_committed).
    only_committed: bool = False


@dataclass(slots=True, frozen=True)
class Loss:
    """A broker reported that a consumer's position is not in its log."""

    client: str
    node_id: int
    partition: TopicPartition
    leader_epoch: int
    offset: int
    why: str
    at: Moment


@dataclass(slots=True, frozen=True)
class Reset:
    """A consumer got OFFSET_OUT_OF_RANGE from `node_id`, and has moved its position to the end of the partition."""

    client: str
    node_id: int
    partition: TopicPartition
    offset: int
    new_offset: int
    at: Moment


@dataclass(slots=True, frozen=True)
class ClientError:
    """The error in the response to a valid produce or fetch request."""

    client: str
    partition: TopicPartition
    code: ErrorCode
    at: Moment


@dataclass(slots=True, frozen=True)
class LeaderView:
    """The leader of one partition in one metadata response."""

    client: str
    connection: int
    node_id: int
    partition: TopicPartition
    topic_id: bytes
    leader_id: int
    leader_epoch: int
    at: Moment


@dataclass(slots=True)
class Commit:
    """One attempt to commit an offset. `label` is the commit's metadata and unique for each attempt."""

    group: str
    partition: TopicPartition
    offset: int
    label: str
    began: Moment
    outcome: Outcome = Outcome.PENDING
    ended: Moment | None = None


@dataclass(slots=True, frozen=True)
class CommittedRead:
    """A committed offset returned by the coordinator. Without a commit, the offset is -1 and the label empty."""

    client: str
    group: str
    partition: TopicPartition
    offset: int
    label: str
    began: Moment
    ended: Moment


@dataclass(slots=True, frozen=True)
class Ownership:
    """A period in which a member of a consumer group certainly had a partition."""

    client: str
    group: str
    partition: TopicPartition
    began: Moment
    ended: Moment


@dataclass(slots=True)
class SharedRecord:
    """A record that a member of a share group got. `accepted` is None if it released the record.

    With `is_rejected`, the member rejected it instead, and `accepted` says whether that was successful."""

    client: str
    group: str
    partition: TopicPartition
    value: bytes
    began: Moment
    received_s: float = 0.0
    accepted: Outcome | None = None
    ended: Moment | None = None
    is_rejected: bool = False


class ProducerPair(NamedTuple):
    """Identifies a transactional producer. A later one with the same transactional id gets another pair."""

    producer_id: int
    producer_epoch: int


@dataclass(slots=True)
class ProducerStart:
    """One InitProducerId request. `pair` is None if there was no response.

    Also an EndTxn request with a response that contains the pair for the next transaction."""

    client: str
    transactional_id: str
    began: Moment
    pair: ProducerPair | None = None
    ended: Moment | None = None


@dataclass(slots=True)
class Transaction:
    """One transaction of a copier: the copies of some numbers of its input, and the new position of its group.

    `label` is the metadata of the offset commit, and unique for each transaction. `is_committed` is what the producer
    requested, or None if it did not end the transaction."""

    client: str
    transactional_id: str
    pair: ProducerPair
    inputs: range
    label: str
    began: Moment
    sends: list[Send] = field(default_factory=list)
    is_committed: bool | None = None
    outcome: Outcome = Outcome.PENDING
    ended: Moment | None = None


@dataclass(slots=True, frozen=True)
class ProducerFailure:
    """An error that ends a transactional producer. `began` is when its last transaction began."""

    client: str
    transactional_id: str
    pair: ProducerPair
    request: str
    code: ErrorCode
    began: Moment
    timeout_s: float
    at: Moment


@dataclass(slots=True, frozen=True)
class UserWrite:
    """A record that a user sent to a node."""

    user: str
    node_id: int
    send: Send


@dataclass(slots=True, frozen=True)
class LimitedWrite:
    """A request of a client with a quota. `is_answered`: the client knows for how long it is throttled."""

    node_id: int
    client: str
    size_bytes: int
    began_s: float
    ended_s: float
    is_answered: bool


@dataclass(slots=True)
class Restriction:
    """A period in which the metadata of a node does not permit a user to write, or has a quota for a client."""

    node_id: int
    client: str
    began_s: float
    ended_s: float = inf


@dataclass(slots=True)
class TopicChange:
    """An attempt to create or delete a topic. If it is acknowledged, the topic is as requested."""

    client: str
    name: str
    creates: bool
    began: Moment
    outcome: Outcome = Outcome.PENDING
    ended: Moment | None = None


@dataclass(slots=True)
class History:
    """`now_s` is the clock of the simulated world."""

    now_s: Callable[[], float]
    sends: list[Send] = field(default_factory=list)
    fetches: list[Fetch] = field(default_factory=list)
    losses: list[Loss] = field(default_factory=list)
    resets: list[Reset] = field(default_factory=list)
    errors: list[ClientError] = field(default_factory=list)
    leader_views: list[LeaderView] = field(default_factory=list)
    commits: list[Commit] = field(default_factory=list)
    committed_reads: list[CommittedRead] = field(default_factory=list)
    ownerships: list[Ownership] = field(default_factory=list)
    shared_records: list[SharedRecord] = field(default_factory=list)
    # When delayed records are due, and the values that were read from a dead letter queue.
    due_s: dict[bytes, float] = field(default_factory=dict)
    dead_letters: set[bytes] = field(default_factory=set)
    # Whether a client gives dead letters back.
    has_redrives: bool = False
    topic_changes: list[TopicChange] = field(default_factory=list)
    producer_starts: list[ProducerStart] = field(default_factory=list)
    transactions: list[Transaction] = field(default_factory=list)
    producer_failures: list[ProducerFailure] = field(default_factory=list)
    user_writes: list[UserWrite] = field(default_factory=list)
    limited_writes: list[LimitedWrite] = field(default_factory=list)
    restrictions: list[Restriction] = field(default_factory=list)
    # The final positions of copiers, by transactional id.
    copied_up_to: dict[str, int] = field(default_factory=dict)
    # The offset that each stopping consumer must reach.
    final_offsets: dict[tuple[str, TopicPartition], int] = field(default_factory=dict)
    # Consumers that have read all acknowledged records.
    finished: set[tuple[str, TopicPartition]] = field(default_factory=set)
    producer_ids: list[tuple[str, TopicPartition, int]] = field(default_factory=list)
    _moments: int = 0
    _connections: int = 0

    def moment(self) -> Moment:
        self._moments += 1
        return Moment(self._moments, self.now_s())

    def new_connection(self) -> int:
        self._connections += 1
        return self._connections

    # --- records ---

    def begin_send(
        self, producer: str, partition: TopicPartition, values: tuple[bytes, ...], *, is_idempotent: bool = True
    ) -> Send:
        send = Send(producer, partition, values, self.moment(), is_idempotent)
        self.sends.append(send)
        return send

    def end_send(self, send: Send, outcome: Outcome, base_offset: int = -1) -> None:
        assert send.outcome is Outcome.PENDING, f"already ended: {send}"
        send.outcome, send.base_offset, send.ended = outcome, base_offset, self.moment()

    def add_error(self, client: str, partition: TopicPartition, code: ErrorCode) -> None:
        # Not a new moment: their numbers are part of some records, and so of the seed's meaning.
        self.errors.append(ClientError(client, partition, code, Moment(self._moments, self.now_s())))

    def acknowledged_values(self, partition: TopicPartition) -> list[bytes]:
        sends = (send for send in self.sends if send.partition == partition and send.outcome is Outcome.ACKNOWLEDGED)
        return [value for send in sends for value in send.values]

    def acknowledged_end(self, partition: TopicPartition) -> int:
        """The offset after the last acknowledged record of the partition."""
        ends = [
            send.base_offset + len(send.values)
            for send in self.sends
            if send.partition == partition and send.outcome is Outcome.ACKNOWLEDGED and send.base_offset >= 0
        ]
        return max(ends, default=0)

    # --- offsets ---

    def begin_commit(self, group: str, partition: TopicPartition, offset: int) -> Commit:
        moment = self.moment()
        commit = Commit(group, partition, offset, f"{group} {moment.number}", moment)
        self.commits.append(commit)
        return commit

    def end_commit(self, commit: Commit, outcome: Outcome) -> None:
        assert commit.outcome is Outcome.PENDING, f"already ended: {commit}"
        commit.outcome, commit.ended = outcome, self.moment()

    # --- share groups ---

    def shared_record(
        self, client: str, group: str, partition: TopicPartition, value: bytes, began: Moment
    ) -> SharedRecord:
        record = SharedRecord(client, group, partition, value, began, self.now_s())
        self.shared_records.append(record)
        return record

    def unaccepted(self, group: str, partition: TopicPartition) -> list[bytes]:
        """The acknowledged records that no member of the group has accepted or rejected. Lost responses count as
        success."""
        accepted = {
            record.value
            for record in self.shared_records
            if (record.group, record.partition) == (group, partition)
            and record.accepted in (Outcome.ACKNOWLEDGED, Outcome.UNKNOWN)
        }
        return [value for value in self.acknowledged_values(partition) if value not in accepted]

    def missing_dead_letters(self) -> set[bytes]:
        """Rejected records that are not in the dead letter queue."""
        rejected = {
            each.value for each in self.shared_records if each.is_rejected and each.accepted is Outcome.ACKNOWLEDGED
        }
        return rejected - self.dead_letters

    def missing_returns(self) -> set[bytes]:
        """Dead letters that were not given back."""
        sent = {value for send in self.sends if send.outcome is Outcome.ACKNOWLEDGED for value in send.values}
        return {value for value in self.dead_letters if returned(value) not in sent}

    # --- transactions ---

    def begin_producer(self, client: str, transactional_id: str) -> ProducerStart:
        start = ProducerStart(client, transactional_id, self.moment())
        self.producer_starts.append(start)
        return start

    def begin_transaction(self, client: str, transactional_id: str, pair: ProducerPair, inputs: range) -> Transaction:
        moment = self.moment()
        label = f"{transactional_id} {moment.number}."
        transaction = Transaction(client, transactional_id, pair, inputs, label, moment)
        self.transactions.append(transaction)
        return transaction

    def end_transaction(self, transaction: Transaction, outcome: Outcome) -> None:
        assert transaction.outcome is Outcome.PENDING, f"already ended: {transaction}"
        transaction.outcome, transaction.ended = outcome, self.moment()

    # --- topics ---

    def begin_topic_change(self, client: str, name: str, *, creates: bool) -> TopicChange:
        change = TopicChange(client, name, creates, self.moment())
        self.topic_changes.append(change)
        return change

    def end_topic_change(self, change: TopicChange, outcome: Outcome) -> None:
        assert change.outcome is Outcome.PENDING, f"already ended: {change}"
        change.outcome, change.ended = outcome, self.moment()

    def summary(self) -> str:
        acknowledged = sum(send.outcome is Outcome.ACKNOWLEDGED for send in self.sends)
        committed = sum(
            each.is_committed is True and each.outcome is Outcome.ACKNOWLEDGED for each in self.transactions
        )
        return (
            f"{len(self.sends)} batches sent, {acknowledged} acknowledged; {len(self.fetches)} fetches; "
            f"{len(self.commits)} commits, {len(self.committed_reads)} read back; "
            f"{len(self.topic_changes)} topic changes; "
            f"{len(self.transactions)} transactions, {committed} committed, {len(self.producer_starts)} producers"
        )
