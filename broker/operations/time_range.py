"""A range of times as a filter, for `consume` and the console. Records of devices and imports are not in order.

Reading can begin at the first record of the range, which the time index finds. It must go on to the end of the log,
because a late record can be anywhere, and no index has the oldest timestamp of a batch.
"""

from __future__ import annotations

from bisect import bisect_left
from dataclasses import dataclass
from itertools import compress

from millstream.protocol.records import BatchHeader, RecordColumns


@dataclass(frozen=True, slots=True)
class TimeRange:
    """`from_ms` belongs to it, and `until_ms` does not. None is no limit."""

    from_ms: int | None = None
    until_ms: int | None = None

    def __bool__(self) -> bool:
        """Whether it has a limit."""
        return self.from_ms is not None or self.until_ms is not None

    def contains(self, timestamp: int) -> bool:
        is_late_enough = self.from_ms is None or timestamp >= self.from_ms
        return is_late_enough and (self.until_ms is None or timestamp < self.until_ms)

    def may_be_in(self, batch: BatchHeader) -> bool:
        """False if the batch need not be decoded."""
        if batch.record_count == 1 or batch.is_log_append_time:
            return self.contains(batch.max_timestamp)
        return self.from_ms is None or batch.max_timestamp >= self.from_ms

    def select(self, records: RecordColumns, *, first_new_offset: int | None = None) -> RecordColumns:
        """A reader that waits for new records gets all from `first_new_offset` on, whatever their timestamps."""
        times = records.timestamps
        if not times or (self.contains(min(times)) and self.contains(max(times))):
            return records
        stored = len(times) if first_new_offset is None else bisect_left(records.offsets, first_new_offset)
        kept = [*map(self.contains, times[:stored]), *[True] * (len(times) - stored)]
        return RecordColumns(
            list(compress(records.offsets, kept)),
            list(compress(times, kept)),
            list(compress(records.keys, kept)),
            list(compress(records.values, kept)),
            list(compress(records.headers, kept)),
        )
