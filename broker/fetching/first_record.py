"""Makes sure that a fetch returns a record, if the log has one at or after the fetch offset.

Some clients take their next offset from the last record that they got, and not from the header of its batch. They
repeat a fetch for ever if it returns only blank batches:

- a batch that compaction has emptied,
- a batch whose records from the fetch offset on were removed by compaction,
- a transaction marker, which some clients hide, and which old message formats do not have.

A read ends at a size limit or with its segment, so it may have nothing else. The fetch then goes on to the first batch
with a record. The blank batches stay in the response, because mirrors copy and compare them. They count as a part of
the first batch, which may exceed the limits of a fetch (KIP-74).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from millstream.broker.event_loop.background import in_worker
from millstream.broker.event_loop.slices import Steps
from millstream.broker.event_loop.tasks import TaskKind, start_task
from millstream.broker.log import StoredSlice, stored_outlines
from millstream.protocol.errors import KafkaError
from millstream.protocol.messages.fetch import AbortedTransaction
from millstream.protocol.records import RECORD_BATCH_HEADER_SIZE, BatchHeader, iterate_batches, peek_batch_header

# How many headers `shows_record` reads before it leaves the question to a search.
HEADERS_MAX = 8
# One step of a search reads this many bytes.
STEP_BYTES = 16 * 1024
# After this many bytes of blank batches, a search leaves out the empty ones.
BLANK_BYTES_MAX = 1024 * 1024
# A search ends after this many bytes of markers. The client must then take its next offset from the last marker.
# Markers cannot be left out: a mirror that has copied the records of a transaction needs its end.
MARKER_BYTES_MAX = 1024 * 1024
# A response with more bytes of markers stays within its limit, because librdkafka may refuse to receive a longer one.
EXCESS_MARKER_BYTES_MAX = 64 * 1024


class Batches(NamedTuple):
    """The result of a read. `aborted` has the aborted transactions of the records, if the client needs them."""

    records: bytes | memoryview
    aborted: list[AbortedTransaction]
    next_offset: int


def shows_record(records: bytes | memoryview | StoredSlice, offset: int) -> bool:
    """Whether the first headers prove that these batches have a record at or after `offset`. Raises StorageError."""
    position = 0
    for _ in range(HEADERS_MAX):
        try:
            header = _header_at(records, position)
        except KafkaError:
            break  # the search reads through the log, which reports the damage
        if _proves_record(header, offset):
            return True
        position += header.size_bytes
        if position >= len(records):
            break
    return False


@dataclass(slots=True)
class RecordSearch:
    """The search of one fetch in one partition, from `offset` to `end_offset`.

    `read(offset, max_bytes, at_least_one_batch)` returns batches in memory. `keeps_blanks` is False for a client with
    an old message format. `max_bytes` limits this partition, and `response_bytes_max` all of them."""

    read: Callable[[int, int, bool], Steps[Batches]]
    offset: int
    end_offset: int
    max_bytes: int
    response_bytes_max: int
    at_least_one_batch: bool
    keeps_blanks: bool
    # Whether `max_bytes` has kept the search from a record. The partition must then be the first of a response.
    lacks_space: bool = False
    _blanks: bytearray = field(default_factory=bytearray)
    _marker_bytes: int = 0
    # (first offset, producer id) of the aborted transactions in all reads.
    _aborted: set[tuple[int, int]] = field(default_factory=set)

    def complete(self, first: Batches) -> Steps[Batches]:
        """Returns the batches for the response. `first` is what a plain read has found. Raises the errors of `read`."""
        is_found = yield from self._skip_blanks()
        if self.offset < first.next_offset:
            return first
        records: bytes | memoryview = b""
        if is_found:
            rest = yield from self._read(max(0, self.max_bytes - len(self._blanks)), self.at_least_one_batch)
            if self._may_add(rest.records):
                records, self.offset = rest.records, rest.next_offset
        self.lacks_space = not (records or self.at_least_one_batch) and self.offset < self.end_offset
        aborted = [
            AbortedTransaction(producer_id=producer_id, first_offset=first_offset)
            for first_offset, producer_id in sorted(self._aborted)
            if first_offset < self.offset
        ]
        return Batches(b"".join((self._blanks, records)), aborted, self.offset)

    def _skip_blanks(self) -> Steps[bool]:
        """Move `offset` past blank batches. Returns whether it has reached a batch with a record."""
        while self.offset < self.end_offset:
            records = memoryview((yield from self._read(STEP_BYTES, True)).records)
            if not records:
                break
            for position, header in iterate_batches(records):
                batch = records[position : position + header.size_bytes]
                if _has_data(header) and (yield from _has_record(batch, header, self.offset)):
                    return True
                if self.keeps_blanks and not self._keep(batch, header):
                    return False
                self.offset = header.next_offset
            yield
        return False

    def _read(self, max_bytes: int, at_least_one_batch: bool) -> Steps[Batches]:
        batches = yield from self.read(self.offset, max_bytes, at_least_one_batch)
        self._aborted.update([(each.first_offset, each.producer_id) for each in batches.aborted])
        return batches

    def _keep(self, batch: memoryview, header: BatchHeader) -> bool:
        """Add a blank batch to the response. Returns False if the response must end before it."""
        if len(self._blanks) + len(batch) > self.max_bytes and not self.at_least_one_batch:
            return False
        if not header.record_count and len(self._blanks) >= BLANK_BYTES_MAX:
            return True
        if header.is_control and header.record_count:
            self._marker_bytes += len(batch)
            if self._marker_bytes > MARKER_BYTES_MAX:
                return False
        if not self._may_add(batch):
            return False
        self._blanks += batch
        return True

    def _may_add(self, batches: bytes | memoryview) -> bool:
        is_within_limit = len(self._blanks) + len(batches) <= self.response_bytes_max
        return is_within_limit or self._marker_bytes <= EXCESS_MARKER_BYTES_MAX


def _header_at(records: bytes | memoryview | StoredSlice, position: int) -> BatchHeader:
    if isinstance(records, StoredSlice):
        header = records.without(position).read(RECORD_BATCH_HEADER_SIZE) if position else records.first_header
        return peek_batch_header(header)
    return peek_batch_header(records, position)


def _has_data(header: BatchHeader) -> bool:
    return header.record_count > 0 and not header.is_control


def _proves_record(header: BatchHeader, offset: int) -> bool:
    """Whether a data batch has more records than offsets before `offset`."""
    return header.record_count > max(0, offset - header.base_offset) and not header.is_control


def _has_record(batch: memoryview, header: BatchHeader, offset: int) -> Steps[bool]:
    if _proves_record(header, offset):
        return True
    # A thread parses the batch, because even a short one may unpack to many megabytes.
    parsing = start_task(in_worker(stored_outlines, batch, header), TaskKind.AWAITED)
    yield parsing
    try:
        return parsing.result()[-1][0] >= offset
    except KafkaError:
        return True  # as in any other read, the client finds the damage by the checksum
