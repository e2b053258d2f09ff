"""The batches that have offsets but are not written yet, and the space that the active segment has left for more.

Ordinary batches are appended here alone. One that needs a new segment, leader epoch or producer, or an error, is left
to `LogAppender`.

This module is compiled if possible, with the types in pending_batches.pxd.
"""

from __future__ import annotations

from millstream.broker.log.files.disk import Buffer
from millstream.broker.log.log_config import LONG_MAX, LogConfig
from millstream.broker.log.producers.producer_entry import BATCHES_KEPT
from millstream.broker.log.producers.producer_snapshots import ProducerSnapshots
from millstream.broker.log.segments.segment import RELATIVE_OFFSET_MAX, IndexedBatch
from millstream.checksum import crc32c
from millstream.protocol.records import (
    CHECKED_FROM,
    CONTROL_BIT,
    COPIED_BYTES_MAX,
    LOG_OVERHEAD,
    PLAIN_BATCH_BYTES_MIN,
    RECORD_BATCH_HEADER_SIZE,
    TRANSACTIONAL_BIT,
    pack_unchecked,
    read_header_fields,
    read_plain_batch,
)

# Returned by `append_plain` if the caller must use `LogAppender.append_as_leader`.
NOT_PLAIN = -1
# Differs from the leader epoch of every append.
_NO_EPOCH = -2
_UNKNOWN = -1


