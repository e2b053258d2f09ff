"""The hot loops of log compaction: walk stored batches, map their keys, and encode the records to keep.

They create no object for a batch or record that is dropped. Values and headers are copied without being read, because
the leader has validated them. record.py describes the format.

This module is compiled if possible, with the types in filtering.pxd. As in walk.py, short numbers are read in place.
"""

from __future__ import annotations

from millstream.checksum import crc32c
from millstream.protocol.records.batch import (
    CHECKED_FROM,
    COMPRESSION_MASK,
    CONTROL_BIT,
    DELETE_HORIZON_BIT,
    LOG_APPEND_TIME_BIT,
    LOG_OVERHEAD,
    RECORD_BATCH_HEADER_SIZE,
    TRANSACTIONAL_BIT,
    BatchHeader,
    assemble,
    read_batch_header,
)
from millstream.protocol.records.compression import compress, compression_of, decompress
from millstream.protocol.records.key_table import KeyTable
from millstream.protocol.records.limits import let_other_threads_run
from millstream.protocol.records.plain_batch import COPIED_BYTES_MAX, read_header_fields
from millstream.protocol.records.varint import VARINTS, encode_varint, invalid_record

_NULL = 1  # the length -1, in its zigzag form
_VARINT_BITS, _VARINT_MASK = 32, 0xFFFF_FFFF
_VARLONG_BITS, _VARLONG_MASK = 64, 0xFFFF_FFFF_FFFF_FFFF
# Compiled code does not release the GIL by itself, so the loops let other threads run after this many records.
_UNINTERRUPTED_RECORDS = 128
_VARINTS = VARINTS


