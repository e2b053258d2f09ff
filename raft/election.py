"""Leader election: timeouts, pre-votes, votes, stepping down and leadership transfer."""

from __future__ import annotations

from millstream.raft import reads, replication
from millstream.raft.messages import (
    NO_DIRECTORY,
    NO_NODE,
    Entry,
    EntryKind,
    TimeoutNow,
    VoteRequest,
    VoteResponse,
)
from millstream.raft.progress import ProgressState
from millstream.raft.quorum import VoteResult, majority, vote_result
from millstream.raft.ready import Role
from millstream.raft.state import RaftState

# A node that may not start an election forgets a leader that is silent for this many election timeouts.
LEARNER_TIMEOUTS = 5


def tick(state: RaftState) -> None:
    """Advance all timers by one tick."""
    state.ticks += 1
    reads.expire(state)
    if state.role is Role.LEADER:
        _tick_leader(state)
        return
    expires_at_tick = state.proposals.expires_at_tick
    if expires_at_tick is not None and state.ticks >= expires_at_tick:
        state.proposals.expire()
    state.election_elapsed += 1
    if state.election_elapsed >= state.election_timeout and is_promotable(state):
        campaign(state)
    elif state.election_elapsed >= LEARNER_TIMEOUTS * state.config.election_ticks:
        forget_leader(state)


def _tick_leader(state: RaftState) -> None:
    state.election_elapsed += 1
    if state.election_elapsed >= state.config.election_ticks:
        state.election_elapsed = 0
        # Thesis §3.10: abort the leadership transfer if it takes longer than an election timeout.
        state.transfer_target = NO_NODE
        if not has_active_quorum(state):
            # Thesis §6.2: without a quorum, the leader cannot commit anything. Clients should find the new leader.
            become_follower(state, state.term, NO_NODE)
            return
    state.heartbeat_elapsed += 1
    if state.heartbeat_elapsed >= state.config.heartbeat_ticks:
        replication.broadcast_heartbeat(state)


def has_active_quorum(state: RaftState) -> bool:
    """Whether the leader received a message from a majority since the previous call."""
    active = 0
    for node_id in state.voters:
        active += node_id == state.id or state.peers[node_id].is_recently_active
    for progress in state.peers.values():
        progress.was_active, progress.is_recently_active = progress.is_recently_active, False
    return active >= majority(len(state.voters))


def is_promotable(state: RaftState) -> bool:
    """Whether this node may start an election: it must be a voter and must not be installing a snapshot."""
    return state.may_campaign() and state.log.pending_snapshot is None


def become_follower(state: RaftState, term: int, leader: int) -> None:
    assert term >= state.term, "the term must not decrease"
    if state.role is Role.LEADER:
        _stop_leading(state)
    state.change_role(Role.FOLLOWER)
    if term > state.term:
        # Only a new term clears the vote. Within a term it must stay, because it may have elected a leader.
        state.term = term
        state.voted_for = NO_NODE
    if leader != state.leader:
        reads.leader_changed(state)
    state.leader = leader
    state.votes.clear()
    state.reset_election_timer()


def _stop_leading(state: RaftState) -> None:
    state.peers.clear()
    state.transfer_target = NO_NODE
    state.append_due = False
    state.heartbeat_elapsed = 0
    reads.stop_leading(state)
    if len(state.proposals):
        state.proposals.expires_at_tick = state.ticks + 2 * state.config.election_ticks


def campaign(state: RaftState) -> None:
    """Start a pre-vote (thesis §9.6).

    A node enters a new term only if it can win the election. A node that cannot win therefore does not disturb the
    leader.
    """
    assert is_promotable(state), "this node may not start an election"
    state.change_role(Role.PRE_CANDIDATE)
    _prepare_election(state)
    # A pre-vote is not binding, so this node's own pre-vote need not be durable.
    if _count_vote(state, state.id, True) is VoteResult.WON:
        start_election(state, transfer=False)
    else:
        _request_votes(state, state.term + 1, pre_vote=True, transfer=False)


def start_election(state: RaftState, *, transfer: bool) -> None:
    """§5.2: start an election. This node's own vote counts once it is durable (see `own_vote_persisted`)."""
    state.change_role(Role.CANDIDATE)
    _prepare_election(state)
    state.term = max(state.term + 1, state.term_min())
    state.voted_for = state.id
    _request_votes(state, state.term, pre_vote=False, transfer=transfer)


def _prepare_election(state: RaftState) -> None:
    """Clear the leader and the votes, and restart the election timer."""
    if state.leader != NO_NODE:
        state.leader = NO_NODE
        reads.leader_changed(state)
    state.votes.clear()
    state.reset_election_timer()


def _request_votes(state: RaftState, term: int, *, pre_vote: bool, transfer: bool) -> None:
    log, voters = state.log, state.configurations.current.voters
    for voter, directory_id in voters.items():
        if voter != state.id:
            state.send(
                VoteRequest(term, state.id, voter, log.last_index, log.last_term, pre_vote, transfer, directory_id)
            )


def own_vote_persisted(state: RaftState) -> None:
    """Count this node's vote for itself, once its term and vote are durable."""
    if state.role is Role.CANDIDATE and state.durable_term == state.term and state.id not in state.votes:
        _tally(state, state.id, True)


