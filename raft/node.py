"""`RaftNode`: the public interface of one Raft node.

Not thread-safe. Blocks only when `Storage` reads from disk. All methods may be called at any time between two Readies.
Messages and changes of state leave the node only through `ready()`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

from millstream.raft import election, reads, replication, snapshots
from millstream.raft.config import RaftConfig
from millstream.raft.encoding import encode_configuration
from millstream.raft.membership import Change, ConfigurationError, apply_changes
from millstream.raft.messages import (
    NO_NODE,
    AppendRequest,
    AppendResponse,
    Configuration,
    Entry,
    EntryKind,
    Heartbeat,
    HeartbeatResponse,
    Message,
    ReadIndexRequest,
    ReadIndexResponse,
    SnapshotChunk,
    SnapshotResponse,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from millstream.raft.progress import ProgressState
from millstream.raft.ready import HardState, Ready, Refusal, Refused, Role, SoftState
from millstream.raft.stalled_storage import HeldMessages
from millstream.raft.state import RaftState
from millstream.raft.storage import Storage

_FROM_LEADER = frozenset({AppendRequest, Heartbeat, SnapshotChunk})

_HANDLERS: dict[type, Callable[[RaftState, Any], None]] = {
    VoteRequest: election.handle_vote_request,
    VoteResponse: election.handle_vote_response,
    AppendRequest: replication.handle_append_request,
    AppendResponse: replication.handle_append_response,
    Heartbeat: replication.handle_heartbeat,
    HeartbeatResponse: replication.handle_heartbeat_response,
    SnapshotChunk: snapshots.handle_chunk,
    SnapshotResponse: snapshots.handle_response,
    TimeoutNow: election.handle_timeout_now,
    ReadIndexRequest: reads.handle_request,
    ReadIndexResponse: reads.handle_response,
}


class RaftNode:
    """One Raft node, driven by the loop in the package docstring.

    `jitter(n)` returns a random integer in [0, n). `term_min()` returns the lowest term that a new leader may have now.
    Nodes restored from old copies of their disks have forgotten the latest terms. If `term_min()` grows with time, they
    cannot use those terms a second time."""

    def __init__(
        self,
        config: RaftConfig,
        storage: Storage,
        *,
        jitter: Callable[[int], int],
        term_min: Callable[[], int] = lambda: 0,
    ) -> None:
        self._state = RaftState(config, storage, jitter, term_min)
        self._storage = storage
        self._number = 0
        self._pending_readies: deque[Ready] = deque()
        # The hard state that the driver last received.
        self._last_hard_state = HardState(self._state.term, self._state.voted_for, self._state.log.committed)
        self._last_soft_state: SoftState | None = None
        self._applied = self._state.log.applying
        self._held = HeldMessages(self._state.log.committed)

    @property
    def leader(self) -> int:
        """The known leader of the current term, or NO_NODE."""
        return self._state.leader

    @property
    def is_leader(self) -> bool:
        return self._state.role is Role.LEADER

    @property
    def indexes(self) -> tuple[int, int, int]:
        """The last entry of the log, the last one that is durable on this node, and the last committed one."""
        log = self._state.log
        return log.last_index, log.stable_index, log.committed

    # --- input ---

    def tick(self) -> None:
        """Advance the clock by one tick, the time unit of `RaftConfig`."""
        election.tick(self._state)

    def step(self, message: Message) -> None:
        """Process a received message. Messages may be lost, duplicated, delayed or reordered, but not changed.

        Raises ConflictingHistory if this node cannot follow the leader. The node must then stop.
        """
        state = self._state
        if message.recipient != state.id or message.sender == state.id:
            return  # the message is for another node: an address is configured incorrectly
        if message.term > state.term:
            if not _enter_higher_term(state, message):
                return
        elif message.term < state.term:
            _respond_to_lower_term(state, message)
            return
        kind = type(message)
        if kind in _FROM_LEADER:
            election.follow(state, message.sender)
        _HANDLERS[kind](state, message)
        if state.role is Role.LEADER:
            election.resign_if_removed(state)

    def campaign(self) -> None:
        """Start an election immediately. Does nothing if this node is the leader or may not start one."""
        if self._state.role is not Role.LEADER and election.is_promotable(self._state):
            election.campaign(self._state)

    def take_over(self) -> None:
        """Start an election that replaces a live leader, as if that had transferred its leadership to this follower."""
        if self._state.role is Role.FOLLOWER and election.is_promotable(self._state):
            election.start_election(self._state, transfer=True)

    def forget_leader(self) -> None:
        """Report that the leader is unreachable. This node soon starts an election, and votes for other candidates."""
        election.forget_leader(self._state)

    def report_unreachable(self, node_id: int) -> None:
        """Report that messages to a member were lost. The leader probes the member before it sends more entries."""
        progress = self._state.peers.get(node_id)
        if progress is not None and node_id != self._state.id and progress.state is ProgressState.REPLICATE:
            progress.become_probe()

    # --- requests ---

    def propose(self, data: bytes) -> int:
        """Append an entry to the log and return the proposal's id.

        The outcome follows exactly once, in `settled` of a later Ready.
        Raises Refused, without any effect, if this node is not the leader or is busy.
        """
        state = self._state
        self._check_leading()
        proposals, config = state.proposals, state.config
        if (
            len(proposals) >= config.proposals_pending_max
            or proposals.pending_bytes + len(data) > config.proposals_pending_bytes_max
        ):
            raise Refused(Refusal.BUSY, state.leader)
        return self._append(EntryKind.NORMAL, data)

    def propose_configuration_change(self, changes: Sequence[Change]) -> int:
        """Change one voter and any number of learners. Returns the proposal's id, as `propose` does.

        The new configuration takes effect immediately. After the outcome UNKNOWN or NOT_LEADER, check the current
        configuration before retrying.
        Raises Refused, without any effect, if the change is not allowed now.
        """
        state = self._state
        self._check_leading()
        if state.configurations.current_index > state.log.committed:
            raise Refused(Refusal.PENDING_CHANGE, state.leader)
        if not state.has_committed_in_term():
            # Other nodes may hold an uncommitted configuration change of an earlier leader, whose majority need not
            # overlap with the new one. Committing an entry of this term rules that out (2015 correction to thesis
            # §4.1).
            raise Refused(Refusal.TERM_NOT_COMMITTED, state.leader)
        try:
            configuration = apply_changes(state.configurations.current, changes)
        except ConfigurationError as error:
            raise Refused(Refusal.INVALID, state.leader, str(error)) from error
        return self._append(EntryKind.CONFIGURATION, encode_configuration(configuration))

    def transfer_leadership(self, target: int) -> None:
        """Transfer leadership to a voter as soon as it has the complete log.

        The node refuses proposals during the transfer, which lasts at most one election timeout. `soft_state` shows the
        result.
        Raises Refused if this node is not the leader or `target` is not a voter.
        """
        state = self._state
        if state.role is not Role.LEADER:
            raise Refused(Refusal.NOT_LEADER, state.leader)
        if target not in state.voters:
            raise Refused(Refusal.INVALID, state.leader, f"node {target} is not a voter")
        if target in (state.id, state.transfer_target):
            if target == state.id:
                state.transfer_target = NO_NODE
            return
        state.transfer_target = target
        state.election_elapsed = 0
        progress = state.peers[target]
        if progress.match == state.log.last_index:
            replication.send_timeout_now_if_caught_up(state)
        else:
            replication.send_append(state, target, progress, even_if_empty=True)

    def read_index(self) -> int:
        """Request the index that must be applied before a linearizable read. Returns the id of the request.

        The result follows exactly once, in `read_states` of a later Ready.
        Raises Refused if no leader is known or too many reads are pending.
        """
        return reads.request(self._state)

    def _check_leading(self) -> None:
        state = self._state
        if state.role is not Role.LEADER:
            raise Refused(Refusal.NOT_LEADER, state.leader)
        if state.transfer_target != NO_NODE:
            raise Refused(Refusal.TRANSFERRING, state.transfer_target)

    def _append(self, kind: EntryKind, data: bytes) -> int:
        state = self._state
        entry = Entry(state.term, state.log.last_index + 1, kind, data)
        replication.append_own(state, entry)
        return state.proposals.accept(entry)

    # --- output ---

    def ready(self) -> Ready | None:
        """Return the work collected since the last Ready, or None.

        Several Readies may be pending. Process them in order and pass each to `advance`.
        """
        state = self._state
        self._send_due()
        state.messages[:0] = self._held.release()
        log, last = state.log, self._last_hard_state
        changed_vote = state.term != last.term or state.voted_for != last.voted_for
        soft = self._changed_soft_state()
        if not (
            changed_vote
            or state.messages
            or state.early_messages
            or soft is not None
            or log.has_unpersisted()
            or log.has_committed()
            or state.proposals.settled
            or state.read_states
            or state.incoming_chunks
        ):
            return None
        self._number += 1
        ready = Ready(self._number, soft_state=soft)
        # `hint` is the commit index to store. It must cover only entries that are already durable. After a crash, the
        # entries of this Ready may be missing, and older entries at the same indexes would wrongly count as committed.
        hint = max(last.committed, min(log.committed, log.stable_index))
        if changed_vote or hint != last.committed:
            self._last_hard_state = ready.hard_state = HardState(state.term, state.voted_for, hint)
        self._fill(ready)
        ready.must_sync = changed_vote or bool(ready.entries) or ready.snapshot is not None
        self._pending_readies.append(ready)
        return ready

    def ready_without_storage(self) -> Ready:
        """Return the work that need not wait for stalled storage. Do not pass it to `advance`.

        It includes the results of all pending Readies, which lose them. Its committed entries are durable on a
        majority, but perhaps not on this node. What must be persisted collects for the next call of `ready`.
        """
        state = self._state
        self._send_due()
        newest = Ready(0, soft_state=self._changed_soft_state())
        self._fill_results(newest)
        ready = Ready(0, early_messages=state.early_messages + self._held.hold(state, state.messages))
        state.early_messages, state.messages = [], []
        for each in (*self._pending_readies, newest):
            ready.take_results(each)
        if ready.committed_entries:
            self._applied = ready.committed_entries[-1].index
        return ready

    def _send_due(self) -> None:
        state = self._state
        if state.role is Role.LEADER:
            if state.reads_unsent and reads.begin_round(state):
                replication.broadcast_heartbeat(state)
            if state.append_due:
                replication.flush_appends(state)

    def _fill(self, ready: Ready) -> None:
        state = self._state
        ready.entries, ready.snapshot = state.log.take_unpersisted()
        if state.incoming_chunks:
            ready.snapshot_chunks, state.incoming_chunks = state.incoming_chunks, []
        ready.early_messages, state.early_messages = state.early_messages, []
        ready.messages, state.messages = state.messages, []
        self._fill_results(ready)

    def _fill_results(self, ready: Ready) -> None:
        state, log = self._state, self._state.log
        if log.has_committed():
            ready.committed_entries = log.take_committed(state.config.committed_bytes_per_ready)
            state.proposals.committed(ready.committed_entries)
        if state.proposals.settled:
            ready.settled = state.proposals.take_settled()
        if state.read_states:
            ready.read_states, state.read_states = state.read_states, []

    def _changed_soft_state(self) -> SoftState | None:
        state, soft = self._state, self._last_soft_state
        configuration = state.configurations.current
        if (
            soft is not None
            and soft.role is state.role
            and soft.leader == state.leader
            and soft.term == state.term
            and soft.configuration is configuration
        ):
            return None
        self._last_soft_state = SoftState(state.role, state.leader, state.term, configuration)
        return self._last_soft_state

    def advance(self, ready: Ready) -> None:
        """Report that the driver has persisted, sent and applied the contents of the oldest pending Ready."""
        assert self._pending_readies, "advance() was called without a pending Ready"
        oldest = self._pending_readies.popleft()
        assert oldest is ready, f"Ready {oldest.number} must be advanced before {ready.number}"
        state = self._state
        state.log.persisted(ready.snapshot)
        if ready.hard_state is not None:
            state.durable_term = ready.hard_state.term
            self._held.settled_index = ready.hard_state.committed
        if ready.snapshot is not None:
            self._applied = max(self._applied, ready.snapshot.index)
        if ready.committed_entries:
            self._applied = ready.committed_entries[-1].index
        if state.role is Role.CANDIDATE:
            election.own_vote_persisted(state)
        elif state.role is Role.LEADER:
            replication.own_log_persisted(state)
            election.resign_if_removed(state)

    # --- state ---

    def configuration_at(self, index: int) -> Configuration | None:
        """Return the configuration that a snapshot at the applied `index` must contain.

        Returns None if a newer snapshot is being received, or if that entry is not durable on this node yet. The driver
        must then not take one.
        """
        log = self._state.log
        if log.pending_snapshot is None and index > log.stable_index:
            return None
        return self._state.configurations.at(index)

    def compacted(self) -> None:
        """Report that the driver took a snapshot or compacted the log. Old configurations are then released."""
        self._state.configurations.compacted(self._storage.snapshot().index)

    def status(self) -> Status:
        return describe(self._state, self._applied)


def _enter_higher_term(state: RaftState, message: Message) -> bool:
    """§5.1: adopt the higher term of a message. Returns False if the message must be ignored."""
    kind = type(message)
    if isinstance(message, VoteRequest):
        if not message.transfer and election.has_active_leader(state):
            return False
        if message.pre_vote:
            return True  # a pre-vote does not change the term of the voter
    elif isinstance(message, VoteResponse) and message.pre_vote and message.granted:
        return True  # a granted pre-vote carries the future term, which this node enters with its election
    election.become_follower(state, message.term, message.sender if kind in _FROM_LEADER else NO_NODE)
    return True


def _respond_to_lower_term(state: RaftState, message: Message) -> None:
    """Respond with the current term, so that a deposed leader steps down and a stuck candidate can rejoin.

    Responses to earlier requests of this node are ignored.
    """
    if isinstance(message, VoteRequest):
        state.send(VoteResponse(state.term, state.id, message.sender, False, message.pre_vote))
    elif isinstance(message, VoteResponse):
        # Even a response with an old term can report that this node lacks committed entries (`must_not_lead`). The node
        # must then give up its election.
        election.give_up_if_incomplete(state, message)
    elif type(message) in _FROM_LEADER:
        state.send(AppendResponse(state.term, state.id, message.sender, 0))
    elif isinstance(message, ReadIndexRequest):
        state.send(ReadIndexResponse(state.term, state.id, message.sender, message.read_id, -1))


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """The leader's view of one member. `match` is the last index known to be durable there. `is_active`: it answered
    within the last two election timeouts."""

    match: int
    next: int
    state: ProgressState
    is_voter: bool
    is_active: bool


@dataclass(frozen=True, slots=True)
class Status:
    """Status of one node. `peers` is empty unless the node is the leader."""

    node_id: int
    role: Role
    leader: int
    term: int
    voted_for: int
    first_index: int
    last_index: int
    stable_index: int
    committed: int
    applied: int
    configuration: Configuration
    configuration_index: int
    transfer_target: int
    pending_proposals: int
    peers: dict[int, PeerStatus]


def describe(state: RaftState, applied: int) -> Status:
    log = state.log
    voters = state.configurations.current.voters
    peers = {
        node_id: PeerStatus(
            peer.match,
            peer.next,
            peer.state,
            is_voter=node_id in voters,
            is_active=node_id == state.id or peer.is_recently_active or peer.was_active,
        )
        for node_id, peer in state.peers.items()
    }
    return Status(
        node_id=state.id,
        role=state.role,
        leader=state.leader,
        term=state.term,
        voted_for=state.voted_for,
        first_index=log.first_index,
        last_index=log.last_index,
        stable_index=log.stable_index,
        committed=log.committed,
        applied=applied,
        configuration=state.configurations.current,
        configuration_index=state.configurations.current_index,
        transfer_target=state.transfer_target,
        pending_proposals=len(state.proposals),
        peers=peers,
    )
