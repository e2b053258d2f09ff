"""All that a log derives from its batches agrees with them: ages, searches, epochs, transactions and producers.

The judge reads the segment files from their first byte, and uses no index.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from millstream.broker.log import PartitionLog
from millstream.protocol.records import (
    BatchHeader,
    ControlType,
    Record,
    iterate_batches,
    read_control_type,
    read_records,
    verify_crc,
)

RULE = "derived state agrees with the batches"
SEARCHES_MAX = 12


class StoredBatch(NamedTuple):
    """`records` are those from the log start offset on."""

    header: BatchHeader
    records: list[Record]
    marker: ControlType | None


def check_derived_state(log: PartitionLog) -> list[StoredBatch]:
    """Returns the batches. Nothing may be pending. Raises AssertionError, and KafkaError if a batch is damaged."""
    batches = list(_stored_batches(log))
    for judge in (_ages, _searches, _epochs, _transactions, _producers):
        for what, found, expected in judge(log, batches):
            assert found == expected, f"{RULE}: {what} of {log} is {found}, not {expected}"
    return batches


def outcomes_of(batches: list[StoredBatch]) -> dict[int, ControlType | None]:
    """How the transaction of each transactional batch has ended, by base offset. None if it is open."""
    outcomes, next_markers = {}, {}
    for header, _, marker in reversed(batches):
        if marker is not None:
            next_markers[header.producer_id] = marker
        elif header.is_transactional and not header.is_control:
            outcomes[header.base_offset] = next_markers.get(header.producer_id)
    return outcomes


def batches_in(data: bytes, start_offset: int = 0) -> Iterator[StoredBatch]:
    for position, header in iterate_batches(data):
        verify_crc(data, position, header)
        records = read_records(data, position, header, decompressed_bytes_max=1 << 24) if header.record_count else []
        marker = read_control_type(data, position, header) if records and header.is_control else None
        yield StoredBatch(header, [each for each in records if each.offset >= start_offset], marker)


def _stored_batches(log):
    for segment in log.segments:
        yield from batches_in(log.disk.read_all(segment.log_path), log.log_start_offset)


# Each judge yields what it compares, the answer of the log, and the right one.


def _ages(log, batches):
    newest = [-1] * len(log.segments)
    for header, _, _ in batches:
        index = log.segments.index_of(header.base_offset)
        newest[index] = max(newest[index], header.max_timestamp)
    for segment, timestamp in zip(log.segments, newest, strict=True):
        yield f"the largest timestamp of segment {segment.base_offset}", segment.max_timestamp, timestamp


def _searches(log, batches):
    records = [record for each in batches for record in each.records if record.timestamp >= 0]
    times = sorted({record.timestamp for record in records}, reverse=True)
    for time in times[:: len(times) // SEARCHES_MAX + 1]:
        found = log.offset_for_timestamp(time, max_offset=log.log_end_offset)
        yield f"the offset at {time}", found and found.offset, next(r.offset for r in records if r.timestamp >= time)
    for visible in filter(None, (records, records[: len(records) * 2 // 3])):
        found = log.offset_of_max_timestamp(max_offset=visible[-1].offset + 1)
        yield "the newest record", found and found.offset, max(visible, key=lambda each: each.timestamp).offset


def _epochs(log, batches):
    for header, records, _ in batches:
        if records:
            offset = records[0].offset
            yield f"the leader epoch at {offset}", log.leader_epochs.epoch_of(offset), header.partition_leader_epoch


def _transactions(log, batches):
    outcomes, first_open = outcomes_of(batches), None
    for header, records, _ in batches:
        if records and header.base_offset in outcomes:
            offset, outcome = records[0].offset, outcomes[header.base_offset]
            aborted = {each.producer_id for each in log.aborted_transactions(offset, offset + 1)}
            yield f"the abort of offset {offset}", header.producer_id in aborted, outcome is ControlType.ABORT
            if outcome is None and first_open is None:
                first_open = offset
    found = log.producer_states.first_ongoing_offset
    if found is None or found >= log.log_start_offset:
        yield "the first open transaction", found, first_open


def _producers(log, batches):
    """The batches do not say whether a producer has expired, so only those that the log knows are compared."""
    last = {
        (each.header.producer_id, each.header.producer_epoch): each.header
        for each in batches
        if each.header.base_sequence >= 0
    }
    for producer in log.producers():
        header = last.get((producer.producer_id, producer.producer_epoch))
        if header is not None and producer.last_sequence >= 0:
            sequence = header.base_sequence + header.last_offset_delta
            yield f"the sequence of producer {producer.producer_id}", producer.last_sequence, sequence
