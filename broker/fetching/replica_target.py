"""One partition in the fetch session of a follower: what the leader has sent, and what the follower has acknowledged.

A fetch offset sets the position, and acknowledges all records below it. Each response with records moves the position
to their end. A partition is *paused* until its next fetch offset after an error, a divergence or a follower's PAUSE. In
a session without a window, it is also paused after each response with records.
"""

from __future__ import annotations

from collections import deque
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple, cast

from millstream.broker.log import ColdRead
from millstream.broker.partition import Partition
from millstream.broker.partition.truncation import diverging_epoch, replica_divergence
from millstream.protocol.errors import ErrorCode, KafkaError
from millstream.protocol.messages.fetch import FetchPartition, PartitionData
from millstream.protocol.replica_window import HighWatermark

UNKNOWN_HIGH_WATERMARK = 2**63 - 1
# A batch of this size that exceeds the limit of a fetch is sent from its file, so that each follower needs no copy.
STORED_BATCH_BYTES_MIN = 4 * 1024 * 1024
# The window of one partition, in multiples of `replica.fetch.max.bytes`: one response can travel while the follower
# syncs another. With more, a partition's backlog would delay the others on a slow link.
PARTITION_WINDOW_RESPONSES = 2


class Follower(NamedTuple):
    """The follower that fetches: a broker, and the epoch of its current run."""

    node_id: int
    broker_epoch: int


@dataclass(slots=True)
class Window:
    """The unacknowledged bytes of all partitions of a session. It `is_offered` if the follower's fetches overlap."""

    is_offered: bool = False
    used_bytes: int = 0
    # Those of the next response. Without `is_offered`, each needs a whole `PartitionData`.
    high_watermarks: list[HighWatermark] = field(default_factory=list)


