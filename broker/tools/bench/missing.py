"""Decides why acknowledged records were not read back.

| a missing record is | if |
|---|---|
| unread | its partition could not be read to the end, and the record may be in the rest |
| removed by retention | the log start has moved, and no earlier record of its stream was found after the new start |
| removed by compaction | the topic is compacted, and a later record has the same key |
| lost | none of these applies |

Retention and compaction leave offsets without a record. They explain no more records than there are such offsets. So a
loss is also found when a new leader has given the offsets to other records, even if these have the same key.
"""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from millstream.broker.tools.bench.accounts import Requests

# For each key, the request of its last record. None if that record has no identity of this run.
LastRecords = dict[bytes | None, tuple[Requests | None, int]]


@dataclass(slots=True)
class Observed:
    """What the reading of one partition has shown."""

    is_complete: bool = False
    deleted_offsets: int = 0  # were below the log start when they were to be read
    empty_offsets: int = 0  # of a compacted topic: have no record, and are followed by one
    remains: int = 0  # records in batches from which compaction has removed others, and perhaps the identity
    first: dict[Requests, int] = field(default_factory=dict)  # the first sequence after the deleted offsets
    last: dict[Requests, int] = field(default_factory=dict)  # the highest sequence
    last_records: LastRecords = field(default_factory=dict)  # from the first empty offset on


@dataclass(slots=True)
class Missing:
    """The records of the requests that were not found, by reason. `remains` are in partly compacted batches."""

    unread: int = 0
    deleted: int = 0
    compacted: int = 0
    remains: int = 0
    lost: int = 0
    examples: list[str] = field(default_factory=list)


def explain_missing(streams: Iterable[Requests], partitions: Sequence[Observed]) -> Missing:
    """`streams` are all those that wrote to `partitions`, and wrote to no others."""
    found = Missing()
    last_records = {key: request for each in partitions for key, request in each.last_records.items()}
    early = replaced = 0  # records that may be below the log start, and others that compaction may have removed
    for requests in streams:
        missing, size = requests.missing(), requests.account.series.record_count
        deleted_end, unread_start = _bounds(requests, partitions)
        early += missing.count(1, 0, deleted_end) * size
        found.unread += missing.count(1, unread_start) * size
        replacements = _Replacements(requests, last_records)
        lost = 0
        for sequence in itertools.compress(
            itertools.count(deleted_end), missing[deleted_end:unread_start].rstrip(b"\0")
        ):
            if last_records and replacements.cover(sequence):
                replaced += size
                continue
            if not lost:
                found.examples.append(f"{requests.name(sequence)} was acknowledged, but is lost")
            lost += size
        found.lost += lost
    _limit_to_offsets(found, early, replaced, partitions)
    return found


def _bounds(requests: Requests, partitions: Sequence[Observed]) -> tuple[int, int]:
    """The end of the sequences that retention may have removed, and the start of those that may be unread."""
    sent = requests.account.sent
    deleted_end = max((each.first.get(requests, sent) for each in partitions if each.deleted_offsets), default=0)
    # After a compaction, the unread rest may also have the records that replaced earlier ones.
    starts = (
        0 if each.empty_offsets else each.last.get(requests, -1) + 1 for each in partitions if not each.is_complete
    )
    unread_start = min(starts, default=sent)
    return min(deleted_end, unread_start), unread_start


def _limit_to_offsets(found: Missing, early: int, replaced: int, partitions: Sequence[Observed]) -> None:
    found.deleted = min(early, sum(each.deleted_offsets for each in partitions))
    rest = early - found.deleted + replaced
    found.remains = min(rest, sum(each.remains for each in partitions))
    found.compacted = min(rest - found.remains, sum(each.empty_offsets for each in partitions))
    if surplus := rest - found.remains - found.compacted:
        found.lost += surplus
        found.examples.append(
            f"acknowledged records are lost: {surplus:,} more are missing than the broker has removed"
        )


class _Replacements:
    """Finds the requests of a stream whose keys all occur in later records."""

    def __init__(self, requests: Requests, last_records: LastRecords) -> None:
        self._requests = requests
        self._last_records = last_records
        self._ends: dict[int, float] = {}  # for each prepared batch, if keys repeat

    def cover(self, sequence: int) -> bool:
        account = self._requests.account
        number = account.batch_number(sequence)
        if account.series.has_new_keys:
            return sequence < self._replaced_end(number)
        number %= account.series.prepared_count
        if number not in self._ends:
            self._ends[number] = self._replaced_end(number)
        return sequence < self._ends[number]

    def _replaced_end(self, number: int) -> float:
        """The sequence below which requests with the keys of batch `number` are replaced.

        The order between two streams is unknown, so a record of another stream counts as later."""
        series, end = self._requests.account.series, math.inf
        for index in range(series.record_count):
            requests, sequence = self._last_records.get(series.key(number, index), (self._requests, 0))
            if requests is self._requests:
                end = min(end, sequence)
        return end
