"""Passes the written records of a partition to the journal, and asks for their write-back and for timed syncs."""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial

from millstream.broker.config.definition import LONG_MAX
from millstream.broker.durability import Committer, Durability, Reference
from millstream.broker.log import PartitionLog
from millstream.broker.log.files.journal_entries import APPEND, SYNCED, encode_append_header
from millstream.broker.platform.disk_estimate import REQUEST_BYTES_MIN
from millstream.wal import Buffer, StorageError

logger = logging.getLogger(__name__)

# Whether a write-back is due is checked once for this many written bytes.
CHECKED_BYTES = 4096


class RecordWriter:
    """The `RecordSource` of one log."""

    __slots__ = (
        "_check_at_bytes",
        "_durability",
        "_log",
        "_references",
        "_refusal",
        "_unflushed_records",
        "_unwritten_bytes",
        "_unwritten_since",
    )

    def __init__(self, log: PartitionLog, durability: Durability, references: Callable[[], Committer | None]) -> None:
        self._log = log
        self._durability = durability
        self._references = references
        # Why the disk refused the last write. Logged when it changes, not for each request.
        self._refusal = ""
        # Records since the last sync that `flush.messages` required.
        self._unflushed_records = 0
        # Bytes since the last request for a write-back, and `Volume.committed_bytes` at that time.
        self._unwritten_bytes, self._check_at_bytes = 0, REQUEST_BYTES_MIN
        self._unwritten_since = log.disk.volume.committed_bytes

    def journal(self, buffers: list[Buffer], start_offset: int, on_durable: Callable[[], None]) -> int:
        """Append the entry for a result of `LogAppender.write_out`. Returns the size of its records.

        Raises StorageError if the journal has failed."""
        log, size_bytes = self._log, 0
        for buffer in buffers:
            size_bytes += len(buffer)
        count = log.appender.journalled_end_offset - start_offset or 1
        header = encode_append_header(log.topic_id, log.partition, log.leader_epochs.latest, start_offset)
        self._durability.append(APPEND, [header, *buffers], on_durable, count, self)
        if log.config.has_flush_limit:
            self._apply_flush_limits(count)
        self._unwritten_bytes += size_bytes
        if self._unwritten_bytes >= self._check_at_bytes:
            self._write_back_if_due()
        if self._refusal:
            self._refusal = ""
            logger.warning("%s accepts writes again", log)
        return size_bytes

    def _write_back_if_due(self) -> None:
        log, volume = self._log, self._log.disk.volume
        committed_bytes = volume.committed_bytes
        bytes_min = volume.write_back_bytes_min(committed_bytes - self._unwritten_since)
        if self._unwritten_bytes >= bytes_min:
            self._unwritten_bytes, self._unwritten_since = 0, committed_bytes
            self._durability.write_back(self, partial(log.prepare_write_back, bytes_min))
        self._check_at_bytes = max(self._unwritten_bytes + CHECKED_BYTES, REQUEST_BYTES_MIN)

    def _apply_flush_limits(self, record_count: int) -> None:
        """As in Kafka, the write that reaches `flush.messages` is synced before it is acknowledged."""
        log = self._log
        self._unflushed_records += record_count
        if self._unflushed_records >= log.config.flush_messages:
            self._unflushed_records = 0
            self._durability.sync_within(0, log.prepare_sync)
        elif log.config.flush_ms < LONG_MAX:
            self._durability.sync_within(log.config.flush_ms, log.prepare_sync)

    def reference(self) -> Reference | None:
        """See `RecordSource`, and `log/segments/synced_entries.py`."""
        synced = None if self._references() is None else self._log.synced_entry()
        if synced is None:
            return None
        # The sync leaves nothing for a write-back.
        self._unwritten_bytes, self._check_at_bytes = 0, REQUEST_BYTES_MIN
        self._unwritten_since = self._log.disk.volume.committed_bytes
        return Reference(SYNCED, *synced)

    def unwritten_bytes(self) -> int:
        """See `RecordSource`."""
        log = self._log
        return log.disk.unwritten_bytes(log.active.log_path) if log.is_open else 0

    def write_failed(self, error: StorageError) -> None:
        """Log the error, unless the previous write failed the same way."""
        if str(error) != self._refusal and self._log.is_open:
            logger.error("%s refuses writes until its disk accepts one: %s", self._log, error)
        self._refusal = str(error)
