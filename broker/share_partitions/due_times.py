"""When jobs are due: a header of the record says it, or the group delays all records by the same time.

| header | value |
|---|---|
| `deliver-at` | Unix time as decimal text, whose size shows the unit (s, ms, µs or ns); or ISO 8601 with a time zone |
| `deliver-after` | time after the record's timestamp, as decimal text: ms, or with the unit ms, s, m, h or d |
| `retry_topic-backoff-timestamp` | Unix time in ms, as Spring Kafka writes it: a big-endian number of up to 8 bytes |

If a record has several of these headers, the last readable one counts. If none is readable, the record becomes a dead
letter, or only causes a warning if the group has no dead letter queue. A header with a null value counts as missing.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable
from contextlib import suppress
from decimal import Decimal
from typing import NamedTuple

from millstream.broker.share_partitions.log_reader import UNPACKED_BYTES_MAX
from millstream.broker.text.times import iso_milliseconds, looks_like_seconds
from millstream.protocol.errors import KafkaError
from millstream.protocol.primitives import Buffer
from millstream.protocol.records import BatchHeader, Record, read_record_block, read_records

DELIVER_AT, DELIVER_AFTER, SPRINGS_DUE_TIME = "deliver-at", "deliver-after", "retry_topic-backoff-timestamp"
_HEADERS = (DELIVER_AT, DELIVER_AFTER, SPRINGS_DUE_TIME)
_NAMES = tuple(name.encode() for name in _HEADERS)
# The limit for a Unix time in ms, which is in the year 5138. A larger `deliver-at` number is read as µs or ns.
TIME_MS_MAX = 10**14
TEXT_BYTES_MAX = 64
_NUMBER = re.compile(r"([-+]?\d+(?:\.\d*)?(?:e\+?\d\d?)?) ?(ms|s|m|min|h|d)?", re.ASCII | re.IGNORECASE)
_MS_PER_UNIT = {"": 1, "ms": 1, "s": 1000, "m": 60_000, "min": 60_000, "h": 3_600_000, "d": 86_400_000}
_TIME_WITH_ZONE = re.compile(r".+[Tt_ ].+(?:[Zz]|[-+]\d\d(?::?\d\d)?)", re.ASCII)
# The due time of records whose header cannot be read.
UNREADABLE = -1
SPRINGS_BYTES_MAX = 8


class Delayed(NamedTuple):
    """Neighbouring records that are due at the same time. `last` is inclusive."""

    due_ms: int
    first: int
    last: int


def find_delayed(data: Buffer, position: int, header: BatchHeader, *, delay_ms: int, now_ms: int) -> list[Delayed]:
    """The records of the batch at `position` that are not due at `now_ms`, and those that are UNREADABLE."""
    found: list[Delayed] = []
    # Whether the group's delay holds back any record of the batch. A delay of 0 never does, even if the producer's
    # clock is ahead and the timestamps are in the future.
    has_delay = delay_ms > 0 and header.max_timestamp + delay_ms > now_ms
    for record in _records_with_delay(data, position, header, has_delay=has_delay):
        stated_ms = _stated_time_ms(record)
        if stated_ms is None and not delay_ms:
            continue
        due_ms = record.timestamp + delay_ms if stated_ms is None else stated_ms
        if due_ms <= now_ms and stated_ms != UNREADABLE:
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

    A batch that cannot be decoded is treated as not delayed, so that its consumer gets it and sees the error."""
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
    return record.timestamp + delay_ms if stated_ms is None or stated_ms == UNREADABLE else stated_ms


def _stated_time_ms(record: Record) -> int | None:
    """The due time in the headers, or UNREADABLE. None if there is no such header."""
    stated_ms = None
    for name, value in record.headers:
        if value is None or name not in _HEADERS:
            continue
        found_ms = _time_ms(name, value, record.timestamp) if 0 < len(value) <= TEXT_BYTES_MAX else None
        if found_ms is not None and found_ms < TIME_MS_MAX:
            stated_ms = max(found_ms, 0)
        elif stated_ms is None:
            stated_ms = UNREADABLE
    return stated_ms


def _time_ms(name: str, value: bytes, timestamp: int) -> int | None:
    """The due time in one header, or None if it is unreadable. It is rounded up, so that no job is early."""
    if name == SPRINGS_DUE_TIME:
        return int.from_bytes(value, "big", signed=True) if len(value) <= SPRINGS_BYTES_MAX else None
    if name == DELIVER_AFTER and value.isdigit():
        return timestamp + int(value)
    text = value.decode("ascii", "replace").strip()
    if match := _NUMBER.fullmatch(text):
        number, unit = Decimal(match[1]), match[2] or ""
        if name == DELIVER_AT:
            return None if unit else _unix_ms(number)
        # Units in upper case are refused, because M could also mean months.
        return timestamp + math.ceil(number * _MS_PER_UNIT[unit]) if unit in _MS_PER_UNIT else None
    if name == DELIVER_AT and _TIME_WITH_ZONE.fullmatch(text):
        with suppress(ValueError):
            return iso_milliseconds(text)
    return None


def _unix_ms(number: Decimal) -> int:
    if looks_like_seconds(int(number)):
        return math.ceil(number * 1000)
    for _ in ("µs", "ns"):
        if number >= TIME_MS_MAX:
            number /= 1000
    return math.ceil(number)
