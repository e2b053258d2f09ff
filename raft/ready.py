"""The output of a Raft node: state to persist, messages to send, entries to apply and completed requests."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum

from millstream.raft.messages import (
    NO_NODE,
    Configuration,
    Entry,
    Message,
    SnapshotChunk,
    SnapshotMetadata,
)


class Role(Enum):
    FOLLOWER = "follower"
    PRE_CANDIDATE = "pre-candidate"
    CANDIDATE = "candidate"
    LEADER = "leader"


@dataclass(frozen=True, slots=True)
class HardState:
    """The durable part of a node's state.

    Term and vote must be durable before any message that depends on them is sent. `committed` only saves work after a
    restart. It covers only entries that were already durable when this state was created.
    """

    term: int = 0
    voted_for: int = NO_NODE
    committed: int = 0


@dataclass(frozen=True, slots=True)
class SoftState:
    """The volatile part of a node's state, for monitoring. It need not be persisted."""

    role: Role
    leader: int
    term: int
    configuration: Configuration


class Outcome(Enum):
    """The outcome of a proposal.

    - OK: the entry is committed. The committed_entries of this or an earlier Ready include it.
    - NOT_LEADER: the entry was not committed and never will be.
    - UNKNOWN: the entry may have been committed.
    """

    OK = "ok"
    NOT_LEADER = "not leader"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Settled:
    """The outcome of one proposal, reported exactly once. `index` is the log index of its entry."""

    proposal_id: int
    outcome: Outcome
    index: int


@dataclass(frozen=True, slots=True)
class ReadState:
    """The result of one `read_index` call, reported exactly once.

    A read is linearizable once the state machine has applied `index`. None means that leadership was not confirmed.
    """

    read_id: int
    index: int | None


@dataclass(slots=True)
class Ready:
    """Work for the driver. Process the fields in the order described in the package docstring."""

    number: int
    hard_state: HardState | None = None
    snapshot_chunks: list[SnapshotChunk] = field(default_factory=list)
    snapshot: SnapshotMetadata | None = None
    entries: list[Entry] = field(default_factory=list)
    must_sync: bool = False
    early_messages: list[Message] = field(default_factory=list)
    messages: list[Message] = field(default_factory=list)
    committed_entries: list[Entry] = field(default_factory=list)
    settled: list[Settled] = field(default_factory=list)
    read_states: list[ReadState] = field(default_factory=list)
    soft_state: SoftState | None = None

    def take_results(self, later: Ready) -> None:
        """Move everything that the driver applies or reports from a later Ready to this one."""
        self.committed_entries += later.committed_entries
        self.settled += later.settled
        self.read_states += later.read_states
        self.soft_state = later.soft_state or self.soft_state
        later.committed_entries, later.settled, later.read_states, later.soft_state = [], [], [], None


class Refusal(Enum):
    NOT_LEADER = "not leader"
    BUSY = "busy"
    TRANSFERRING = "transferring leadership"
    PENDING_CHANGE = "a configuration change is pending"
    TERM_NOT_COMMITTED = "no entry of this term is committed yet"
    INVALID = "invalid"


class Refused(Exception):
    """The node rejected a request and changed nothing. `leader` is the node to try next, or NO_NODE."""

    def __init__(self, reason: Refusal, leader: int, detail: str = "") -> None:
        super().__init__(detail or reason.value)
        self.reason = reason
        self.leader = leader
