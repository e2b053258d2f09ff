"""Turns the answer of a source into the pieces that its copy appends. Batches stay as they are, with two exceptions:

- Messages of a release before Kafka 0.11 become batches of today.
- A source that builds its batches for each fetch can send one that begins with records which the copy has. They are cut
  off.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from millstream.broker.client.consumer import DECOMPRESSED_BYTES_MAX, complete_batches
from millstream.protocol import KafkaError
from millstream.protocol.records import (
    build_batch,
    is_legacy,
    read_batch_header,
    read_message_set,
    read_records,
    verify_crc,
)

# The limits of a piece: the batches that the event loop appends at once before it serves other clients.
PIECE_BYTES_MAX = 256 * 1024
PIECE_BATCHES_MAX = 200


class Pieces(NamedTuple):
    """The batches of one fetch response, divided into pieces that are appended one at a time.

    Each piece is its first offset and some whole batches. `overlaps` is true if the first batch began with records that
    the copy already has, which were cut off."""

    pieces: list[tuple[int, memoryview]]
    next_offset: int
    overlaps: bool


def pieces_of(records: memoryview, offset: int, copied_end: int) -> Pieces:
    """Divide the batches of a fetch response into pieces to append. Raises KafkaError if the first batch is damaged.

    `offset` is the fetch offset: batches that lie before it are dropped. `copied_end` is the end offset of the copy: a
    batch that begins before it is trimmed. An incomplete last batch is left for the next fetch."""
    pieces: list[tuple[int, memoryview]] = []
    start, last_end, first_offset, count, overlaps = 0, 0, -1, 0, False
    for position, end, base_offset, next_offset in _batches(records):
        is_plain = next_offset > offset and base_offset >= copied_end and not is_legacy(records, position)
        if count and (not is_plain or last_end - start >= PIECE_BYTES_MAX or count >= PIECE_BATCHES_MAX):
            pieces.append((first_offset, records[start:last_end]))
            count = 0
        if is_plain:
            if not count:
                start, first_offset = position, base_offset
            count, last_end = count + 1, end
        elif next_offset > offset:
            overlaps |= base_offset < copied_end
            pieces += _rebuilt(records[position:end], max(base_offset, copied_end))
        if next_offset > offset:
            offset = copied_end = next_offset
    if count:
        pieces.append((first_offset, records[start:last_end]))
    return Pieces(pieces, offset, overlaps)


def _batches(records: memoryview) -> Iterator[tuple[int, int, int, int]]:
    """Yields start, end, base offset and next offset of each complete batch, up to a damaged one."""
    for position, end in complete_batches(records):
        try:
            if is_legacy(records, position):
                found = read_message_set(records[position:end], decompressed_bytes_max=DECOMPRESSED_BYTES_MAX).records
                offsets = found[0].offset, found[-1].offset + 1
            else:
                header = read_batch_header(records, position)
                verify_crc(records, position, header)
                offsets = header.base_offset, header.next_offset
        except KafkaError:
            if position:
                # The next fetch begins with the damaged batch, and raises the error then.
                return
            raise
        yield position, end, *offsets


def _rebuilt(batch: memoryview, first_offset: int) -> list[tuple[int, memoryview]]:
    """Rebuild a batch in record format v2, with only the records from `first_offset` on. Empty if there are none."""
    if is_legacy(batch, 0):
        messages = read_message_set(batch, decompressed_bytes_max=DECOMPRESSED_BYTES_MAX)
        records = [each for each in messages.records if each.offset >= first_offset]
        built = build_batch(records, base_offset=first_offset, compression=messages.compression)
        return [(first_offset, memoryview(built))]
    header = read_batch_header(batch)
    found = read_records(batch, 0, header, decompressed_bytes_max=DECOMPRESSED_BYTES_MAX)
    records = [each for each in found if each.offset >= first_offset]
    if not records:
        return []
    skipped = header._replace(last_offset_delta=first_offset - header.base_offset)
    built = build_batch(
        records,
        base_offset=first_offset,
        last_offset=header.last_offset,
        partition_leader_epoch=header.partition_leader_epoch,
        compression=header.compression,
        log_append_time_ms=header.max_timestamp if header.is_log_append_time else None,
        producer_id=header.producer_id,
        producer_epoch=header.producer_epoch,
        base_sequence=skipped.last_sequence,
        transactional=header.is_transactional,
    )
    return [(first_offset, memoryview(built))]
