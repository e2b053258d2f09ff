"""When jobs are due: a header of the record says it, or the group delays all records by the same time.

| header | value |
|---|---|
| `deliver-at` | Unix time in ms, as decimal text |
| `deliver-after` | ms after the record's timestamp, as decimal text |
| `retry_topic-backoff-timestamp` | Unix time in ms, as Spring Kafka writes it: a big-endian number of up to 8 bytes |

If there are several, the last one counts. Others that cannot be read are ignored, such as a time in microseconds.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import NamedTuple

from millstream.protocol.errors import KafkaError
from millstream.protocol.primitives import Buffer
from millstream.protocol.records import BatchHeader, Record, read_record_block, read_records

DELIVER_AT, DELIVER_AFTER, SPRINGS_DUE_TIME = "deliver-at", "deliver-after", "retry_topic-backoff-timestamp"
_NAMES = tuple(name.encode() for name in (DELIVER_AT, DELIVER_AFTER, SPRINGS_DUE_TIME))
# The year 5138. A larger number is not in ms.
TIME_MS_MAX = 10**14
DIGITS_MAX = 15
SPRINGS_BYTES_MAX = 8
# Batches of producers unpack to less. See handlers/produce.
UNPACKED_BYTES_MAX = 256 * 1024 * 1024


class Delayed(NamedTuple):
    """Neighbouring records that are due at the same time. `last` is inclusive."""

    due_ms: int
    first: int
    last: int


def find_delayed(data: Buffer, position: int, header: BatchHeader, *, delay_ms: int, now_ms: int) -> list[Delayed]:
    """The records of the batch at `position` that are not due at `now_ms`."""
    found: list[Delayed] = []
    # Without a delay, a record is due at once, also if the clock of its producer is fast.
    has_delay = delay_ms > 0 and header.max_timestamp + delay_ms > now_ms
    for record in _records_with_delay(data, position, header, has_delay=has_delay):
        stated_ms = _stated_time_ms(record)
        if stated_ms is None and not delay_ms:
            continue
        due_ms = record.timestamp + delay_ms if stated_ms is None else stated_ms
        if due_ms <= now_ms:
            continue
        if found and found[-1].last + 1 == record.offset and found[-1].due_ms == due_ms:
            found[-1] = found[-1]._replace(last=record.offset)
        else:
            found.append(Delayed(due_ms, record.offset, record.offset))
    return found


def newest_due_ms(data: Buffer, position: int, header: BatchHeader, *, delay_ms: int) -> int:
    """When the last record of the batch at `position` is due."""
    records = _records_with_delay(data, position, header, has_delay=False)
    return max((due_time_ms(each, delay_ms) for each in records), default=header.max_timestamp + delay_ms)


def newest_due_times(data: Buffer, batches: Iterable[tuple[int, BatchHeader]], *, delay_ms: int) -> dict[int, int]:
    """`newest_due_ms` of each batch, by its first offset."""
    return {header.base_offset: newest_due_ms(data, place, header, delay_ms=delay_ms) for place, header in batches}


def _records_with_delay(data: Buffer, position: int, header: BatchHeader, *, has_delay: bool) -> list[Record]:
    """All records of a batch, or none if no record has one of the headers and `has_delay` is false.

    A batch that cannot be read has no delays. Its consumer finds out what is wrong."""
    try:
        if not has_delay:
            block = read_record_block(data, position, header, UNPACKED_BYTES_MAX)
            if not any(name in block for name in _NAMES):
                return []
        return read_records(data, position, header, decompressed_bytes_max=UNPACKED_BYTES_MAX)
    except KafkaError:
        return []


def due_time_ms(record: Record, delay_ms: int) -> int:
    stated_ms = _stated_time_ms(record)
    return record.timestamp + delay_ms if stated_ms is None else stated_ms


def _stated_time_ms(record: Record) -> int | None:
    """The due time in the headers."""
    stated_ms = None
    for name, value in record.headers:
        if not value:
            continue
        found_ms = TIME_MS_MAX
        if name == SPRINGS_DUE_TIME and len(value) <= SPRINGS_BYTES_MAX:
            found_ms = int.from_bytes(value, "big", signed=True)
        elif name in (DELIVER_AT, DELIVER_AFTER) and value.isdigit() and len(value) <= DIGITS_MAX:
            found_ms = int(value) + (record.timestamp if name == DELIVER_AFTER else 0)
        if found_ms < TIME_MS_MAX:
            stated_ms = found_ms
    return stated_ms