class ReplicaTarget:
    """What the follower has on its disk is in `FollowerProgress`, because a partition can change its session."""

    __slots__ = (
        "_has_stale_role",
        "_is_compared",
        "_is_paused",
        "_sent_high_watermark",
        "_sent_start_offset",
        "_unacknowledged",
        "_unacknowledged_bytes",
        "_window",
        "cold",
        "has_consumers",
        "may_send",
        "next_offset",
        "partition",
        "request",
    )

    def __init__(self, partition: Partition, window: Window) -> None:
        self._window = window
        self.partition = partition
        self.request = FetchPartition()
        self.next_offset = 0
        self._is_paused = False
        # False while the partition is paused, or its window is full.
        self.may_send = True
        # Whether a read has found that the follower's log is a prefix of this one.
        self._is_compared = False
        # True if this node's leadership ended after the follower's last fetch offset. Reads fail until the next one.
        self._has_stale_role = False
        # High watermark and log start offset that the follower already knows.
        self._sent_high_watermark = self._sent_start_offset = -1
        # The first offset and the size of each unacknowledged response. None saves idle partitions the memory.
        self._unacknowledged: deque[tuple[int, int]] | None = None
        self._unacknowledged_bytes = 0
        # Whether consumers waited at the follower at its last acknowledgement (KIP-392).
        self.has_consumers = False
        # Set while the next records are not in the page cache.
        self.cold: ColdRead | None = None

    @property
    def is_awaited(self) -> bool:
        """Whether a client or a handover may wait for the follower, or the follower must learn of an error."""
        role = self.partition.leading
        if role is None or role.is_provisional:
            return True
        return bool(role.committed) or self.has_consumers or self.partition.readers.was_watched

    @property
    def offers_to_lead(self) -> bool:
        """Whether the follower has committed records after its fetch offset, see `controller/lost_replicas.py`."""
        return self.request.fetch_offset < self.request.high_watermark < UNKNOWN_HIGH_WATERMARK

    def role_ended(self) -> None:
        self._begin_again()
        self._has_stale_role = True

    # --- from the follower ---------------------------------------------------------------------------------------

    def requested(self, request: FetchPartition) -> bool:
        """Continue at a fetch offset. Returns whether it acknowledges all records below it. Raises KafkaError."""
        self._begin_again()
        self.request, self.next_offset, self._has_stale_role = request, request.fetch_offset, False
        if request.high_watermark != UNKNOWN_HIGH_WATERMARK:
            self._sent_high_watermark, self._sent_start_offset = request.high_watermark, request.log_start_offset
        partition = self.partition
        if (
            partition.check_leader(request.current_leader_epoch)
            or diverging_epoch(partition, request.last_fetched_epoch, request.fetch_offset).epoch != -1
        ):
            return False
        if request.fetch_offset <= partition.log.appender.journalled_end_offset:
            return True
        if request.last_fetched_epoch >= 0:
            # This node was elected while it was writing fetched records. The follower must keep its copy, and retry.
            raise KafkaError(ErrorCode.OFFSET_NOT_AVAILABLE)
        return False

    def acknowledged(self, end_offset: int, has_consumers: bool) -> bool:
        """Free the window below `end_offset`. Returns whether the acknowledgement counts. Raises KafkaError."""
        if error := self.partition.check_leader(self.request.current_leader_epoch):
            raise KafkaError(error)
        if not self._is_compared:
            return False  # this node has resigned in between, and the next response says so
        if end_offset > self.next_offset:
            raise KafkaError(ErrorCode.INVALID_REQUEST, f"offset {end_offset} was not sent")
        self.has_consumers = has_consumers
        responses, size_bytes = self._unacknowledged, 0
        while responses and responses[0][0] < end_offset:
            size_bytes += responses.popleft()[1]
        self._use_window(-size_bytes)
        return True

    def pause(self) -> None:
        self._is_paused = True
        self._use_window(-self._unacknowledged_bytes)

    def _begin_again(self) -> None:
        self._is_paused = self._is_compared = False
        self._use_window(-self._unacknowledged_bytes)

    def _use_window(self, size_bytes: int) -> None:
        self._window.used_bytes += size_bytes
        used_bytes = self._unacknowledged_bytes = self._unacknowledged_bytes + size_bytes
        if used_bytes:
            self.may_send = used_bytes < PARTITION_WINDOW_RESPONSES * self.request.partition_max_bytes
        else:
            self.may_send, self._unacknowledged = not self._is_paused, None

    # --- responses -----------------------------------------------------------------------------------------------

    def read(self, max_bytes: int, at_least_one_batch: bool) -> PartitionData | None:
        """Return the partition's part of the response. Raises NotCached.

        None if there is nothing new, or only a high watermark that is now in the window's list."""
        partition, request, offset = self.partition, self.request, self.next_offset
        role, log, window = partition.leading, partition.log, self._window
        error = partition.check_leader(request.current_leader_epoch)
        if error or role is None or self._has_stale_role:
            return self._refusal(error or ErrorCode.NOT_LEADER_OR_FOLLOWER)
        records: bytes | memoryview = b""
        high_watermark, start_offset = role.committed.progress, log.log_start_offset
        try:
            if not self._is_compared:
                diverging = replica_divergence(partition, request.last_fetched_epoch, offset)
                if diverging.end_offset != -1:
                    data = self._refusal(ErrorCode.NONE, high_watermark, start_offset)
                    data.diverging_epoch = diverging
                    return data
                self._is_compared = True
            if offset != log.appender.journalled_end_offset:
                records = self._read_log(min(max_bytes, request.partition_max_bytes), at_least_one_batch)
        except KafkaError as failure:
            is_tiered = failure.code is ErrorCode.OFFSET_OUT_OF_RANGE and _is_tiered(partition, offset)
            error = ErrorCode.OFFSET_MOVED_TO_TIERED_STORAGE if is_tiered else failure.code
            return self._refusal(error, high_watermark, start_offset)
        if records and window.is_offered:
            self._unacknowledged = self._unacknowledged or deque()
            self._unacknowledged.append((offset, len(records)))
            self._use_window(len(records))
        elif records:
            self.pause()
        elif start_offset == self._sent_start_offset:
            if high_watermark == self._sent_high_watermark:
                return None
            if window.is_offered:
                window.high_watermarks.append((partition.topic_id, partition.index, high_watermark))
                self._sent_high_watermark = high_watermark
                return None
        return self._data(records, high_watermark, start_offset)

    def _refusal(self, error: ErrorCode, high_watermark: int = -1, start_offset: int = -1) -> PartitionData:
        self.pause()
        data = self._data(b"", high_watermark, start_offset)
        data.error_code = error
        return data

    def _data(self, records: bytes | memoryview, high_watermark: int, start_offset: int) -> PartitionData:
        data = PartitionData()  # keyword arguments would cost as much again
        data.partition_index, data.records = self.request.partition, records
        data.high_watermark = self._sent_high_watermark = high_watermark
        data.log_start_offset = self._sent_start_offset = start_offset
        return data

    def _read_log(self, max_bytes: int, at_least_one_batch: bool) -> bytes | memoryview:
        """Read at `next_offset`, and move it to the end of the result."""
        log, offset, read = self.partition.log, self.next_offset, self.partition.read_as_replica
        end_offset = log.appender.journalled_end_offset
        if (newest := log.read_newest(offset, end_offset, max_bytes)) is not None:
            self.next_offset = end_offset
            return newest
        cold = self.cold = self.cold or ColdRead()
        stored_min = max(STORED_BATCH_BYTES_MIN, max_bytes + 1)
        found = cold.attempt(
            log.disk,
            partial(
                read, offset, max_bytes=max_bytes, at_least_one_batch=at_least_one_batch, stored_bytes_min=stored_min
            ),
        )
        self.cold, self.next_offset = None, found.end_offset
        return found.records if found.stored is None else cast("memoryview", found.stored)


def _is_tiered(partition: Partition, offset: int) -> bool:
    """Whether the partition has older records only in object storage, and `offset` is below the local log's start."""
    return partition.log_start_offset < partition.log.log_start_offset > offset
