"""The offset table of an outgoing mirror: maps the offsets of this cluster to those of the copies at the target.

It is a compacted topic at the target, written in the same transactions as the records. So it also says where to go on
after a failure on either side. Keys and values are JSON:

    {"topic": "orders", "id": "Hl5n0UcfT3iC6kYbNMTd3Q", "partition": 0, "offset": 1200}
    {"offset": 1100, "count": 100, "epoch": 3, "checksum": 2774281563}

In this example, the local records 1200 to 1299 have the offsets 1100 to 1199 at the target. The other fields:

- `id` is the local topic id, so that old entries do not apply to a topic that is deleted and created again.
- `epoch` is the local leader epoch up to which the partition was read, and `checksum` is that of the last batch read.
  They show whether this cluster has since lost records that were copied.
- `"lost": 50` means that the 50 offsets before these records were deleted here before they could be copied.

A partition has up to about RUNS_MAX entries. Beyond that, old entries are thinned out where they are densest. To
translate an offset between two entries, the records of both sides are compared (`groups.py`).
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Mapping, Sequence
from copy import copy

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.consumer import Progress, consume
from millstream.broker.client.mirrors import TABLE_TOPIC
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.extensions.mirrors.outgoing.records import Run
from millstream.broker.metadata import MetadataImage
from millstream.broker.metadata_log import uuid_text
from millstream.protocol import TopicPartition
from millstream.protocol.records import Record

RUNS_MAX = 2000
# About how many table entries one transaction writes for a partition. If there are more runs, some get no entry.
RUNS_AT_ONCE_MAX = 100


class Key(msgspec.Struct, frozen=True):
    topic: str
    id: str
    partition: int
    offset: int


class Value(msgspec.Struct, omit_defaults=True, frozen=True):
    offset: int
    count: int
    lost: int = 0
    epoch: int = -1
    checksum: int = -1


# A record of the offset table, as key and value. A value of None is a tombstone.
Entry = tuple[bytes, bytes | None]


class PartitionOffsets:
    """The entries of one partition, in the order of their offsets. `key`: the topic, its id, and the partition."""

    def __init__(self, key: tuple[str, str, int], entries: Mapping[int, Value]) -> None:
        self._key = key
        self._runs = [Run(source, value.offset, value.count) for source, value in sorted(entries.items())]
        self._lost = {source: value.lost for source, value in entries.items() if value.lost}
        # The leader epoch and checksum of the last batch here. -1 if they are not known.
        self.leader_epoch = entries[max(entries)].epoch if entries else -1
        self.checksum = entries[max(entries)].checksum if entries else -1

    def snapshot(self) -> PartitionOffsets:
        """A copy that another thread can read."""
        other = copy(self)
        other._runs, other._lost = list(self._runs), dict(self._lost)
        return other

    @property
    def topic_id(self) -> str:
        return self._key[1]

    @property
    def next_offset(self) -> int:
        """The offset after the last record that was copied. 0 if there is none."""
        return self._runs[-1].source + self._runs[-1].records if self._runs else 0

    @property
    def target_end(self) -> int:
        """The offset after the last copied record at the target."""
        return self._runs[-1].target + self._runs[-1].records if self._runs else 0

    @property
    def lost_records(self) -> int:
        return sum(self._lost.values())

    def translate(self, offset: int) -> int | None:
        """Translate a group's committed offset in this cluster to the target.

        None if nothing was copied yet. Never too high, so that no record is missed."""
        if not self._runs:
            return None
        index = bisect_right(self._runs, offset, key=lambda run: run.source)
        run = self._runs[max(0, index - 1)]
        return run.target + min(max(0, offset - run.source), run.records)

    @property
    def runs(self) -> Sequence[Run]:
        return self._runs

    def around(self, offset: int) -> tuple[Run, Run] | None:
        """The two neighbouring entries if `offset` lies in the gap between them, otherwise None.

        A gap can contain copied records, because the table does not keep an entry for every run."""
        index = bisect_right(self._runs, offset, key=lambda run: run.source)
        if 0 < index < len(self._runs) and offset > self._runs[index - 1].source + self._runs[index - 1].records:
            return self._runs[index - 1], self._runs[index]
        return None

    def add(self, runs: Sequence[Run], lost: int, *, leader_epoch: int = -1, checksum: int = -1) -> list[Entry]:
        """Add copied runs, and return the entries to write to the table.

        `lost` offsets before the first run were deleted before they were copied."""
        self.leader_epoch, self.checksum = leader_epoch, checksum
        step = len(runs) // RUNS_AT_ONCE_MAX + 1
        entries: list[Entry] = []
        # Keep every `step`-th run, and always the last one, because it says where copying resumes.
        for run in [*runs[:-1:step], runs[-1]]:
            if lost:
                self._lost[run.source] = lost
            self._runs.append(run)
            value = Value(run.target, run.records, lost, leader_epoch, checksum)
            entries.append((self._encoded_key(run), msgspec.json.encode(value)))
            lost = 0
        if len(self._runs) > RUNS_MAX:
            removed = self._least_needed()
            self._runs = [run for run in self._runs if run not in removed]
            entries += [(self._encoded_key(run), None) for run in removed]
        return entries

    def _least_needed(self) -> set[Run]:
        """Choose the entries to remove from a full table: old ones whose two neighbours are closest to each other.

        The newer half of the table is kept. So is the first entry, because it says where the copy begins."""
        runs = self._runs
        older = [index for index in range(1, len(runs) // 2, 2) if runs[index].source not in self._lost]
        older.sort(key=lambda index: runs[index + 1].source - runs[index - 1].source)
        return {runs[index] for index in older[: RUNS_MAX // 8]}

    def clear(self) -> list[Entry]:
        """Forget all entries, because the topic at the target was deleted.

        Returns the tombstones to write to the table."""
        entries: list[Entry] = [(self._encoded_key(run), None) for run in self._runs]
        self._runs.clear()
        self._lost.clear()
        self.leader_epoch = self.checksum = -1
        return entries

    def _encoded_key(self, run: Run) -> bytes:
        return msgspec.json.encode(Key(*self._key, run.source))


def read_entries(records: Iterable[Record]) -> dict[tuple[str, str, int], PartitionOffsets]:
    """The table from all records of its topic."""
    found: dict[tuple[str, str, int], dict[int, Value]] = {}
    for record in records:
        key = msgspec.json.decode(record.key or b"", type=Key)
        entries = found.setdefault((key.topic, key.id, key.partition), {})
        if record.value is None:
            entries.pop(key.offset, None)
        else:
            entries[key.offset] = msgspec.json.decode(record.value, type=Value)
    return {key: PartitionOffsets(key, entries) for key, entries in found.items()}


def read_table(target: Client, name: str) -> dict[tuple[str, str, int], PartitionOffsets]:
    """The table of a mirror, by topic, topic id and partition. Raises ClientError if it does not exist."""
    table = [(TABLE_TOPIC.format(name), 0)]
    progress = Progress(first_offsets(target, table), end_offsets(target, table), read_committed=True)
    return read_entries(record for _, records in consume(target, progress) for record in records)


def read_current_table(target: Client, name: str, image: MetadataImage) -> dict[TopicPartition, PartitionOffsets]:
    """The table of a mirror, without the topics that were deleted here.

    Raises ClientError if the table does not exist."""
    return {
        (topic, index): offsets
        for (topic, topic_id, index), offsets in read_table(target, name).items()
        if topic in image.topics_by_name and uuid_text(image.topics_by_name[topic].topic_id) == topic_id
    }


def joined(runs: Iterable[Run]) -> list[Run]:
    """Join runs that follow each other on both sides."""
    result: list[Run] = []
    for run in runs:
        last = result[-1] if result else None
        if last is not None and (last.source + last.records, last.target + last.records) == (run.source, run.target):
            result[-1] = last._replace(records=last.records + run.records)
        else:
            result.append(run)
    return result
