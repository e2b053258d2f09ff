"""Writes the appended records of a partition to its segment and to the journal.

`write_out` runs at the end of an event-loop iteration. The journal later reports that the records are durable.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from functools import partial
from typing import Protocol

from millstream.broker.config.definition import LONG_MAX
from millstream.broker.durability import Committer, Durability, Reference
from millstream.broker.event_loop.callbacks import ignore
from millstream.broker.log import PartitionLog, journal_entries
from millstream.broker.partition.committed_bytes import CommittedBytes
from millstream.broker.platform.disk_estimate import REQUEST_BYTES_MIN
from millstream.wal import StorageError

logger = logging.getLogger(__name__)


class WriterHost(Protocol):
    """The interface through which a `RecordWriter` reaches the node's journal."""

    @property
    def durability(self) -> Durability: ...

    def references(self) -> Committer | None:
        """Returns the committer for SYNCED entries, which only refer to records in the segments.

        None if the journal must have the records themselves."""


class RecordWriter:
    """Owns the durable end of the log, and counts its written and committed bytes.

    `on_durable` is called when `durable_end_offset` has moved."""

    __slots__ = (
        "_host",
        "_journalled_end_offset",
        "_log",
        "_on_durable",
        "_refusal",
        "_truncation_count",
        "_unflushed_records",
        "_unwritten_bytes",
        "_unwritten_since",
        "committed_bytes",
        "durable_end_offset",
    )

    def __init__(self, log: PartitionLog, host: WriterHost, on_durable: Callable[[], None]) -> None:
        self._log = log
        self._host = host
        self._on_durable = on_durable
        # The offset up to which the log is durable. After recovery, that is its whole length.
        self.durable_end_offset = log.log_end_offset
        # The end offset of the records that were passed to the journal. They may not be durable yet.
        self._journalled_end_offset = log.log_end_offset
        # Number of truncations. The journal's confirmation of an entry from before a truncation is ignored.
        self._truncation_count = 0
        # Why the disk refused the last write. Logged when it changes, not for each request.
        self._refusal = ""
        # Records since the last sync that `flush.messages` required.
        self._unflushed_records = 0
        # Bytes since the last request for a write-back, and `Volume.committed_bytes` at that time.
        self._unwritten_bytes = 0
        self._unwritten_since = log.disk.volume.committed_bytes
        self.committed_bytes = CommittedBytes()

    def write_out(self) -> bool:
        """Write the appended records to the segment and the journal.

        Returns whether there was anything to write. Raises StorageError if the write failed: the log has then dropped
        the records."""
        log = self._log
        entry = log.write_out_entry()
        if entry:
            start_offset, end_offset = self._journalled_end_offset, log.appender.written_end_offset
            truncation_count = self._truncation_count
            size_bytes = -journal_entries.APPEND_HEADER_BYTES
            for part in entry:
                size_bytes += len(part)
            self.committed_bytes.written(start_offset, end_offset, size_bytes)
            self._journalled_end_offset = end_offset

            def on_durable() -> None:
                if truncation_count == self._truncation_count:
                    self.durable_end_offset = end_offset
                    self._on_durable()

            record_count = end_offset - start_offset if end_offset > start_offset else 1
            durability = self._host.durability
            durability.append(journal_entries.APPEND, entry, on_durable, record_count=record_count, source=self)
            if log.config.has_flush_limit:
                self._apply_flush_limits(record_count)
            self._unwritten_bytes += size_bytes
            if self._unwritten_bytes >= REQUEST_BYTES_MIN:
                self._write_back_if_due()
        if self._refusal and not log.is_closed:
            self._refusal = ""
            logger.warning("%s accepts writes again", log)
        return len(entry) > 0

    def _write_back_if_due(self) -> None:
        log, volume = self._log, self._log.disk.volume
        committed_bytes = volume.committed_bytes
        bytes_min = volume.write_back_bytes_min(committed_bytes - self._unwritten_since)
        if self._unwritten_bytes >= bytes_min:
            self._unwritten_bytes, self._unwritten_since = 0, committed_bytes
            self._host.durability.write_back(log, partial(log.prepare_write_back, bytes_min))

    def _apply_flush_limits(self, record_count: int) -> None:
        """As in Kafka, the write that reaches `flush.messages` is synced before it is acknowledged."""
        log = self._log
        self._unflushed_records += record_count
        if self._unflushed_records >= log.config.flush_messages:
            self._unflushed_records = 0
            self._host.durability.sync_within(0, log.prepare_sync)
        elif log.config.flush_ms < LONG_MAX:
            self._host.durability.sync_within(log.config.flush_ms, log.prepare_sync)

    def reference(self) -> Reference | None:
        """See `RecordSource`, and `log/segments/synced_entries.py`."""
        synced = None if self._host.references() is None else self._log.synced_entry()
        return None if synced is None else Reference(journal_entries.SYNCED, *synced)

    def unwritten_bytes(self) -> int:
        """See `RecordSource`."""
        log = self._log
        return log.disk.unwritten_bytes(log.active.log_path) if log.is_open else 0

    def write_failed(self, error: StorageError) -> None:
        """Handle an error of `write_out`. Logs it, unless the previous write failed the same way."""
        self.committed_bytes.forget()
        if str(error) == self._refusal:
            return
        self._refusal = str(error)
        if self._log.is_open:
            logger.error("%s refuses writes until its disk accepts one: %s", self._log, error)

    def close(self) -> None:
        self._on_durable = ignore

    def truncation_begins(self) -> None:
        self._truncation_count += 1

    def log_truncated(self) -> None:
        self.committed_bytes.forget()
        self.durable_end_offset = self._journalled_end_offset = self._log.log_end_offset