def has_active_leader(state: RaftState) -> bool:
    """Thesis §4.2.3: while this node has an active leader, it ignores vote requests.

    Removed or partitioned nodes therefore cannot depose a working leader.
    """
    return state.leader != NO_NODE and state.election_elapsed < state.config.election_ticks


def handle_vote_request(state: RaftState, message: VoteRequest) -> None:
    """§5.4.1: grant one vote per term, and only to a candidate whose log is at least as up-to-date as this node's."""
    may_vote = (
        state.voted_for == message.sender
        or (state.voted_for == NO_NODE and state.leader == NO_NODE)
        or (message.pre_vote and message.term > state.term)
    )
    # Vote even if this node is not a voter in its own configuration. The candidate may have a newer one.
    granted = (
        may_vote
        and state.log.is_up_to_date(message.last_index, message.last_term)
        and message.recipient_directory in (NO_DIRECTORY, state.config.directory_id)
    )
    term = message.term if granted else state.term
    must_not_lead = not state.log.has_all_committed(message.last_index, message.last_term)
    state.send(VoteResponse(term, state.id, message.sender, granted, message.pre_vote, must_not_lead))
    if granted and not message.pre_vote:
        state.voted_for = message.sender
        state.election_elapsed = 0


def handle_vote_response(state: RaftState, message: VoteResponse) -> None:
    give_up_if_incomplete(state, message)
    expected = Role.PRE_CANDIDATE if message.pre_vote else Role.CANDIDATE
    if message.pre_vote and message.granted and message.term != state.term + 1:
        return  # response to an earlier pre-vote
    if state.role is expected:
        _tally(state, message.sender, message.granted)


def give_up_if_incomplete(state: RaftState, message: VoteResponse) -> None:
    if message.must_not_lead and state.role in (Role.PRE_CANDIDATE, Role.CANDIDATE):
        become_follower(state, state.term, NO_NODE)


def _count_vote(state: RaftState, voter: int, granted: bool) -> VoteResult:
    # Only a voter's first response counts, so duplicates have no effect.
    state.votes.setdefault(voter, granted)
    return vote_result(state.voters, state.votes)


def _tally(state: RaftState, voter: int, granted: bool) -> None:
    result = _count_vote(state, voter, granted)
    if result is VoteResult.LOST:
        become_follower(state, state.term, NO_NODE)
    elif result is VoteResult.WON:
        if state.role is Role.PRE_CANDIDATE:
            start_election(state, transfer=False)
        elif state.votes.get(state.id):
            # Lead only once this node's own vote is counted, which means that it is durable. Otherwise the node could
            # vote for another candidate of this term after a crash.
            become_leader(state)


def become_leader(state: RaftState) -> None:
    assert state.durable_term == state.term, "the term of a leader must be durable"
    state.change_role(Role.LEADER)
    state.leader = state.id
    state.election_elapsed = state.heartbeat_elapsed = 0
    state.votes.clear()
    log, proposals = state.log, state.proposals
    proposals.drop_replaced({index: log.term(index) for index in proposals.pending_indexes()})
    for node_id in state.configurations.current.members():
        state.peers[node_id] = state.new_progress(log.last_index + 1)
    if state.id in state.peers:
        own = state.peers[state.id]
        own.match, own.state = log.stable_index, ProgressState.REPLICATE
    # §5.4.2: committing this entry of the new term also commits all earlier entries.
    replication.append_own(state, Entry(state.term, log.last_index + 1, EntryKind.NO_OP, b""))


def handle_timeout_now(state: RaftState, message: TimeoutNow) -> None:
    """Start an election because the leader transfers leadership to this node. No pre-vote is needed."""
    if state.role is Role.FOLLOWER and is_promotable(state):
        start_election(state, transfer=True)


def follow(state: RaftState, leader: int) -> None:
    """Follow the leader that sent a message of the current term."""
    assert state.role is not Role.LEADER, f"nodes {state.id} and {leader} both lead term {state.term}"
    if state.role is Role.FOLLOWER and state.leader == leader:
        state.election_elapsed = 0
    else:
        become_follower(state, state.term, leader)


def resign_if_removed(state: RaftState) -> None:
    """After its removal is committed, the leader announces the commit, transfers leadership and steps down."""
    if state.role is not Role.LEADER or state.is_voter():
        return
    if state.log.committed < state.configurations.current_index:
        return
    replication.flush_appends(state)
    successor = max(state.voters, key=lambda voter: state.peers[voter].match)
    state.send(TimeoutNow(state.term, state.id, successor))
    become_follower(state, state.term, NO_NODE)


def forget_leader(state: RaftState) -> None:
    """The leader is known to be unreachable: start an election soon, without waiting for the election timeout.

    The delay is still random. Until then, this node votes for other candidates.
    """
    if state.role is not Role.FOLLOWER or state.leader == NO_NODE:
        return
    become_follower(state, state.term, NO_NODE)
    soon = state.jitter(state.config.election_ticks // 2 + 1)
    state.election_timeout = min(state.election_timeout, state.config.heartbeat_ticks + soon)
