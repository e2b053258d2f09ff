"""The table of a merging mirror: says which records of a site the centre has, and who else sends under its name.

It is a compacted topic at the centre, written in the same transactions as the records. Keys and values are JSON:

    {"topic": "readings", "id": "Hl5n0UcfT3iC6kYbNMTd3Q", "partition": 0, "stretch": "9f3c01d2"}
    {"epoch": 3, "first": 1200, "first_crc": 27742815, "end": 1300, "last_crc": 90210, "newest_ms": 1799418764000}

A *stretch* is the sent part of one leader epoch of a local partition: here, the offsets 1200 to 1299. The checksums
are those of its first and its last record, and `newest_ms` is its highest timestamp. An entry of
`Stretches.assume` has -1 for each value that was no longer known.

Offsets alone do not say what was sent, because a restored or cloned disk gives other records the same offsets. But a
node begins a new leader epoch at every start. So two logs have either the same records in an epoch, one perhaps fewer,
or different ones from the first on. `Stretches.resume` finds the stretches that belong to the local log. A new disk or
a re-created topic has another topic id, and therefore no stretches.

`client/sites.py` describes the record that ends each transaction.
"""

from __future__ import annotations

import logging
import math
import secrets
import time
import zlib
from collections.abc import Mapping, Sequence
from enum import IntEnum
from functools import partial

import msgspec

from millstream import __version__
from millstream.broker.client.client import Client
from millstream.broker.client.comparing import Log
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import end_offsets, epoch_end
from millstream.broker.client.sites import (
    REPORT_S,
    SENDER_KEY,
    SITE_TOPIC,
    Sender,
    SiteReport,
    decode_sender,
    read_site,
    twins_sentence,
)
from millstream.broker.extensions.mirrors.outgoing.offsets import Entry
from millstream.broker.extensions.mirrors.outgoing.records import OutgoingBatch
from millstream.broker.metadata import SentProgress
from millstream.protocol import ErrorCode, KafkaError
from millstream.protocol.records import Record

logger = logging.getLogger(__name__)

# How many stretches the table keeps of a partition. A backup from before the oldest one is sent again.
STRETCHES_MAX = 1000
# For how long another site with the same name is reported after its last transaction was seen.
TWIN_S = 900.0
ID_BYTES = 6
UNKNOWN = -1

# A local partition: its topic, the id of that topic, and its index.
PartitionKey = tuple[str, str, int]


class Key(msgspec.Struct, frozen=True):
    topic: str
    id: str
    partition: int
    stretch: str


class Stretch(msgspec.Struct, omit_defaults=True, frozen=True):
    epoch: int
    first: int
    first_crc: int
    end: int
    last_crc: int
    newest_ms: int
    # How many offsets of the partition, up to `end`, were deleted before they were sent.
    lost: int = 0


