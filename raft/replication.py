"""Log replication: appends, acknowledgements, heartbeats and the commit index."""

from __future__ import annotations

from millstream.raft import reads, snapshots
from millstream.raft.messages import (
    AppendRequest,
    AppendResponse,
    Entry,
    EntryKind,
    Heartbeat,
    HeartbeatResponse,
    TimeoutNow,
)
from millstream.raft.progress import Progress, ProgressState
from millstream.raft.quorum import committed_index
from millstream.raft.ready import Role
from millstream.raft.state import RaftState

# --- leader ---


def append_own(state: RaftState, entry: Entry) -> None:
    """Append a new entry as the leader. The next Ready sends it to all members."""
    assert state.role is Role.LEADER, "only a leader may append entries"
    state.log.append(entry)
    if entry.kind is EntryKind.CONFIGURATION:
        state.configurations.appended([entry])
        state.configuration_changed()
        _update_peers(state)
    state.append_due = True


def _update_peers(state: RaftState) -> None:
    """Track the progress of new members and remove that of former members."""
    members = state.configurations.current.members()
    for node_id in members:
        if node_id not in state.peers:
            progress = state.new_progress(state.log.last_index)
            # Give a new member one election timeout before it counts as inactive.
            progress.is_recently_active = True
            state.peers[node_id] = progress
    for node_id in state.peers.keys() - set(members):
        del state.peers[node_id]


def flush_appends(state: RaftState) -> None:
    """Send each member the entries and the commit index that it lacks.

    Runs once per Ready, so that one message carries several proposals and the latest commit index.
    """
    state.append_due = False
    committed = state.log.committed
    for node_id, progress in state.peers.items():
        if node_id != state.id:
            even_if_empty = progress.needs_commit_index(committed)
            while send_append(state, node_id, progress, even_if_empty=even_if_empty):
                even_if_empty = False


def send_append(state: RaftState, node_id: int, progress: Progress, *, even_if_empty: bool) -> bool:
    """Send the next entries to a member, or a snapshot if those entries are compacted. Returns whether a message was
    sent.
    """
    if progress.is_paused():
        return False
    log, config = state.log, state.config
    first = progress.next
    previous_term = log.term(first - 1)
    if previous_term is None:
        return snapshots.start_transfer(state, node_id, progress)
    entries: list[Entry] = []
    # If too many appends are unacknowledged, send one without entries. Its response shows whether they were lost.
    if progress.state is not ProgressState.REPLICATE or not progress.inflights.is_full():
        available = log.entries(first, log.last_index + 1, config.append_bytes_max)
        if available is None:
            return snapshots.start_transfer(state, node_id, progress)
        entries = available
    if not entries and not even_if_empty:
        return False
    message = AppendRequest(state.term, state.id, node_id, first - 1, previous_term, log.committed, entries)
    state.early_messages.append(message)
    progress.sent(entries)
    progress.sent_commit = log.committed
    return True


def handle_append_response(state: RaftState, message: AppendResponse) -> None:
    progress = state.peers.get(message.sender)
    if state.role is not Role.LEADER or progress is None:
        return
    progress.is_recently_active = True
    if message.rejected:
        _back_off(state, message, progress)
        return
    is_new = progress.acknowledge(message.index)
    if not is_new and not (progress.match == message.index and progress.state is ProgressState.PROBE):
        return
    if progress.state is ProgressState.PROBE:
        progress.become_replicate()
    elif progress.state is ProgressState.SNAPSHOT:
        if progress.match + 1 < state.log.first_index:
            return
        progress.become_replicate()
    else:
        progress.inflights.free_to(message.index)
        progress.paused = False
    maybe_commit(state)
    state.append_due = True
    if message.sender == state.transfer_target:
        send_timeout_now_if_caught_up(state)


def _back_off(state: RaftState, message: AppendResponse, progress: Progress) -> None:
    """§5.3: the logs differ at `message.index`. Skip all entries that cannot match according to their terms."""
    if message.lost_data:
        _handle_lost_data(state, message, progress)
        return
    probe = message.hint_index
    if message.hint_term > 0:
        probe, _ = state.log.find_conflict_by_term(message.hint_index, message.hint_term)
    if progress.reject(message.index, probe):
        if progress.state is ProgressState.REPLICATE:
            progress.become_probe()
        send_append(state, message.sender, progress, even_if_empty=True)


