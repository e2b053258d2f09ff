"""State of one Raft node, shared by the modules that implement elections, replication, snapshots and reads.

Role transitions (any other transition fails an assertion):

    FOLLOWER ──election timeout──► PRE_CANDIDATE ──majority of pre-votes──► CANDIDATE ──majority of votes──► LEADER
        ▲                              │                                        │                               │
        └── leader discovered, higher term, election lost, quorum lost or node removed ◄────────────────────────┘
    FOLLOWER ── TimeoutNow (leadership transfer) ──► CANDIDATE
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass

from millstream.raft.config import RaftConfig
from millstream.raft.log import RaftLog
from millstream.raft.membership import ConfigurationHistory
from millstream.raft.messages import (
    NO_DIRECTORY,
    NO_NODE,
    AppendResponse,
    Configuration,
    Entry,
    Message,
    SnapshotChunk,
    SnapshotMetadata,
    SnapshotResponse,
    VoteRequest,
    VoteResponse,
)
from millstream.raft.progress import Progress
from millstream.raft.ready import Outcome, ReadState, Role, Settled
from millstream.raft.storage import Storage

TRANSITIONS = {
    Role.FOLLOWER: {Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE},
    Role.PRE_CANDIDATE: {Role.FOLLOWER, Role.PRE_CANDIDATE, Role.CANDIDATE},
    Role.CANDIDATE: {Role.FOLLOWER, Role.PRE_CANDIDATE, Role.LEADER},
    Role.LEADER: {Role.FOLLOWER},
}

# These messages depend on log entries or votes, so they are sent only after the current Ready is durable. All others
# depend only on the term. They can be sent immediately if the term is durable.
_SENT_WHEN_DURABLE = frozenset({AppendResponse, SnapshotResponse, VoteRequest, VoteResponse})

_READ_ID_RANGE = 1 << 62


class RaftState:
    """State of one node and the operations used by all modules. See `RaftNode` for the arguments."""

    __slots__ = (
        "append_due",
        "config",
        "configurations",
        "durable_term",
        "early_messages",
        "election_elapsed",
        "election_timeout",
        "heartbeat_elapsed",
        "id",
        "incoming_chunks",
        "incoming_position",
        "incoming_snapshot",
        "jitter",
        "leader",
        "log",
        "messages",
        "next_read_id",
        "peers",
        "proposals",
        "read_sequence",
        "read_states",
        "reads_forwarded",
        "reads_postponed",
        "reads_unconfirmed",
        "reads_unsent",
        "role",
        "storage",
        "term",
        "term_min",
        "ticks",
        "transfer_target",
        "voted_for",
        "voters",
        "votes",
    )

    def __init__(
        self, config: RaftConfig, storage: Storage, jitter: Callable[[int], int], term_min: Callable[[], int]
    ) -> None:
        hard_state = storage.hard_state()
        self.config = config
        self.id = config.node_id
        self.storage = storage
        self.jitter = jitter
        self.term_min = term_min
        # Persistent state (§5.1), and the last term that is known to be durable.
        self.term = self.durable_term = hard_state.term
        self.voted_for = hard_state.voted_for
        self.log = RaftLog(storage)
        assert self.log.last_term <= self.term, "the last entry has a higher term than the hard state"
        self.configurations = _read_configurations(storage, self.log)
        self.voters = tuple(self.configurations.current.voters)
        self.role = Role.FOLLOWER
        self.leader = NO_NODE
        self.votes: dict[int, bool] = {}
        self.transfer_target = NO_NODE
        # Leader only: the progress of every member. The leader's own entry counts what is durable on this node.
        self.peers: dict[int, Progress] = {}
        # Whether some member lacks entries or the current commit index. The next Ready sends them.
        self.append_due = False
        # Timers, in ticks.
        self.ticks = 0
        self.election_elapsed = 0
        self.heartbeat_elapsed = 0
        self.election_timeout = config.election_ticks + jitter(config.election_ticks)
        self.proposals = Proposals()
        # Start at a random id, so that responses to requests from before a restart are not mistaken for current ones.
        self.next_read_id = jitter(_READ_ID_RANGE)
        self.read_sequence = 0
        self.reads_unsent: list[tuple[int, int]] = []
        self.reads_postponed: list[tuple[int, int]] = []
        self.reads_unconfirmed: list[tuple[int, int, int, int]] = []
        self.reads_forwarded: dict[int, int] = {}
        self.read_states: list[ReadState] = []
        # The snapshot being received.
        self.incoming_snapshot: SnapshotMetadata | None = None
        self.incoming_position = 0
        self.incoming_chunks: list[SnapshotChunk] = []
        # Outgoing messages. `early_messages` may be sent at once, `messages` only after the next Ready is durable.
        self.early_messages: list[Message] = []
        self.messages: list[Message] = []

    def send(self, message: Message) -> None:
        if self.durable_term != self.term or type(message) in _SENT_WHEN_DURABLE:
            self.messages.append(message)
        else:
            self.early_messages.append(message)

    def change_role(self, role: Role) -> None:
        assert role in TRANSITIONS[self.role], f"{self.role} -> {role}"
        self.role = role

    def reset_election_timer(self) -> None:
        """§5.2: choose a new random timeout each time, so that repeated split votes are unlikely."""
        self.election_elapsed = 0
        self.election_timeout = self.config.election_ticks + self.jitter(self.config.election_ticks)

    def is_voter(self) -> bool:
        """Whether this node, with its directory id, is a voter in the current configuration."""
        return self._is_voter_of(self.configurations.current)

    def _is_voter_of(self, configuration: Configuration) -> bool:
        directory_id = configuration.voters.get(self.id)
        return directory_id is not None and directory_id in (NO_DIRECTORY, self.config.directory_id)

    def may_campaign(self) -> bool:
        """Whether this node may start an election: it is a voter, or its removal is not committed yet.

        Thesis §4.2.2: a node whose removal is not committed may be the only one that has the entry. It does not count
        its own vote.
        """
        if self.is_voter():
            return True
        configurations = self.configurations
        if configurations.current_index <= self.log.committed:
            return False
        before = configurations.at(configurations.current_index - 1)
        return before is not None and self._is_voter_of(before)

    def has_committed_in_term(self) -> bool:
        """§5.4.2: a leader knows the real commit index only after it has committed an entry of its own term."""
        return self.log.term(self.log.committed) == self.term

    def configuration_changed(self) -> None:
        self.voters = tuple(self.configurations.current.voters)

    def new_progress(self, next_index: int) -> Progress:
        return Progress(next_index, self.config.inflight_messages_max, self.config.inflight_bytes_max)


def _read_configurations(storage: Storage, log: RaftLog) -> ConfigurationHistory:
    """Read the configurations in the snapshot and in all later log entries."""
    snapshot = storage.snapshot()
    history = ConfigurationHistory(snapshot)
    index = snapshot.index + 1
    while index <= log.last_index:
        entries: list[Entry] | None = log.entries(index, log.last_index + 1, 8 * 1024 * 1024)
        assert entries, "entries are missing after the snapshot"
        history.appended(entries)
        index = entries[-1].index + 1
    return history


@dataclass(slots=True)
class _Pending:
    proposal_id: int
    index: int
    term: int
    size_bytes: int


class Proposals:
    """Pending proposals in log order. Each accepted proposal gets exactly one outcome.

    - OK: the committed entry at the proposal's index has the proposal's term.
    - NOT_LEADER: the committed entry at that index has another term.
    - UNKNOWN: the outcome cannot be determined. A snapshot replaced the entry, or this node became leader again without
      the entry, or no entry was committed at that index within two election timeouts after this node lost its
      leadership.
    """

    __slots__ = ("_next_id", "_pending", "expires_at_tick", "pending_bytes", "settled")

    def __init__(self) -> None:
        self._next_id = 1
        self._pending: deque[_Pending] = deque()
        self.pending_bytes = 0
        self.settled: list[Settled] = []
        self.expires_at_tick: int | None = None

    def __len__(self) -> int:
        return len(self._pending)

    def accept(self, entry: Entry) -> int:
        assert not self._pending or self._pending[-1].index < entry.index, "proposals are in log order"
        proposal_id = self._next_id
        self._next_id += 1
        size_bytes = len(entry.data)
        self._pending.append(_Pending(proposal_id, entry.index, entry.term, size_bytes))
        self.pending_bytes += size_bytes
        return proposal_id

    def committed(self, entries: list[Entry]) -> None:
        """Record the outcome of the proposals at these entries' indexes. The caller must skip no committed entry."""
        pending = self._pending
        if not pending:
            return
        first, last = entries[0].index, entries[-1].index
        while pending and pending[0].index <= last:
            proposal = pending[0]
            assert proposal.index >= first, "the entry of a pending proposal was skipped"
            is_committed = entries[proposal.index - first].term == proposal.term
            self._settle_first(Outcome.OK if is_committed else Outcome.NOT_LEADER)

    def snapshot_installed(self, index: int) -> None:
        """Settle proposals up to `index` as UNKNOWN: a snapshot replaced their entries, committed or not."""
        while self._pending and self._pending[0].index <= index:
            self._settle_first(Outcome.UNKNOWN)

    def drop_replaced(self, terms: dict[int, int | None]) -> None:
        """Settle proposals whose entries are no longer in the log when this node becomes leader again.

        Another node may still have those entries, so their outcome is UNKNOWN. `terms` maps each pending index to the
        term in this node's log.
        """
        kept: deque[_Pending] = deque()
        for proposal in self._pending:
            if terms[proposal.index] == proposal.term:
                kept.append(proposal)
            else:
                self._settle(proposal, Outcome.UNKNOWN)
        self._pending = kept
        self.expires_at_tick = None

    def pending_indexes(self) -> list[int]:
        return [proposal.index for proposal in self._pending]

    def expire(self) -> None:
        while self._pending:
            self._settle_first(Outcome.UNKNOWN)
        self.expires_at_tick = None

    def take_settled(self) -> list[Settled]:
        settled, self.settled = self.settled, []
        return settled

    def _settle_first(self, outcome: Outcome) -> None:
        self._settle(self._pending.popleft(), outcome)

    def _settle(self, proposal: _Pending, outcome: Outcome) -> None:
        self.pending_bytes -= proposal.size_bytes
        self.settled.append(Settled(proposal.proposal_id, outcome, proposal.index))
