"""The Raft consensus algorithm as a state machine without I/O, clock or random source.

Read `node.py` and `ready.py` first, then `election.py` and `replication.py`.

The driver (`broker.metadata_log`) supplies time, disk and network. It runs this loop:

    node.tick()            at a fixed interval
    node.step(message)     for every received message
    node.propose(data)     for every proposal
    ready = node.ready()   the work to do now, or None
        1. send ready.early_messages      (before, during or after step 2)
        2. persist in this order: hard_state; snapshot_chunks (position 0 starts a new file); snapshot (the file is
           complete: verify its checksum and replace the log by it); entries (replace all stored entries from the
           first one's index). Then sync once if must_sync
        3. send ready.messages            (only after step 2 is durable)
        4. load the snapshot into the state machine, if any; then apply the NORMAL entries of committed_entries
        5. complete requests: settled (proposals with outcome OK are applied by now) and read_states (each as soon as
           its index is applied)
    node.advance(ready)    after step 4, in the order of the Readies

The driver may call `ready()` again while earlier Readies are still being persisted. It must then finish each step of
one Ready before the same step of the next. If step 2 fails, the node must stop and restart from its storage.

While step 2 takes too long, the driver may call `ready_without_storage()` instead of `ready()`, and do steps 1, 4 and 5
with it. The node then still learns what the others commit.

Log compaction:
1. Take a snapshot of the state machine at an applied index. Include `node.configuration_at(index)`. If that is None,
   skip this snapshot.
2. Store the snapshot, unless a newer one was received meanwhile.
3. Remove old entries from the log. Keep some for followers that lag.
4. Call `node.compacted()`.
"""

from millstream.raft.config import RaftConfig
from millstream.raft.encoding import (
    MessageError,
    decode_configuration,
    decode_message,
    decode_snapshot_metadata,
    encode_configuration,
    encode_message,
    encode_snapshot_metadata,
)
from millstream.raft.log import ConflictingHistory
from millstream.raft.membership import Change, ChangeKind, ConfigurationError, apply_changes
from millstream.raft.messages import (
    NO_DIRECTORY,
    NO_NODE,
    AppendRequest,
    AppendResponse,
    Configuration,
    Entry,
    EntryKind,
    Heartbeat,
    HeartbeatResponse,
    Message,
    SnapshotChunk,
    SnapshotMetadata,
    TimeoutNow,
    VoteRequest,
)
from millstream.raft.node import PeerStatus, RaftNode, Status
from millstream.raft.ready import (
    HardState,
    Outcome,
    ReadState,
    Ready,
    Refusal,
    Refused,
    Role,
    Settled,
    SoftState,
)
from millstream.raft.storage import Storage, limit_bytes

__all__ = [
    "NO_DIRECTORY",
    "NO_NODE",
    "AppendRequest",
    "AppendResponse",
    "Change",
    "ChangeKind",
    "Configuration",
    "ConfigurationError",
    "ConflictingHistory",
    "Entry",
    "EntryKind",
    "HardState",
    "Heartbeat",
    "HeartbeatResponse",
    "Message",
    "MessageError",
    "Outcome",
    "PeerStatus",
    "RaftConfig",
    "RaftNode",
    "ReadState",
    "Ready",
    "Refusal",
    "Refused",
    "Role",
    "Settled",
    "SnapshotChunk",
    "SnapshotMetadata",
    "SoftState",
    "Status",
    "Storage",
    "TimeoutNow",
    "VoteRequest",
    "apply_changes",
    "decode_configuration",
    "decode_message",
    "decode_snapshot_metadata",
    "encode_configuration",
    "encode_message",
    "encode_snapshot_metadata",
    "limit_bytes",
]