class BatchCursor:
    """Walks the batches of a segment. Its public attributes describe the current batch, as those of `BatchHeader` do.

    The methods that read records raise INVALID_RECORD if these are malformed, and BatchTooLarge."""

    def __init__(self, first_offset: int, decompressed_bytes_max: int) -> None:
        self._decompressed_bytes_max = decompressed_bytes_max
        self.next_offset = first_offset
        self.has_tombstones = False
        self._kept: list[int] = []
        self.load(b"", -1, first_offset)

    def load(self, data: bytes, leader_epoch: int, end_offset: int) -> None:
        """Continue in `data`, which begins with a batch. `end` is the position in it up to which batches were read."""
        self._data, self._leader_epoch, self._end_offset = data, leader_epoch, end_offset
        self._start = self.end = 0

    def advance(self) -> bool:
        """Move to the next batch. Returns False unless it is whole, has the right checksum and the leader epoch, and
        lies between the previous batch and the end offset."""
        data, start = self._data, self.end
        if start + RECORD_BATCH_HEADER_SIZE > len(data):
            return False
        header = read_header_fields(data, start)
        (
            base_offset, length, leader_epoch, magic, crc, attributes, last_offset_delta, base_timestamp, max_timestamp,
            producer_id, producer_epoch, _, record_count,
        ) = header  # fmt: skip
        end = start + LOG_OVERHEAD + length
        if magic != 2 or leader_epoch != self._leader_epoch or not start + RECORD_BATCH_HEADER_SIZE <= end <= len(data):
            return False
        if base_offset < self.next_offset or not 0 <= last_offset_delta < self._end_offset - base_offset:
            return False
        checked_at = start + CHECKED_FROM
        if crc != crc32c(data[checked_at:end] if length < COPIED_BYTES_MAX else memoryview(data)[checked_at:end]):
            return False
        self._start, self.end, self._attributes, self.record_count = start, end, attributes, record_count
        self.base_offset, self.last_offset = base_offset, base_offset + last_offset_delta
        self.next_offset = self.last_offset + 1
        self.base_timestamp, self.max_timestamp = base_timestamp, max_timestamp
        self.producer_id, self.producer_epoch = producer_id, producer_epoch
        self.is_compressed = attributes & COMPRESSION_MASK != 0
        self.is_transactional = attributes & TRANSACTIONAL_BIT != 0
        self.is_control = attributes & CONTROL_BIT != 0
        self.has_delete_horizon = attributes & DELETE_HORIZON_BIT != 0
        return True

    def header(self) -> BatchHeader:
        return read_batch_header(self._data, self._start)

    def unchanged(self) -> bytes:
        return self._data[self._start : self.end]

    def map_keys(self, table: KeyTable, only_tombstones: bool) -> None:
        """Put the offset of each record that has a key into `table`."""
        self._begin_records()
        while self._next_record():
            if self._key_at >= 0 and (self._is_tombstone or not only_tombstones):
                table.put(self._block, self._key_at, self._key_end, self.base_offset + self._delta)

    def select_latest(self, table: KeyTable, drops_tombstones: bool) -> int:
        """Select the records that have a key, and for which `table` has no later record. Returns their number.

        `drops_tombstones` leaves out those that are in `table`. `has_tombstones` says whether any was selected."""
        self._begin_records()
        while self._next_record():
            if self._key_at < 0:
                continue
            order = table.compare(self._block, self._key_at, self._key_end, self.base_offset + self._delta)
            if order < 0 or (order == 0 and not (drops_tombstones and self._is_tombstone)):
                self._kept.append(self._record_at)
                self.has_tombstones |= self._is_tombstone
        return len(self._kept)

    def select_all(self) -> None:
        self._begin_records()
        while self._next_record():
            self._kept.append(self._record_at)

    def filtered(self, delete_horizon_ms: int | None) -> bytes:
        """The batch with the selected records, at least one. Its offsets do not change, but `max_timestamp` may."""
        attributes = self._attributes & (COMPRESSION_MASK | LOG_APPEND_TIME_BIT | TRANSACTIONAL_BIT | CONTROL_BIT)
        header = self.header()
        old_base = header.first_timestamp
        if delete_horizon_ms is None:
            new_base = old_base + self._read_timestamp_delta(self._kept[0])
        else:
            attributes, new_base = attributes | DELETE_HORIZON_BIT, delete_horizon_ms
        records, max_delta = self._join_selected(old_base - new_base)
        # Compiled, a timestamp beyond 64 bits would raise another error.
        if not -(2**63) <= min(new_base, old_base + max_delta) <= old_base + max_delta < 2**63:
            raise invalid_record("a timestamp has more than 64 bits")
        self.max_timestamp = old_base + max_delta
        fields = *header[:5], attributes, header[6], new_base, self.max_timestamp, *header[9:12], len(self._kept)
        return assemble(fields, compress(header.compression, records) if self.is_compressed else records)

    def _join_selected(self, shift_ms: int) -> tuple[bytes, int]:
        """Encode the selected records, adding `shift_ms` to their timestamp deltas. Also returns the highest old one.

        Neighbours that do not change are copied in one piece."""
        block, parts = self._block, []
        is_copied = not shift_ms and not self._attributes & LOG_APPEND_TIME_BIT
        max_delta = self._read_timestamp_delta(self._kept[0])
        piece_at = piece_end = 0
        for index, record_at in enumerate(self._kept, 1):
            delta = self._read_timestamp_delta(record_at)
            max_delta = delta if delta > max_delta else max_delta
            if not is_copied or record_at != piece_end:
                parts.append(block[piece_at:piece_end])
                piece_at = record_at
            if not is_copied:
                piece_at, encoded = self._offset_at, _varint(shift_ms + delta)
                parts += (_varint(1 + len(encoded) + self._record_end - piece_at), b"\0", encoded)
            piece_end = self._record_end
            if not index % _UNINTERRUPTED_RECORDS:
                let_other_threads_run()
        parts.append(block[piece_at:piece_end])
        return b"".join(parts), max_delta

    def _read_timestamp_delta(self, record_at: int) -> int:
        """Read the start of a record again. With LogAppendTime, the stored delta means nothing."""
        size, at = _read_zigzag(self._block, record_at, _VARINT_BITS)
        self._record_end = at + (size >> 1)
        zigzag, self._offset_at = _read_zigzag(self._block, at + 1, _VARLONG_BITS)
        if self._attributes & LOG_APPEND_TIME_BIT:
            return 0
        half = zigzag >> 1
        return -half - 1 if zigzag & 1 else half

    def _begin_records(self) -> None:
        at = self._start + RECORD_BATCH_HEADER_SIZE
        if self.is_compressed:
            codec, packed = compression_of(self._attributes), memoryview(self._data)[at : self.end]
            self._block = decompress(codec, packed, decompressed_bytes_max=self._decompressed_bytes_max)
            self._record_end, self._block_end = 0, len(self._block)
        else:
            self._block, self._record_end, self._block_end = self._data, at, self.end
        self._records_left, self._delta, self._last_delta = self.record_count, -1, self.last_offset - self.base_offset
        self._kept.clear()
        self.has_tombstones = False

    def _next_record(self) -> bool:
        """Read the next record up to its value. Returns False if none is left."""
        # Hot path: twice for each record. `at` never moves back, and a record has at least seven bytes.
        data, at, left = self._block, self._record_end, self._records_left - 1
        if left < 0 or at + 7 > self._block_end:
            if self._records_left or at != self._block_end:
                raise invalid_record(f"a batch does not consist of {self.record_count} records")
            return False
        self._record_at, self._records_left = at, left
        if left and not left % _UNINTERRUPTED_RECORDS:
            let_other_threads_run()

        size = data[at]
        if size < 128:
            at += 1
        elif data[at + 1] < 128:
            size, at = size + data[at + 1] * 128 - 128, at + 2
        else:
            size, at = _read_zigzag(data, at, _VARINT_BITS)
        end = self._record_end = at + (size >> 1)
        if size & 1 or not at + 6 <= end <= self._block_end:
            raise invalid_record("a record does not fit its batch")
        at += 2  # the attributes, and the first byte of the timestamp
        if data[at - 1] > 127:
            _, at = _read_zigzag(data, at - 1, _VARLONG_BITS)
            if at + 4 > end:
                raise invalid_record("a timestamp does not fit its record")

        number = data[at]
        if number < 128:
            at += 1
        elif data[at + 1] < 128:
            number, at = number + data[at + 1] * 128 - 128, at + 2
        else:
            number, at = _read_zigzag(data, at, _VARINT_BITS)
        delta = number >> 1
        if number & 1 or at >= end or not self._delta < delta <= self._last_delta:
            raise invalid_record("the offsets of a batch are out of order")
        self._delta = delta

        number = data[at]
        if number < 128:
            at += 1
        else:
            number, at = _read_zigzag(data, at, _VARINT_BITS)
        self._key_at = -1 if number == _NULL else at
        at = self._key_end = at + (number >> 1)
        if at >= end or (number & 1 and number != _NULL):
            raise invalid_record("a key does not fit its record")

        number = data[at]
        if number == 128 + _NULL:  # a number may be padded
            number, _ = _read_zigzag(data, at, _VARINT_BITS)
        self._is_tombstone = number == _NULL
        return True


def _read_zigzag(data: bytes, at: int, bits: int) -> tuple[int, int]:
    """Read a number. Returns its lowest `bits` bits, and the next position."""
    zigzag = shift = 0
    while shift < bits and at < len(data):
        byte = data[at]
        at += 1
        if byte < 128 and not shift:
            return byte, at
        zigzag |= (byte & 127) << shift
        if byte < 128:
            return zigzag & (_VARINT_MASK if bits == _VARINT_BITS else _VARLONG_MASK), at
        shift += 7
    raise invalid_record("a varint has no end")


def _varint(value: int) -> bytes:
    return _VARINTS[value] if 0 <= value < len(_VARINTS) else encode_varint(value)
