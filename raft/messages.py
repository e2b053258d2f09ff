"""Messages between Raft nodes, as plain data classes. `raft.encoding` defines their binary format.

Every message carries `term`, `sender` and `recipient`. A response carries the current term of the responding node, so a
deposed leader or a stuck candidate learns about a higher term from any response.

| message | from → to | response |
|---|---|---|
| VoteRequest (pre_vote or not) | candidate → voter | VoteResponse |
| AppendRequest | leader → member | AppendResponse |
| Heartbeat | leader → member | HeartbeatResponse |
| SnapshotChunk | leader → member that needs compacted entries | SnapshotResponse; AppendResponse after the last chunk |
| TimeoutNow | leader → the next leader | none; the recipient starts an election |
| ReadIndexRequest | follower → leader | ReadIndexResponse |
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum

# No node. Kafka's node ids start at 0.
NO_NODE = -1

# KIP-853 identifies a voter by its node id and the id of its log directory. Zeros mean unknown: the id is not checked.
NO_DIRECTORY = bytes(16)


class EntryKind(IntEnum):
    """The type of a log entry. Only NORMAL entries are applied to the state machine."""

    NORMAL = 0
    NO_OP = 1  # the first entry of every term; committing it also commits all earlier entries
    CONFIGURATION = 2  # `data` is an encoded Configuration, which takes effect as soon as it is appended


@dataclass(slots=True)
class Entry:
    """One log entry. Two entries with the same index and term are identical on all nodes (§5.3)."""

    term: int
    index: int
    kind: EntryKind
    data: bytes


@dataclass(frozen=True, slots=True)
class Configuration:
    """The members of the group, as node id → directory id. A node is either a voter or a learner, not both."""

    voters: dict[int, bytes] = field(default_factory=dict)
    learners: dict[int, bytes] = field(default_factory=dict)

    def __contains__(self, node_id: int) -> bool:
        return node_id in self.voters or node_id in self.learners

    def members(self) -> list[int]:
        return [*self.voters, *self.learners]

    def directory_of(self, node_id: int) -> bytes:
        return self.voters.get(node_id) or self.learners.get(node_id) or NO_DIRECTORY

    @classmethod
    def of(cls, *voters: int) -> Configuration:
        """A configuration of voters without directory ids, as in `controller.quorum.voters`."""
        return cls(voters=dict.fromkeys(voters, NO_DIRECTORY))


@dataclass(frozen=True, slots=True)
class SnapshotMetadata:
    """Identifies the state in a snapshot: all entries up to and including `index`, and the configuration at that index.

    `checksum` covers the whole content. Two snapshots with equal metadata have identical content, so a transfer can be
    resumed from another node.

    `terms` has a pair (first index, term) for each term with entries in the snapshot, oldest first. It keeps at most
    the last `storage.TERMS_MAX` pairs. A stored snapshot may lack them.
    """

    index: int = 0
    term: int = 0
    configuration: Configuration = field(default_factory=Configuration)
    size_bytes: int = 0
    checksum: int = 0
    terms: tuple[tuple[int, int], ...] = ()


@dataclass(slots=True)
class VoteRequest:
    """§5.2, §5.4.1. A request for a vote in `term`.

    A pre-vote (thesis §9.6) only asks whether the voter would grant it. No node changes its term because of a pre-vote.
    """

    term: int
    sender: int
    recipient: int
    last_index: int
    last_term: int
    pre_vote: bool = False
    transfer: bool = False  # the leader requested this election, so voters ignore their current leader
    # KIP-853: the recipient's expected directory id. A node with another one has lost its stored vote, and must not
    # vote.
    recipient_directory: bytes = NO_DIRECTORY


@dataclass(slots=True)
class VoteResponse:
    """The response to a VoteRequest.

    A granted pre-vote carries the requested term. Any other response carries the voter's own term.

    `must_not_lead`: the candidate lacks entries that the voter knows to be committed. A majority would not vote for it,
    unless most voters run on old copies of their disks. So the candidate gives up, and a complete log can win.
    """

    term: int
    sender: int
    recipient: int
    granted: bool
    pre_vote: bool = False
    must_not_lead: bool = False


@dataclass(slots=True)
class AppendRequest:
    """§5.3: the leader asks a member to append `entries` directly after the entry at `previous_index`."""

    term: int
    sender: int
    recipient: int
    previous_index: int
    previous_term: int
    committed: int
    entries: list[Entry] = field(default_factory=list)


@dataclass(slots=True)
class AppendResponse:
    """The result of an AppendRequest.

    - Accepted: the follower's log matches the leader's up to `index` and is durable up to there.
    - Rejected: `index` is the request's `previous_index`. The logs match at most up to `hint_index`, where the follower
      has an entry of term `hint_term`.
    - `lost_data`: the leader announced a commit index beyond the follower's log, which ends at `hint_index`. The
      follower has lost entries that it had acknowledged.
    """

    term: int
    sender: int
    recipient: int
    index: int
    rejected: bool = False
    hint_index: int = 0
    hint_term: int = 0
    lost_data: bool = False


@dataclass(slots=True)
class Heartbeat:
    """The leader's periodic message to a member.

    `committed` never exceeds the index up to which the leader knows the follower's log to match."""

    term: int
    sender: int
    recipient: int
    committed: int
    read_sequence: int = 0


@dataclass(slots=True)
class HeartbeatResponse:
    """The response to a Heartbeat.

    It echoes `read_sequence`. If a majority echoes a sequence, the leader was still leader when it sent that round of
    heartbeats.
    """

    term: int
    sender: int
    recipient: int
    read_sequence: int = 0


@dataclass(slots=True)
class SnapshotChunk:
    """Bytes [position, position + len(data)) of a snapshot. The last chunk ends at `metadata.size_bytes`."""

    term: int
    sender: int
    recipient: int
    metadata: SnapshotMetadata
    position: int
    data: bytes


@dataclass(slots=True)
class SnapshotResponse:
    """The follower has all bytes below `position` of the snapshot at `index`. The leader continues from there."""

    term: int
    sender: int
    recipient: int
    index: int
    position: int


@dataclass(slots=True)
class TimeoutNow:
    """Thesis §3.10: the recipient has the complete log and should start an election immediately."""

    term: int
    sender: int
    recipient: int


@dataclass(slots=True)
class ReadIndexRequest:
    """A follower asks the leader for the index that it must apply before a linearizable read."""

    term: int
    sender: int
    recipient: int
    read_id: int


@dataclass(slots=True)
class ReadIndexResponse:
    """The response to a ReadIndexRequest. `index` is -1 if the leader could not confirm its leadership."""

    term: int
    sender: int
    recipient: int
    read_id: int
    index: int


Message = (
    VoteRequest
    | VoteResponse
    | AppendRequest
    | AppendResponse
    | Heartbeat
    | HeartbeatResponse
    | SnapshotChunk
    | SnapshotResponse
    | TimeoutNow
    | ReadIndexRequest
    | ReadIndexResponse
)
