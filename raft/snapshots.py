"""Snapshot transfer to members that need compacted entries, in chunks.

The leader sends one chunk at a time. Each response contains the position to continue from. A lost chunk, a broken
connection or a new leader with the same snapshot therefore costs at most one chunk. The metadata includes the
configuration. If the receiver restarts, the transfer starts from the beginning.
"""

from __future__ import annotations

from millstream.raft.messages import AppendResponse, SnapshotChunk, SnapshotMetadata, SnapshotResponse
from millstream.raft.progress import Progress
from millstream.raft.ready import Role
from millstream.raft.state import RaftState


def start_transfer(state: RaftState, node_id: int, progress: Progress) -> bool:
    """Start sending the newest snapshot to a member, if the member is active. Returns whether the transfer started."""
    if not progress.is_recently_active:
        return False
    snapshot = state.storage.snapshot()
    if snapshot.index == 0 or state.log.pending_snapshot is not None:
        return False
    progress.become_snapshot(snapshot)
    _send_chunk(state, node_id, progress)
    return True


def _send_chunk(state: RaftState, node_id: int, progress: Progress) -> None:
    snapshot = progress.snapshot
    assert snapshot is not None, "no snapshot is being sent"
    position = progress.snapshot_position
    data = state.storage.snapshot_chunk(snapshot, position, state.config.snapshot_chunk_bytes)
    if data is None:
        # A newer snapshot replaced this one. Restart the transfer with the new one.
        snapshot = state.storage.snapshot()
        progress.become_snapshot(snapshot)
        position = 0
        data = state.storage.snapshot_chunk(snapshot, 0, state.config.snapshot_chunk_bytes)
        if data is None:
            return  # currently not readable; the next heartbeat response triggers another attempt
    state.send(SnapshotChunk(state.term, state.id, node_id, snapshot, position, data))
    progress.chunk_repeats_due = False


def handle_response(state: RaftState, message: SnapshotResponse) -> None:
    progress = state.peers.get(message.sender)
    if state.role is not Role.LEADER or progress is None:
        return
    progress.is_recently_active = True
    snapshot = progress.snapshot
    if snapshot is None or snapshot.index != message.index or message.position >= snapshot.size_bytes:
        return
    if message.position == progress.snapshot_position:
        return
    if message.position < progress.snapshot_position and not progress.chunk_was_repeated:
        # The member asks for an earlier position, so the response is probably outdated. Sending from there would start
        # a second stream of chunks. If the member really lost its chunks in a restart, it asks again after the current
        # chunk is resent, and the leader then goes back.
        return
    progress.chunk_was_repeated = False
    progress.snapshot_position = message.position
    _send_chunk(state, message.sender, progress)


def handle_heartbeat_response(state: RaftState, node_id: int, progress: Progress) -> None:
    """Resend the current chunk if it has been unacknowledged for a full heartbeat interval."""
    if progress.chunk_repeats_due:
        progress.chunk_was_repeated = True
        _send_chunk(state, node_id, progress)
    else:
        progress.chunk_repeats_due = True


def handle_chunk(state: RaftState, message: SnapshotChunk) -> None:
    """Receive one chunk of a snapshot, and install the snapshot after the last one. Raises ConflictingHistory."""
    log, metadata = state.log, message.metadata
    if metadata.index <= log.committed:
        log.check_committed(metadata.index, metadata.term)
        state.send(AppendResponse(state.term, state.id, message.sender, metadata.index))
        return
    if log.term(metadata.index) == metadata.term:
        # §5.3: the log already matches up to the snapshot's index. Only the commit index was outdated.
        _abandon_incoming(state)
        log.commit_to(metadata.index)
        state.send(AppendResponse(state.term, state.id, message.sender, log.committed))
        return
    log.check_snapshot(metadata)
    if metadata != state.incoming_snapshot:
        state.incoming_snapshot, state.incoming_position = metadata, 0
        state.incoming_chunks.clear()
    if message.position == state.incoming_position:
        state.incoming_chunks.append(message)
        state.incoming_position += len(message.data)
    if state.incoming_position < metadata.size_bytes:
        state.send(SnapshotResponse(state.term, state.id, message.sender, metadata.index, state.incoming_position))
        return
    _install(state, metadata)
    state.send(AppendResponse(state.term, state.id, message.sender, metadata.index))


def _install(state: RaftState, metadata: SnapshotMetadata) -> None:
    """Replace the whole log by the snapshot. Entries after it may conflict with the leader's log."""
    state.log.restore(metadata)
    state.configurations.restore(metadata)
    state.configuration_changed()
    state.proposals.snapshot_installed(metadata.index)
    state.incoming_snapshot, state.incoming_position = None, 0


def _abandon_incoming(state: RaftState) -> None:
    state.incoming_snapshot, state.incoming_position = None, 0
    state.incoming_chunks.clear()