def _handle_lost_data(state: RaftState, message: AppendResponse, progress: Progress) -> None:
    """Handle a member that has lost entries that it had acknowledged, because its disk was replaced.

    A follower's log never becomes shorter within a term. The member's lost entries no longer count towards a majority.
    The commit index stays unchanged.
    """
    if message.hint_index < progress.match:
        progress.match = progress.sent_commit = 0
        progress.become_probe()
        progress.next = message.hint_index + 1
        send_append(state, message.sender, progress, even_if_empty=True)


def maybe_commit(state: RaftState) -> None:
    """§5.3, §5.4.2: commit what a majority has, if the last entry is of this term. Earlier entries are committed with
    it.
    """
    log, peers = state.log, state.peers
    index = committed_index([peers[voter].match for voter in state.voters])
    if index <= log.committed or log.term(index) != state.term:
        return
    log.commit_to(index)
    state.append_due = True
    if state.reads_postponed:
        reads.release_postponed(state)


def own_log_persisted(state: RaftState) -> None:
    """Count the leader's own durable entries towards the majority."""
    own = state.peers.get(state.id)
    if own is not None and own.acknowledge(state.log.stable_index):
        maybe_commit(state)


def broadcast_heartbeat(state: RaftState) -> None:
    state.heartbeat_elapsed = 0
    for node_id, progress in state.peers.items():
        if node_id != state.id:
            # Limit the commit index to the part of the member's log that is known to match. Its later entries may
            # differ from the leader's.
            committed = min(progress.match, state.log.committed)
            state.send(Heartbeat(state.term, state.id, node_id, committed, state.read_sequence))


def handle_heartbeat_response(state: RaftState, message: HeartbeatResponse) -> None:
    progress = state.peers.get(message.sender)
    if state.role is not Role.LEADER or progress is None:
        return
    progress.is_recently_active = True
    progress.paused = False
    if message.read_sequence > progress.acknowledged_read_sequence:
        progress.acknowledged_read_sequence = message.read_sequence
        reads.confirm(state)
    if progress.state is ProgressState.SNAPSHOT:
        snapshots.handle_heartbeat_response(state, message.sender, progress)
    elif progress.match < state.log.last_index or progress.state is ProgressState.PROBE:
        # Send an append even if it is empty: the member's response shows whether earlier appends were lost.
        send_append(state, message.sender, progress, even_if_empty=True)


def send_timeout_now_if_caught_up(state: RaftState) -> None:
    """Thesis §3.10: let the target start an election as soon as it has the complete log."""
    target = state.transfer_target
    if state.peers[target].match == state.log.last_index:
        state.send(TimeoutNow(state.term, state.id, target))


# --- follower ---


def handle_append_request(state: RaftState, message: AppendRequest) -> None:
    """Append the leader's entries, or reject them if the previous entry does not match.

    The response acknowledges the log only up to the message's last entry, even if this node has committed more. Later
    entries were not compared with the leader's.
    Raises ConflictingHistory if the message contradicts a committed entry.
    """
    log = state.log
    previous_index, entries = message.previous_index, message.entries
    last_new_index = previous_index + len(entries)
    if previous_index <= log.committed:
        log.check_committed(previous_index, message.previous_term)
        known = log.committed - previous_index
        for entry in entries[:known]:
            log.check_committed(entry.index, entry.term)
        entries = entries[known:]
    elif previous_index > log.last_index or log.term(previous_index) != message.previous_term:
        hint_index, hint_term = log.find_conflict_by_term(min(previous_index, log.last_index), message.previous_term)
        state.send(AppendResponse(state.term, state.id, message.sender, previous_index, True, hint_index, hint_term))
        return
    if entries:
        position = log.first_conflict(entries)
        if position < len(entries):
            _append_from_leader(state, entries[position:] if position else entries)
    log.commit_to(min(message.committed, last_new_index))
    state.send(AppendResponse(state.term, state.id, message.sender, last_new_index))


def _append_from_leader(state: RaftState, entries: list[Entry]) -> None:
    truncated = False
    if entries[0].index <= state.log.last_index:
        truncated = state.configurations.truncated(entries[0].index)
    state.log.replace_from(entries)
    if state.configurations.appended(entries) or truncated:
        state.configuration_changed()


def handle_heartbeat(state: RaftState, message: Heartbeat) -> None:
    log = state.log
    if message.committed > log.last_index:
        # A heartbeat's commit index covers only entries that this node has acknowledged. The log no longer has all of
        # them, so the disk was replaced. Report this with `lost_data`.
        state.send(
            AppendResponse(state.term, state.id, message.sender, message.committed, True, log.last_index, 0, True)
        )
        return
    log.commit_to(message.committed)
    state.send(HeartbeatResponse(state.term, state.id, message.sender, message.read_sequence))