class PendingBatches:
    """A part of `LogAppender`. `buffers` has the bytes of `count` batches, and `end_offset` is the log end offset."""

    __slots__ = (
        "_index_interval_bytes",
        "_indexed",
        "_indexed_timestamp",
        "_last_offset_max",
        "_merged_bytes",
        "_needs_keys",
        "_newest_merged_offset",
        "_plain_batch_bytes_max",
        "_producers",
        "_timestamp_after_max_ms",
        "_unindexed_bytes",
        "buffers",
        "count",
        "end_offset",
        "leader_epoch",
        "roll_timestamp",
        "segment_bytes_left",
        "size_bytes",
    )

    def __init__(self, producers: ProducerSnapshots, end_offset: int) -> None:
        """Call `reset_limits` before the first append."""
        self._producers = producers
        self.clear(end_offset)

    def clear(self, end_offset: int, unindexed_bytes: int = _UNKNOWN) -> None:
        """`unindexed_bytes` is the distance from the last index entry of the active segment to its end."""
        self.buffers: list[Buffer] = []
        self._indexed: list[IndexedBatch] = []
        self.count = self.size_bytes = self._merged_bytes = self._indexed_timestamp = 0
        self._newest_merged_offset: int | None = None
        self._unindexed_bytes = unindexed_bytes
        self.end_offset = end_offset

    def reset_limits(self, config: LogConfig, segment_base_offset: int) -> None:
        """Let no batch fit until `LogAppender` has calculated the limits of the active segment."""
        self.segment_bytes_left = -1
        self.roll_timestamp = LONG_MAX
        self._last_offset_max = segment_base_offset + RELATIVE_OFFSET_MAX
        self._plain_batch_bytes_max, self._needs_keys = config.plain_batch_bytes_max, config.compact
        self._timestamp_after_max_ms = config.message_timestamp_after_max_ms
        self._index_interval_bytes, self._unindexed_bytes = config.index_interval_bytes, _UNKNOWN
        self.stop_plain_appends()

    def stop_plain_appends(self) -> None:
        """Decline all batches in `append_plain` until `LogAppender` has appended one and set its `leader_epoch`."""
        self.leader_epoch = _NO_EPOCH

    def fits(self, last_offset: int, size: int, timestamp: int) -> bool:
        """Whether a batch belongs in the active segment."""
        return (
            size <= self.segment_bytes_left
            and timestamp <= self.roll_timestamp
            and last_offset <= self._last_offset_max
        )

    def add(self, last_offset: int, size: int, timestamp: int, head: bytes = b"", rest: Buffer = b"") -> None:
        """Add a batch that consists of a new `head` and the `rest`. Without them, the caller adds it to `buffers`."""
        distance = self._unindexed_bytes
        if self.count and 0 <= distance <= self._index_interval_bytes:
            self._merged_bytes += size
            if timestamp > self._indexed_timestamp:
                self._indexed_timestamp, self._newest_merged_offset = timestamp, last_offset
        else:
            self.to_index().append((last_offset, size, timestamp))
            self._indexed_timestamp = timestamp
        if distance != _UNKNOWN:
            self._unindexed_bytes = size if distance > self._index_interval_bytes else distance + size
        self.count += 1
        self.size_bytes += size
        self.segment_bytes_left -= size
        self.end_offset = last_offset + 1
        if not head:
            return
        if size <= COPIED_BYTES_MAX:
            self.buffers.append(head + rest)
        else:
            self.buffers += (head, rest)

    def to_index(self) -> list[IndexedBatch]:
        """The batches for `Segment.index`. Neighbours without an index entry are merged.

        If they raise the timestamp, they count as one batch with the offset of the newest. Otherwise they count as a
        part of the batch before them."""
        if self._newest_merged_offset is not None:
            self._indexed.append((self._newest_merged_offset, self._merged_bytes, self._indexed_timestamp))
            self._merged_bytes, self._newest_merged_offset = 0, None
        elif self._merged_bytes:
            last_offset, size, timestamp = self._indexed[-1]
            self._indexed[-1] = last_offset, size + self._merged_bytes, timestamp
            self._merged_bytes = 0
        return self._indexed

    def append_plain(self, data: bytes, start: int, end: int, leader_epoch: int, now_ms: int) -> int:
        """Append `data[start:end]` as the leader, if `read_plain_batch` accepts it and it needs no special handling.

        Returns the base offset, or `NOT_PLAIN` without side effects. Hot path: runs for almost every produced batch."""
        size = end - start
        if leader_epoch != self.leader_epoch or size < PLAIN_BATCH_BYTES_MIN or size > self._plain_batch_bytes_max:
            return NOT_PLAIN
        plain = read_plain_batch(data, start, end, self._needs_keys)
        if plain is None:
            return NOT_PLAIN
        checked, crc, timestamp, producer_id, producer_epoch, sequence, last_offset_delta = plain
        base_offset = self.end_offset
        last_offset = base_offset + last_offset_delta
        # The first comparison keeps the difference within 64 bits.
        is_too_new = timestamp > now_ms and timestamp - now_ms > self._timestamp_after_max_ms
        if is_too_new or not self.fits(last_offset, size, timestamp):
            return NOT_PLAIN
        if producer_id >= 0:
            states = self._producers.states
            if states is None or not states.append_next(
                producer_id, producer_epoch, sequence, base_offset, last_offset_delta, timestamp
            ):
                return NOT_PLAIN
        head = pack_unchecked(base_offset, size - LOG_OVERHEAD, leader_epoch, 2, crc)
        self.add(last_offset, size, timestamp, head, checked)
        return base_offset

    def append_run(self, records: memoryview, start: int, latest_epoch: int) -> int:
        """Append the leader's batches from `start` on, up to the first one that needs special handling.

        Returns the position of that batch, or the end. The run stays one buffer. Hot path of followers."""
        position, end, states = start, len(records), self._producers.states
        # Small batches are read from a copy, because slices of a memoryview are slow. `at` is the position in it.
        copy, at = b"", 0
        # The producer state needs only each producer's last batches, and those that may open a transaction.
        last_positions: dict[int, list[int]] = {}
        needed: set[int] = set()
        while end - position >= RECORD_BATCH_HEADER_SIZE:
            if len(copy) - at < RECORD_BATCH_HEADER_SIZE:
                copy, at = records[position : position + COPIED_BYTES_MAX].tobytes(), 0
            header = read_header_fields(copy, at)
            base_offset, length, epoch, magic, crc, attributes, delta, _, timestamp, producer_id, _, _, _ = header
            last_offset, size = base_offset + delta, LOG_OVERHEAD + length
            if magic != 2 or not RECORD_BATCH_HEADER_SIZE <= size <= end - position:
                break
            if at + size <= len(copy):
                checksum = crc32c(copy[at + CHECKED_FROM : at + size])
            else:
                checksum = crc32c(records[position + CHECKED_FROM : position + size])
            if checksum != crc:
                break
            if base_offset < self.end_offset or epoch > latest_epoch or not self.fits(last_offset, size, timestamp):
                break
            if producer_id >= 0:
                if states is None or not states.entries or attributes & CONTROL_BIT:
                    break
                if attributes & TRANSACTIONAL_BIT:
                    needed.add(position)
                if (positions := last_positions.get(producer_id)) is None:
                    positions = last_positions[producer_id] = []
                elif len(positions) == BATCHES_KEPT:
                    del positions[0]
                positions.append(position)
            self.add(last_offset, size, timestamp)
            position, at = position + size, at + size
        if position > start:
            self.buffers.append(records[start:position])
        if states is not None and last_positions:
            for at in sorted(needed.union(*last_positions.values())):
                header = read_header_fields(records[at : at + RECORD_BATCH_HEADER_SIZE].tobytes(), 0)
                states.update(header, header[0])
        return position