class SiteTable:
    """What was read of the table. It is kept across reconnections, so that only its new records cross the link."""

    def __init__(self, name: str, cluster_id: str, node_id: int) -> None:
        self.name = name
        self.stretches: dict[PartitionKey, dict[str, Stretch]] = {}
        # `Reporter` replaces it, on another thread.
        self.report = SiteReport(__version__)
        self._own = Sender(cluster_id, node_id, secrets.token_hex(ID_BYTES))
        # The last record that was read or written, and the last sender that this run has written.
        self._last: Record | None = None
        self._written: Sender | None = None
        self._written_s = -math.inf
        # Whether retention has deleted entries, before the topic was compacted.
        self.has_expired = False
        # Whether the records so far have a sender of this run, and one of this cluster. Senders before those may be
        # former disks. `_successor` is another cluster that has sent after the last earlier run of this one.
        self._has_sent = self._has_sent_earlier = False
        self._successor = ""
        self._twin, self._twin_seen_s = "", -math.inf

    @property
    def twin(self) -> str:
        """The cluster id of another site that has lately sent under this name, or ""."""
        return self._twin if time.monotonic() - self._twin_seen_s < TWIN_S else ""

    @property
    def has_clone(self) -> bool:
        return self.twin == self._own.cluster

    @property
    def warning(self) -> str:
        return twins_sentence(self.name, self._own.cluster, twin) if (twin := self.twin) else ""

    @property
    def is_outdated(self) -> bool:
        """Whether the table needs a new sender, because its last one is old or lacks news that should not wait."""
        written, report = self._written, self.report
        if written is None or written.report is None or time.monotonic() - self._written_s >= REPORT_S:
            return True
        has_caught_up = report.backlog == 0 and written.report.backlog != 0
        return has_caught_up or (written.twin, written.report.failing) != (self.twin, report.failing)

    def last_sent_ms(self, target: Client) -> int:
        """The `sent_ms` of a sender without records. Raises ClientError or KafkaError."""
        if self._last is not None and (sent_ms := decode_sender(self._last).sent_ms) is not None:
            return sent_ms
        return read_site(target, self.name).sent_ms or -1  # only the centre knows its time of the last records

    def sender(self, sent_ms: int | None) -> Entry:
        """The record that ends a transaction. `sent_ms` is that of `Sender`."""
        sender = msgspec.structs.replace(self._own, sent_ms=sent_ms, twin=self.twin, report=self.report)
        return SENDER_KEY + sender.cluster.encode(), msgspec.json.encode(sender)

    def read_all(self, target: Client) -> None:
        """Read the new records, and wait for the open transactions among them. Raises ClientError or KafkaError."""
        log = self._log(target)
        end = end_offsets(target, [log.partition])[log.partition]
        if self._last is not None:
            found = log.record_at(self._last.offset)
            if found is None or (found.key, found.value) != (self._last.key, self._last.value):
                # The record was compacted, or the centre has lost it.
                self.stretches, self._last, self._written = {}, None, None
                self._has_sent = self._has_sent_earlier = False
        self._read(log, end)
        if self._successor:
            self._note_twin(self._successor)

    def read_new(self, target: Client) -> None:
        """Read what others have committed, without waiting for them. Raises ClientError or KafkaError."""
        log = self._log(target)
        if not self._follows(end := log.end()):
            self._read(log, end)

    def committed(self, records: Sequence[Record], target: Client) -> None:
        """Note the records of an own transaction, with their offsets. Raises ClientError or KafkaError."""
        if self._last is not None and records[0].offset <= self._last.offset:
            raise KafkaError(ErrorCode.OFFSET_OUT_OF_RANGE, f"the target has lost records of {self._log(target)}")
        self._written, self._written_s = decode_sender(records[-1]), time.monotonic()
        if self._follows(records[0].offset) and records[-1].offset - records[0].offset == len(records) - 1:
            for record in records:
                self._apply(record)
        else:
            self.read_new(target)

    def _log(self, target: Client) -> Log:
        return Log(target, (SITE_TOPIC.format(self.name), 0))

    def _follows(self, offset: int) -> bool:
        """Whether at most the commit marker lies between the last known record and this offset."""
        return offset <= (0 if self._last is None else self._last.offset + 2)

    def _read(self, log: Log, end: int) -> None:
        if self._last is None:
            start = log.start()
            self.has_expired = start > 0
        else:
            start = self._last.offset + 1
        for record in log.records(start, end):
            self._apply(record)

    def _apply(self, record: Record) -> None:
        if (record.key or b"").startswith(SENDER_KEY):
            self._note_sender(decode_sender(record))
        else:
            try:
                key = msgspec.json.decode(record.key or b"", type=Key)
                found = self.stretches.setdefault((key.topic, key.id, key.partition), {})
                if record.value is None:
                    found.pop(key.stretch, None)
                else:
                    found[key.stretch] = msgspec.json.decode(record.value, type=Stretch)
            except msgspec.DecodeError:
                topic = SITE_TOPIC.format(self.name)
                raise ClientError(f"no mirror has written the record at offset {record.offset} of {topic}") from None
        self._last = record

    def _note_sender(self, sender: Sender) -> None:
        # Two nodes of one site can both run the mirror for a moment.
        is_neighbour = sender.cluster == self._own.cluster and sender.node != self._own.node
        if sender.run == self._own.run:
            self._has_sent, self._successor = True, ""
        elif self._has_sent:
            if not is_neighbour:
                self._note_twin(sender.cluster)
        elif sender.cluster == self._own.cluster:
            self._has_sent_earlier, self._successor = True, ""
        elif self._has_sent_earlier:
            self._successor = sender.cluster

    def _note_twin(self, cluster_id: str) -> None:
        is_new = not self.twin
        self._twin, self._twin_seen_s, self._successor = cluster_id, time.monotonic(), ""
        if is_new:
            logger.warning("the mirror %s: %s", self.name, self.warning)


