"""The interface between the metadata log and the code that proposes changes, and the settings of the log."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from millstream.broker.metadata import MetadataPublisher, MetadataRecord
from millstream.raft import NO_DIRECTORY, Configuration, RaftConfig
from millstream.wal import JournalLimits

# A snapshot is taken whenever the log has grown by this size. A start replays at most twice as many bytes.
SNAPSHOT_INTERVAL_BYTES = 4 << 20
# The maximum number of uncommitted metadata changes. It is reached only if the disks or the network are too slow.
PROPOSALS_MAX = 10_000

LIMITS = JournalLimits(
    commit_bytes_max=1 << 20, commit_entries_max=4096, segment_bytes=SNAPSHOT_INTERVAL_BYTES, spare_segments_max=1
)
# A node whose disk hangs acknowledges nothing. It still receives this many changes of the metadata.
UNACKNOWLEDGED_APPENDS_MAX = 512


@dataclass(frozen=True, slots=True)
class QuorumSettings:
    """The settings of the metadata log.

    `bootstrap` is the quorum according to the node's configuration. It applies until the log has a configuration."""

    bootstrap: Configuration
    directory_id: bytes = NO_DIRECTORY
    # Whether this node may vote with an empty log. False if it has lost the log of a cluster, and with it its votes.
    may_begin_cluster: bool = True
    tick_ms: int = 50
    heartbeat_ticks: int = 2
    # A leader is replaced after sending nothing for this long, or for up to twice as long.
    election_timeout_ms: int = 1000
    snapshot_interval_bytes: int = SNAPSHOT_INTERVAL_BYTES
    proposals_max: int = PROPOSALS_MAX
    limits: JournalLimits = LIMITS

    def raft_config(self, node_id: int) -> RaftConfig:
        return RaftConfig(
            node_id=node_id,
            directory_id=self.directory_id,
            election_ticks=max(2 * self.heartbeat_ticks, self.election_timeout_ms // self.tick_ms),
            heartbeat_ticks=self.heartbeat_ticks,
            proposals_pending_max=self.proposals_max,
            inflight_messages_max=UNACKNOWLEDGED_APPENDS_MAX,
        )


class Quorum(Protocol):
    """The metadata log, as the code that proposes changes sees it. Called from the event-loop thread only."""

    @property
    def is_leader(self) -> bool:
        """Whether this node is the active controller: it leads, and its image has everything that was committed."""
        ...

    @property
    def leader_id(self) -> int | None:
        """The active controller. None while there is none."""
        ...

    def require_leader(self) -> None:
        """Raise KafkaError if this node is not the active controller. `propose` would raise the same error."""
        ...

    async def start(self, publisher: MetadataPublisher) -> None:
        """Join the quorum. If this node is the only voter, the whole log is applied when this returns.

        Raises wal.StorageError or UnknownMetadata if the log cannot be read.
        """
        ...

    async def stop(self) -> None:
        """Wait for pending proposals, then close the log."""
        ...

    def propose(self, records: Sequence[MetadataRecord]) -> asyncio.Future[None]:
        """Append `records` to the log as one entry, which is applied as a whole.

        When this returns, the position of the entry in the log is fixed. The future completes after the entry was
        applied to this broker's image. It fails with KafkaError KAFKA_STORAGE_ERROR or NOT_CONTROLLER, and then the
        entry may still be applied. The future is shared: await it through `shared`.

        Raises KafkaError if the records cannot be appended: NOT_CONTROLLER, KAFKA_STORAGE_ERROR, or REQUEST_TIMED_OUT
        if too many proposals are pending.
        """
        ...
