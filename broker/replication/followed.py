"""The state that a fetcher keeps for each partition, and the detection of partitions that make no progress."""

from __future__ import annotations

import asyncio

from millstream.broker.partition import FollowerRole, Partition
from millstream.protocol import TopicIdPartition
from millstream.protocol.messages.fetch import PartitionData
from millstream.protocol.replica_window import PAUSE, Acknowledgement

# The value of `valid_from` while a partition needs a new fetch offset. It is above every request number.
NEVER = 2**63 - 1


class Followed:
    """One partition of a fetcher, and the state of its fetches."""

    __slots__ = (
        "failures",
        "fetch_offset",
        "first_response",
        "key",
        "last_problem",
        "last_request",
        "next_offset",
        "partition",
        "problem",
        "progress",
        "retry",
        "role",
        "valid_from",
    )

    def __init__(self, partition: Partition, role: FollowerRole) -> None:
        self.partition = partition
        self.role = role
        self.key: TopicIdPartition = (partition.topic_id, partition.index)
        self.fetch_offset = -1
        # Where the log must end when the leader's next records arrive.
        self.next_offset = -1
        # Number of the request with `fetch_offset`. Responses from before it are ignored: they continue at another
        # offset, and the replica may have been removed and created again since.
        self.valid_from = NEVER
        # Number of the last request with a fetch offset or an acknowledgement of this partition.
        self.last_request = 0
        self.failures = 0
        # `problem` is the last error that was logged, so that it is not logged again. `last_problem` is the last error,
        # logged or not.
        self.problem = ""
        self.last_problem = ""
        self.retry: asyncio.TimerHandle | None = None
        # A fetch response whose first batch begins before the leader's log start offset. It is kept while this log
        # restarts at that batch, and is appended afterwards.
        self.first_response: PartitionData | None = None
        self.progress = Progress(partition)

    @property
    def is_current(self) -> bool:
        return self.partition.following is self.role

    def acknowledgement(self) -> Acknowledgement:
        partition = self.partition
        is_receiving = self.valid_from != NEVER and partition.following is self.role
        end_offset = partition.durable_end_offset if is_receiving else PAUSE
        return *self.key, end_offset, partition.log.log_start_offset, partition.readers.waiting_count > 0


class Progress:
    """Detects a stalled follower: one that lacks records and whose log does not grow."""

    __slots__ = ("_checked_end_offset", "_moved_s", "_partition", "leader_high_watermark")

    def __init__(self, partition: Partition) -> None:
        self._partition = partition
        # The leader's high watermark in its last response. -1 before the first response.
        self.leader_high_watermark = -1
        # The log end offset at the last check, and the last time at which the log grew or was not expected to grow.
        self._checked_end_offset = -1
        self._moved_s = 0.0

    @property
    def is_catching_up(self) -> bool:
        """Whether the log has grown since the last check, and still lacks committed records."""
        return 0 <= self._checked_end_offset < self._partition.log.log_end_offset < self.leader_high_watermark

    def check(self, why_waiting: str, *, now_s: float, limit_s: float) -> str:
        """Describe the stall if the log has not grown for `limit_s`. Returns "" if the partition is not stalled.

        `why_waiting` is empty if the partition has all records, or has a good reason to wait."""
        end_offset = self._partition.log.log_end_offset
        if not why_waiting or end_offset != self._checked_end_offset:
            self._checked_end_offset, self._moved_s = end_offset, now_s
            return ""
        if now_s - self._moved_s < limit_s:
            return ""
        return f"at offset {end_offset}: {why_waiting}"