class Evidence(IntEnum):
    """Why a stretch counts as a part of the local log. The highest one decides among the stretches of an epoch."""

    NONE = 0  # it has other records
    UNCONTRADICTED = 1  # its first and its last record are no longer here
    DELETED = 2  # all its offsets are deleted here, so no record is passed over because of it
    FIRST_RECORD = 3
    LAST_RECORD = 4


class Stretches:
    """The stretches of one local partition. `next_offset` is where sending resumes, and `leader_epoch` is before it."""

    def __init__(self, key: PartitionKey, known: Mapping[str, Stretch]) -> None:
        self._key, self._known = key, dict(known)
        # The id of the stretch that further records of its epoch extend, or "".
        self._open = ""
        self.next_offset, self.leader_epoch, self.lost_records = 0, -1, 0
        # The offset after the last record that was sent. 0 if there is none.
        self.copied_end_offset = 0

    def __copy__(self) -> Stretches:
        other = Stretches(self._key, self._known)
        vars(other).update(vars(self), _known=other._known)
        return other

    @property
    def topic_id(self) -> str:
        return self._key[1]

    @property
    def incomparable_end_offset(self) -> int:
        """The end of the last stretch that has no checksum, so that no log can be compared with it. 0 without one."""
        return max((stretch.end for stretch in self._known.values() if stretch.last_crc == UNKNOWN), default=0)

    def resume(self, log: Log, current_epoch: int, own: SentProgress | None, previous: Stretches | None) -> None:
        """Find the end of what was sent of `log`, or else its start. Raises ClientError or KafkaError.

        `own` is the progress that this cluster knows of, and `previous` that of this run's last connection."""
        start, sent_end = log.start(), -1
        # As far as this cluster knows, it has sent nothing from this offset on.
        unsent_offset = math.inf if own is None else own.copied_end_offset if own.lost_records else own.offset
        by_epoch: dict[int, dict[str, Stretch]] = {}
        for name, stretch in sorted(self._known.items(), key=lambda each: -each[1].end):
            by_epoch.setdefault(stretch.epoch, {})[name] = stretch
        for epoch, stretches in by_epoch.items():
            if epoch > current_epoch or max(each.end for each in stretches.values()) <= sent_end:
                continue
            found_epoch, end = log.client.retry(partial(epoch_end, log.client, log.partition, epoch))
            offsets, ranked = range(start, max(start, end) if found_epoch == epoch else start), []
            # A later epoch with only markers and aborted records moves `own.leader_epoch`, but sends nothing.
            has_sent_later = own is not None and own.leader_epoch > epoch and own.copied_end_offset > offsets.stop
            for name, each in stretches.items():
                # This log can be shorter than its own stretch only if it is a backup from within that stretch. If it
                # has sent a later epoch since, the stretch can also be that of a clone, so only a checksum counts.
                has_stopped_in_it = each.first < unsent_offset and not has_sent_later
                may_be_longer = epoch < current_epoch and (has_stopped_in_it or each.first in offsets)
                evidence = _evidence(each, log, offsets, may_be_longer=may_be_longer)
                # Of stretches that nothing confirms, the shortest passes over the fewest records.
                ranked.append((evidence, -each.end if evidence is Evidence.UNCONTRADICTED else each.end, name))
            evidence, _, name = max(ranked)
            if evidence is not Evidence.NONE and (end := min(stretches[name].end, offsets.stop)) > sent_end:
                sent_end, self.leader_epoch, self.lost_records = end, epoch, stretches[name].lost
                # The stretch of a clone must not be extended.
                is_own = len(stretches) == 1 and stretches[name].first < unsent_offset
                if evidence is Evidence.DELETED and own is not None and stretches[name].end < own.copied_end_offset:
                    # The centre has lost records of this site, so the only stretch that is left can be a clone's.
                    is_own = previous is not None and previous._open == name
                self._open = name if evidence is Evidence.LAST_RECORD or is_own else ""
        if own is not None and sent_end < own.copied_end_offset <= start and self._has_reached(own):
            # Nothing is left to compare with a stretch that went on after this disk's image or backup was made.
            sent_end, self.leader_epoch, self._open = own.copied_end_offset, -1, ""
        self.next_offset = start if sent_end < 0 else sent_end
        self.copied_end_offset = max(0, sent_end)

    def entries(self) -> list[Entry]:
        """All stretches as entries of the table."""
        return [
            (msgspec.json.encode(Key(*self._key, name)), msgspec.json.encode(stretch))
            for name, stretch in self._known.items()
        ]

    def _has_reached(self, own: SentProgress) -> bool:
        """Whether a stretch has the last offset that this cluster knows to have sent."""
        return any(
            stretch.first < own.copied_end_offset <= stretch.end and not 0 <= own.leader_epoch < stretch.epoch
            for stretch in self._known.values()
        )

    def assume(self, log: Log, own: SentProgress, end_offset_max: int) -> list[Entry]:
        """Resume after what this cluster knows to have sent, because the entries up to that offset are gone or hidden.

        Returns an entry that says so, because a hidden table may be removed later. Raises ClientError or KafkaError."""
        end = min(own.copied_end_offset, end_offset_max, log.end())
        if own.leader_epoch >= 0:  # after a loss of records here, later epochs have other records at those offsets
            found_epoch, epoch_end_offset = log.client.retry(
                partial(epoch_end, log.client, log.partition, own.leader_epoch)
            )
            end = min(end, epoch_end_offset) if found_epoch >= 0 else end
        if end <= self.copied_end_offset:
            return []
        self.next_offset, self.copied_end_offset, self.leader_epoch, self._open = end, end, -1, ""
        epoch, name = log.epoch_at(end - 1), secrets.token_hex(ID_BYTES)
        last = None if epoch == UNKNOWN else log.record_at(end - 1)
        checksum, newest_ms = (UNKNOWN, UNKNOWN) if last is None else (_checksum(last), last.timestamp)
        stretch = Stretch(epoch, end - 1, checksum, end, checksum, newest_ms, self.lost_records)
        self._known[name] = stretch
        return Stretches(self._key, {name: stretch}).entries()

    def add(self, batches: Sequence[OutgoingBatch], lost: int) -> list[Entry]:
        """Add written batches, and return the entries to write to the table.

        Each batch has records of one leader epoch. `lost` offsets before them were deleted before they were sent."""
        self.lost_records += lost
        self.copied_end_offset = batches[-1].next_offset
        changed: dict[str, Stretch | None] = {}
        for batch in batches:
            first, newest_ms = batch.sources[0][0], max(record.timestamp for record in batch.records)
            stretch = self._known.get(self._open)
            if stretch is None or stretch.epoch != batch.leader_epoch:
                self._open = secrets.token_hex(ID_BYTES)
                stretch = Stretch(batch.leader_epoch, first, _checksum(batch.records[0]), first, 0, newest_ms)
            changed[self._open] = self._known[self._open] = msgspec.structs.replace(
                stretch,
                end=batch.next_offset,
                last_crc=_checksum(batch.records[-1]),
                newest_ms=max(newest_ms, stretch.newest_ms),
                lost=self.lost_records,
            )
        if (excess := len(self._known) - STRETCHES_MAX) > 0:
            for name in sorted(self._known.keys() - changed.keys(), key=lambda name: self._known[name].end)[:excess]:
                changed[name] = None
                del self._known[name]
        return [
            (msgspec.json.encode(Key(*self._key, name)), None if each is None else msgspec.json.encode(each))
            for name, each in changed.items()
        ]


def _evidence(stretch: Stretch, log: Log, offsets: range, *, may_be_longer: bool) -> Evidence:
    """Compare a stretch with the local log, which has `offsets` in the stretch's epoch."""
    if stretch.end <= offsets.start:
        return Evidence.DELETED
    shared = range(max(stretch.first, offsets.start), min(stretch.end, offsets.stop))
    if not shared or (stretch.end > offsets.stop and not may_be_longer):
        return Evidence.NONE
    if stretch.end - 1 in shared and (last := log.record_at(stretch.end - 1)):
        return Evidence.LAST_RECORD if _checksum(last) == stretch.last_crc else Evidence.NONE
    newest = log.last_record(shared.start, min(shared.stop, log.end()))
    if newest is not None and newest.timestamp > stretch.newest_ms:
        return Evidence.NONE
    if stretch.first in shared and (first := log.record_at(stretch.first)):
        return Evidence.FIRST_RECORD if _checksum(first) == stretch.first_crc else Evidence.NONE
    return Evidence.UNCONTRADICTED


def _checksum(record: Record) -> int:
    """It is of the record and not of its batch, because compaction rewrites batches."""
    return zlib.crc32(record.value or b"", zlib.crc32(b"%d %b " % (record.timestamp, record.key or b"")))
