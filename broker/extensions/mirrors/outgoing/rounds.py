"""Copies the records of an outgoing mirror in rounds.

A round is one transaction at the target. It writes records, and the entries of the offset table that map their local
offsets to those at the target. A Millstream centre gets the round of a merging mirror in one request, and runs the
transaction itself (`client/round_producer.py`).

Each partition advances independently. If either cluster refuses a partition, it waits, and the transaction commits
without it. If the refused batch may have been written anyway, the transaction must be aborted. Such a partition is
retried in separate rounds, which take at most half of the time.

Partitions that were just copied go last in the next round. The size of a round follows from how long the last ones
took, so that the transaction ends in time even on a slow network. A record above that size gets more time instead.
Consumers of the target wait for an open transaction, so its timeout grows only for a record that is known to need it.

With `linger.ms`, a round that has sent everything is followed by a pause, unless many records arrive meanwhile.

Each round needs the coordinator of the transactions and the leader of the table. No record is copied without them.
"""

from __future__ import annotations

import logging
import math
import random
import time
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NoReturn

from millstream.broker.client.client import Client
from millstream.broker.client.comparing import Log
from millstream.broker.client.consumer import FETCH_BYTES, fetch
from millstream.broker.client.errors import ClientError, TimedOut
from millstream.broker.client.offsets import end_offsets
from millstream.broker.client.producer import TOO_LARGE
from millstream.broker.client.round_producer import RoundProducer, RoundRefused
from millstream.broker.client.sites import SITE_HEADER
from millstream.broker.client.transactional_producer import (
    TRANSACTION_TIMEOUT_MS,
    BatchRefused,
    TransactionalProducer,
    WriteTimedOut,
    Written,
)
from millstream.broker.event_loop.background import growing_pause_s
from millstream.broker.extensions.mirrors.outgoing.offsets import Entry, PartitionOffsets, joined
from millstream.broker.extensions.mirrors.outgoing.records import (
    BATCH_BYTES_MAX,
    CommittedBatches,
    Form,
    OutgoingBatch,
    Run,
    committed_batches,
)
from millstream.broker.extensions.mirrors.outgoing.site_table import Stretches
from millstream.broker.extensions.mirrors.outgoing.table_topic import check_compaction, check_settings
from millstream.broker.extensions.mirrors.outgoing.topics import has_batch
from millstream.broker.extensions.mirrors.transfer_sizes import GOAL_S, MirrorMemory, Portion
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.protocol import ErrorCode, KafkaError, TopicIdPartition, TopicPartition
from millstream.protocol.messages.fetch import PartitionData
from millstream.protocol.records import Compression, Record

logger = logging.getLogger(__name__)

# The size limit of a batch of the table. The target may allow only small ones.
ENTRIES_BYTES_MAX = 64 * 1024
# The size of the first transaction. Even at 2 KB/s, it is transferred before the transaction expires.
FIRST_ROUND_BYTES = 64 * 1024
# The memory for the records of a round, which can be many times their size in the log.
READ_BYTES_MAX = 64 * 1024 * 1024
# So many bytes of new records end the pause of `linger.ms`. Beside them, the cost of a transaction is small.
LINGER_BYTES_MAX = 64 * 1024
# The pauses before refused records are sent again. They are shorter after errors such as a leader change, which pass
# without an operator.
FIRST_RETRY_S = 2.0
FIRST_RETRY_OF_MOVED_S = 0.1
RETRY_OF_MOVED_S_MAX = 5.0
# The `max_wait_ms` of a fetch while some partition has records to copy, so that idle brokers do not delay those.
BEHIND_WAIT_MS = 10
# While a backlog is sent, a round that begins this soon after the last one trusts its coordinator and leaders.
FOLLOWING_S = 1.0
# An oversized record gets extra time: SPEED_MARGIN times what the measured speed suggests, or ATTEMPT_GROWTH times its
# longest failed attempt, whichever is more.
SPEED_MARGIN = 2
ATTEMPT_GROWTH = 4
# The default of transaction.max.timeout.ms.
LONG_TRANSACTION_MS_MAX = 900_000
# After so many timeouts of one record in a row, the link is slow. A single one is usually an outage.
TIMEOUTS_OF_SLOW_LINK = 2
MISSING = (ErrorCode.LEADER_NOT_AVAILABLE, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
# The errors that one record of a batch can cause.
OF_A_RECORD = (*TOO_LARGE, ErrorCode.INVALID_TIMESTAMP, ErrorCode.INVALID_RECORD, ErrorCode.CORRUPT_MESSAGE)
NO_KEY: TopicIdPartition = (b"", -1)


@dataclass(slots=True)
class SentPartition:
    """One partition that is copied. `position` is the next offset to read, `end` the last stable offset here."""

    offsets: PartitionOffsets | Stretches
    position: int
    # The leader epoch of the record before `position`. -1 if it is not known.
    leader_epoch: int = -1
    # The checksum of the last copied batch, kept until a check shows that the local log still has that batch. -1 after
    # the check, or if the batch cannot be checked.
    checksum: int = -1
    end: int = -1
    high_watermark: int = -1
    # How many offsets were skipped, or deleted here before they could be copied. The next entry of the offset table
    # records the number, and resets it.
    lost: int = 0
    # How many of them an operator has skipped. `Progress` resets it.
    skipped: int = 0
    batch_bytes_max: int = BATCH_BYTES_MAX
    # By the monotonic clock: when the target last had everything (None if it never did), and when it last had
    # everything or got records.
    complete_s: float | None = None
    advanced_s: float = field(default_factory=time.monotonic)
    # These are set by `Progress`. An earlier connection has passed the offsets before `settled_offset`, so they are not
    # lost if they are deleted. Refused records before `skipped_end_offset` are left out. `first_offset` is that of
    # `SentProgress`.
    key: TopicIdPartition = NO_KEY
    first_offset: int = -1
    settled_offset: int = 0
    skipped_end_offset: int = 0
    # The search for a refused record: before `suspect_end_offset`, a batch has at most `suspect_bytes_max`.
    suspect_end_offset: int = 0
    suspect_bytes_max: int = 0

    @property
    def copied_end_offset(self) -> int:
        """The offset after the last record in the target's table. 0 if there is none."""
        return self.offsets.copied_end_offset if isinstance(self.offsets, Stretches) else self.offsets.next_offset

    @property
    def next_batch_bytes_max(self) -> int:
        is_searching = self.position < self.suspect_end_offset
        return min(self.batch_bytes_max, self.suspect_bytes_max) if is_searching else self.batch_bytes_max

    def entries_for(self, runs: Sequence[Run], batches: Sequence[OutgoingBatch]) -> list[Entry]:
        """Add the written `runs` to this partition's offset mapping. Returns the records for the offset table."""
        lost, self.lost, last = self.lost, 0, batches[-1]
        if isinstance(self.offsets, Stretches):
            return self.offsets.add(batches, lost)
        return self.offsets.add(joined(runs), lost, leader_epoch=last.leader_epoch, checksum=last.checksum)


@dataclass(slots=True)
class Refusal:
    """Why this cluster or the target refuses the records of a partition, and when to retry.

    `is_passing`: the error usually ends without an operator. `has_aborted`: the last attempt made the transaction
    abort. `longest_s`: the duration of the longest attempt that did so. `record_offset`: the one record that is
    refused, or -1. `timeouts`: how often in a row an oversized record has timed out while the link was up."""

    why: str
    failures: int
    retry_at_s: float
    is_passing: bool = False
    has_aborted: bool = False
    longest_s: float = 0.0
    record_offset: int = -1
    timeouts: int = 0


@dataclass(slots=True)
class Lasting:
    """The state of an outgoing mirror that is kept across reconnections: refusals, transfer size and timing."""

    memory: MirrorMemory
    bytes_copied: Counter[TopicIdPartition] = field(default_factory=Counter)
    refusals: dict[TopicPartition, Refusal] = field(default_factory=dict)
    portion: Portion = field(default_factory=lambda: Portion(FIRST_ROUND_BYTES, FETCH_BYTES))
    # The transaction timeout for the next connection. It is raised for a large record, and reset by that connection.
    transaction_ms: int = TRANSACTION_TIMEOUT_MS
    # Whether the last oversized record has needed its longer transaction.
    has_slow_link: bool = False
    # Monotonic times. `round_ended_s`: when the last round of copying ended, or the mirror began. `doubtful_at_s`: when
    # partitions that made a transaction abort may be tried again.
    round_ended_s: float = field(default_factory=time.monotonic)
    doubtful_at_s: float = 0.0
    # Until when a merging mirror does not join the records of several partitions in one batch.
    apart_until_s: float = 0.0

    def note_outage(self) -> None:
        """The target cannot be reached, so the last timeouts say nothing about the speed of the link."""
        for refusal in list(self.refusals.values()):
            refusal.timeouts, refusal.longest_s = 0, 0.0


class MustReconnect(ClientError):
    """Ends the session and aborts its transaction, although the target is in order."""


class NeedsOtherTimeout(MustReconnect):
    """A large record needs a longer transaction timeout, or the next records do not need it any more.

    A producer's timeout is fixed, so the mirror reconnects: it creates a new producer and rereads the offset table."""


class Rounds:
    """Copies records to the target, one transaction at a time.

    All methods raise ClientError or KafkaError. The open transaction is then never committed."""

    def __init__(
        self, name: str, cluster_id: str, settings: MirrorSettings, lasting: Lasting, own: Client, target: Client
    ) -> None:
        """Returns when the former producer of the mirror is fenced."""
        self._name, self._settings, self._own = name, settings, own
        self._lasting, self._refusals, self._portion = lasting, lasting.refusals, lasting.portion
        self._transaction_ms, lasting.transaction_ms = lasting.transaction_ms, TRANSACTION_TIMEOUT_MS
        self._transactional_id, self._target = transactional_id(name, cluster_id, settings), target
        self._producer = self._new_producer()
        self._table_partition = (settings.table_topic(name), 0)
        # The table has reached this offset. It only goes back if the target loses records.
        self.table_end_offset = 0
        # Whether the target has shown the table's settings. None before the first check.
        self._shows_table: bool | None = None
        self._form = Form(settings.codec, ((SITE_HEADER, name.encode()),) if settings.mirror_merge else ())
        # The monotonic time until which a few new records wait for more.
        self.linger_until_s = 0.0
        self._follows_until_s = 0.0
        # The number of the last round in which each partition was served.
        self._served: dict[TopicPartition, int] = {}
        # A longer timeout is for a partition that made a transaction abort, so its round comes first.
        self._number = int(self._transaction_ms > TRANSACTION_TIMEOUT_MS)
        # Set when the target lacks a partition or its leader. The session then checks the target's topics sooner.
        self.misses_partition = False

    def _new_producer(self) -> TransactionalProducer | RoundProducer:
        return TransactionalProducer(self._target, self._transactional_id, self._transaction_ms)

    def check_table(self) -> None:
        """Raises KafkaError if the table can expire, and MustReconnect if the target has lost some of it.

        A mirror without new records would not notice a restore of its target, and let the only copy expire here."""
        table = self._table_partition
        end = end_offsets(self._target, [table])[table]
        self._require_whole_table(end)
        self.table_end_offset = end
        if isinstance(self._producer, RoundProducer) or self._shows_table is False:
            return
        self._shows_table = check_settings(self._target, table[0])
        if not self._shows_table:
            try:
                check_compaction(self._producer, table[0])
            except KafkaError:
                self._new_producer()  # which aborts the transaction
                raise

    def commit_entries(self, entries: Sequence[Entry]) -> None:
        """Write `entries` to the offset table at the target, and commit the transaction."""
        self._commit(entries)

    def _commit(self, entries: Sequence[Entry]) -> list[Record]:
        """Returns the records of the entries, with their offsets."""
        now_ms, table = time.time_ns() // 1_000_000, self._table_partition
        writes = []
        for some in _in_batches(entries):
            batch = OutgoingBatch(
                self._form.codec or Compression.NONE, records=[Record(0, now_ms, *each) for each in some]
            )
            written = self._producer.write({table: batch.encode})
            self._require_table(written)
            writes.append((batch, written))
        self._producer.commit()
        for batch, written in writes:
            for record in batch.records:
                record.offset += written.offsets[table]
                self.table_end_offset = max(self.table_end_offset, record.offset + 1)
        return [record for batch, _ in writes for record in batch.records]

    def _require_whole_table(self, end_offset: int) -> None:
        if end_offset < self.table_end_offset:
            logger.warning("the target of the mirror %s has lost records, and gets those that are left", self._name)
            raise MustReconnect

    def _require_table(self, written: Written) -> None:
        if error := written.refused.get(self._table_partition):
            raise KafkaError(error.code, f"the table of offsets, {self._table_partition[0]}: {error.message}")

    def copy(self, partitions: Mapping[TopicPartition, SentPartition]) -> int | None:
        """Run one round: copy the next records of these partitions in one transaction. Waits briefly if there are none.

        Returns the number of bytes, or None if no partition can be read now, or if its records linger."""
        now_s = time.monotonic()
        refused = {one for one, refusal in self._refusals.items() if refusal.retry_at_s > now_s}
        wanted = [one for one, sent in partitions.items() if one not in refused and self._has_last_batch(one, sent)]
        wanted = self._next_in_turn(wanted)
        if not wanted:
            return None
        wanted.sort(key=lambda one: self._served.get(one, 0))
        read = {}
        # Small batches are unpacked. The partitions that do not fit any more are the first in the next round.
        free_bytes = self._lasting.memory.limit(READ_BYTES_MAX, 2 / 3)
        fetched = self._own.retry(partial(self._fetch, {one: partitions[one] for one in wanted}))
        if self._lingers(partitions, fetched):
            return None
        began_s = time.monotonic()
        for one, data in sorted(fetched, key=lambda each: self._served.get(each[0], 0)):
            if data.records and free_bytes <= 0:
                continue
            if (found := self._committed(one, partitions[one], data, free_bytes)) is not None:
                read[one] = found
                free_bytes -= found.memory_bytes
        if began_s < self._follows_until_s and any(found.batches for found in read.values()):
            self._producer.follow_last()
        self._follows_until_s = 0.0
        written = self._write_round(partitions, {one: found.batches for one, found in read.items() if found.batches})
        self._number += 1
        for one, found in read.items():
            self._advance(one, partitions[one], found, written.get(one, ()))
        if written:
            is_behind = any(partitions[one].position < partitions[one].end for one in wanted)
            self.linger_until_s = 0.0 if is_behind else began_s + self._settings.linger_ms / 1000
            self._follows_until_s = time.monotonic() + FOLLOWING_S if is_behind else 0.0
        return sum(batch.size_bytes for batches in written.values() for batch in batches)

    def _lingers(
        self, partitions: Mapping[TopicPartition, SentPartition], fetched: list[tuple[TopicPartition, PartitionData]]
    ) -> bool:
        """Whether the fetched records should wait for more. If so, only the ends of their partitions are noted."""
        if time.monotonic() >= self.linger_until_s or any(data.error_code for _, data in fetched):
            return False
        bytes_max = min(LINGER_BYTES_MAX, self._fetch_bytes // 2, self._settings.fetch_max_bytes // 2)
        if not 0 < sum(len(data.records or b"") for _, data in fetched) < bytes_max:
            return False
        for one, data in fetched:
            partitions[one].high_watermark = max(partitions[one].high_watermark, data.high_watermark)
            partitions[one].end = max(partitions[one].end, data.last_stable_offset)
        return True

    def _next_in_turn(self, wanted: list[TopicPartition]) -> list[TopicPartition]:
        """Choose the partitions of the next round. Those that made a transaction abort get rounds of their own.

        Only half of those are tried at a time. A request that times out counts against all its partitions, and halving
        separates the healthy ones from the faulty one."""
        failures = {one: found.failures for one in wanted if (found := self._refusals.get(one)) and found.has_aborted}
        others = [one for one in wanted if one not in failures]
        # Even rounds are for the healthy partitions (`others`), odd rounds for those that made a transaction abort.
        if not failures or time.monotonic() < self._lasting.doubtful_at_s or (others and self._number % 2 == 0):
            return others
        return sorted(failures, key=lambda one: (failures[one], random.random()))[: (len(failures) + 1) // 2]

    # --- reading ----------------------------------------------------------------------------------------------------

    @property
    def _fetch_bytes(self) -> int:
        return self._lasting.memory.limit(self._portion.size_bytes, 1 / 3)

    def _fetch(self, wanted: Mapping[TopicPartition, SentPartition]) -> list[tuple[TopicPartition, PartitionData]]:
        found: list[tuple[TopicPartition, PartitionData]] = []
        led = self._own.by_leader(wanted)
        is_behind = any(sent.position < sent.end for sent in wanted.values())
        for connection, partitions in led:
            has_records = is_behind or any(data.records for _, data in found)
            found += fetch(
                connection,
                {one: wanted[one].position for one in partitions},
                read_committed=True,
                partition_bytes=self._settings.fetch_max_bytes,
                max_bytes=max(1, self._fetch_bytes // len(led)),
                max_wait_ms=BEHIND_WAIT_MS if has_records else self._settings.fetch_wait_max_ms // len(led),
                last_epochs={one: wanted[one].leader_epoch for one in partitions},
            )
        return found

    def _committed(
        self, one: TopicPartition, sent: SentPartition, data: PartitionData, free_bytes: int
    ) -> CommittedBatches | None:
        if data.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
            self._skip_deleted(one, sent)
        elif data.error_code:
            self._own.disconnect()  # the partition can have another leader
            self._refuse(one, KafkaError(ErrorCode(data.error_code), "this cluster does not send the records"))
        elif data.diverging_epoch.epoch < 0:
            sent.end = data.last_stable_offset if data.last_stable_offset >= 0 else data.high_watermark
            sent.high_watermark = data.high_watermark
            try:
                bytes_max = self._batch_bytes_max(one, sent)
                return committed_batches(data, sent.position, bytes_max, self._form, free_bytes)
            except KafkaError as error:
                self._refuse(one, error)
        elif data.diverging_epoch.end_offset < sent.position:
            self._stop(one, sent)  # the last record that was read is not here any more
        else:  # only markers or aborted records were lost, which come after the records that were copied
            sent.leader_epoch = data.diverging_epoch.epoch
        return None

    def _batch_bytes_max(self, one: TopicPartition, sent: SentPartition) -> int:
        return min(sent.next_batch_bytes_max, self._portion.size_bytes)

    def _skip_deleted(self, partition: TopicPartition, sent: SentPartition) -> None:
        """Skip to the local log start offset, because records were deleted here before they were copied."""
        first = Log(self._own, partition).start()
        if first <= sent.position:
            self._stop(partition, sent)
            return
        if (lost := first - max(sent.position, sent.settled_offset)) > 0:
            logger.warning(
                "the mirror %s lacks %d offsets of %s-%d, from %d on: they were deleted here before they were copied. "
                "Raise the topic's retention.bytes to keep more",
                self._name,
                lost,
                *partition,
                first - lost,
            )
            sent.lost += lost
        sent.position, sent.leader_epoch = first, -1

    def _has_last_batch(self, partition: TopicPartition, sent: SentPartition) -> bool:
        """Whether the local log still has the last batch that was copied. If not, copying the partition stops.

        Checked once for each connection, because this cluster may have been restored from a backup since."""
        if sent.checksum >= 0:
            if not has_batch(self._own, partition, sent.position, sent.checksum):
                self._stop(partition, sent)
                return False
            sent.checksum = -1
        return True

    def _stop(self, partition: TopicPartition, sent: SentPartition) -> None:
        """Stop copying a partition, because the local log has lost records that the target already has.

        The two logs no longer match, so newer records would not continue the target's log."""
        why = (
            f"this cluster has lost some of the records before offset {sent.position}, which were copied already. To "
            "copy what is here now, delete the topic there"
        )
        self._refusals[partition] = Refusal(why, 1, math.inf)

    # --- writing ----------------------------------------------------------------------------------------------------

    def _write_round(
        self, partitions: Mapping[TopicPartition, SentPartition], batches: Mapping[TopicPartition, list[OutgoingBatch]]
    ) -> dict[TopicPartition, list[OutgoingBatch]]:
        """Write batches in one transaction, until the round's size or time is used up. Returns those written."""
        if not batches:
            return {}
        extra_wait_s = self._extra_wait_s(self._large(batches))
        # Add the table's partition to the transaction first. If that fails, no records are written only to be aborted.
        firsts = [self._destinations(self._settings.at_target(one), found[0]) for one, found in batches.items()]
        self._require_table(self._producer.add({self._table_partition}.union(*firsts), self._table_partition))
        began_s = time.monotonic()
        written: dict[TopicPartition, list[OutgoingBatch]] = {}
        runs: dict[TopicPartition, list[Run]] = {}
        going, size_bytes, number = list(batches), 0, 0
        try:
            # A Produce request can carry only one batch for each partition, so send one request after another.
            while going and size_bytes < self._portion.size_bytes and time.monotonic() - began_s <= GOAL_S:
                some = {one: batches[one][number] for one in going}
                read_bytes = sum(batch.size_bytes for batch in some.values())
                try:
                    offsets = self._write(partitions, some, extra_wait_s)
                finally:
                    # Encoding makes `size_bytes` exact. But if it compresses, a full fetch would never fill a round.
                    size_bytes += read_bytes if self._form.codec else sum(batch.size_bytes for batch in some.values())
                for one, offset in offsets.items():
                    written.setdefault(one, []).append(some[one])
                    runs.setdefault(one, []).extend(some[one].runs(offset))
                if self._producer.is_full:
                    break
                number += 1
                going = [
                    one for one in offsets if number < len(batches[one]) and not self._is_large(batches[one][number])
                ]
            self.commit_entries(
                [entry for one in runs for entry in partitions[one].entries_for(runs[one], written[one])]
            )
        except RoundRefused:
            raise
        except (ClientError, KafkaError) as error:
            took_s = time.monotonic() - began_s
            if isinstance(error, TimedOut) or took_s > GOAL_S:
                self._portion.was_too_slow(size_bytes, took_s)
            self._put_back(batches, error, took_s)
            raise
        took_s = time.monotonic() - began_s
        self._portion.took(size_bytes, took_s)
        if self._transaction_ms > TRANSACTION_TIMEOUT_MS:
            self._lasting.has_slow_link = took_s * 1000 > TRANSACTION_TIMEOUT_MS / 2
        return written

    def _is_large(self, batch: OutgoingBatch) -> bool:
        return batch.size_bytes > self._portion.size_bytes and batch.count == 1

    def _large(self, batches: Mapping[TopicPartition, list[OutgoingBatch]]) -> dict[TopicPartition, int]:
        """The size of each partition's first batch, if that is a single record larger than a whole round.

        Only first batches matter, because such a record is only written at the beginning of a round."""
        return {one: found[0].size_bytes for one, found in batches.items() if self._is_large(found[0])}

    def _extra_wait_s(self, large: Mapping[TopicPartition, int]) -> float:
        """The extra time to allow for writing oversized records. `large` has their sizes.

        Raises NeedsOtherTimeout if the producer's transaction timeout does not suit them."""
        refusals = [self._refusals[one] for one in large if one in self._refusals]
        size_bytes = sum(large.values())
        attempts = [ATTEMPT_GROWTH * refusal.longest_s for refusal in refusals]
        extra_s = max([SPEED_MARGIN * self._portion.seconds_for(size_bytes), *attempts])
        if isinstance(self._producer, TransactionalProducer):
            timeouts = max((refusal.timeouts for refusal in refusals), default=0)
            is_slow = self._lasting.has_slow_link or timeouts >= TIMEOUTS_OF_SLOW_LINK
            needed_s = extra_s if is_slow and size_bytes > FIRST_ROUND_BYTES else 0.0
            if (timeout_ms := transaction_timeout_ms(self._transaction_ms, needed_s)) != self._transaction_ms:
                self._lasting.transaction_ms = timeout_ms
                raise NeedsOtherTimeout
        return min(extra_s, self._producer.timeout_ms / 1000)

    def _put_back(self, batches: Mapping[TopicPartition, list[OutgoingBatch]], error: Exception, took_s: float) -> None:
        """After a failed round, postpone the partitions that probably caused it, so that the next rounds can succeed.

        These are the partitions with oversized records or, if there are none, those whose writes timed out."""
        large = self._large(batches)
        whys = {one: f"a record of {size} bytes was not written: {error}" for one, size in large.items()}
        if not whys and isinstance(error, WriteTimedOut):
            silent = set(error.partitions)
            whys = {one: str(error) for one in batches if self._settings.at_target(one) in silent}
        for one, why in whys.items():
            known = self._refusals.get(one)
            if known is None or known.retry_at_s <= time.monotonic():
                self._refuse(one, KafkaError(ErrorCode.REQUEST_TIMED_OUT, why), aborted_after_s=took_s)
                if one in large and (isinstance(error, TimedOut) or took_s * 1000 > self._producer.timeout_ms):
                    self._refusals[one].timeouts = 1 if known is None else known.timeouts + 1

    def _write(
        self,
        partitions: Mapping[TopicPartition, SentPartition],
        batches: Mapping[TopicPartition, OutgoingBatch],
        extra_wait_s: float,
    ) -> dict[TopicPartition, int]:
        """Write one batch to each partition. Returns the target's base offset for each batch that was accepted."""
        here = {self._settings.at_target(one): one for one in batches}
        began_s = time.monotonic()
        try:
            written = self._produce({there: batches[one] for there, one in here.items()}, extra_wait_s)
        except BatchRefused as failure:
            for each in (failure, *failure.also):
                self._refuse(here[each.partition], each, aborted_after_s=time.monotonic() - began_s)
            raise
        for there, error in written.refused.items():
            self._note_refused(here[there], partitions[here[there]], batches[here[there]], error)
        for there, offset in written.offsets.items():
            known = partitions[here[there]].offsets
            if isinstance(known, PartitionOffsets) and offset < known.target_end:
                self._begin_again(here[there], known)
        return {here[there]: offset for there, offset in written.offsets.items()}

    def _note_refused(
        self,
        one: TopicPartition,
        sent: SentPartition,
        batch: OutgoingBatch,
        error: KafkaError,
        aborted_after_s: float | None = None,
    ) -> None:
        """Choose how a partition goes on after the target has refused its next batch."""
        if error.code in TOO_LARGE and batch.count > 1:
            # Retry with smaller batches: the target's limit is unknown, or they grow when it recompresses them.
            sent.batch_bytes_max = min(sent.batch_bytes_max, batch.size_bytes) // 2
        elif error.code in OF_A_RECORD and batch.count > 1:
            # Halve the batch until the refused record is alone. The records before it are copied meanwhile.
            sent.suspect_end_offset, sent.suspect_bytes_max = batch.next_offset, batch.size_bytes // 2
        else:
            self.misses_partition |= error.code in MISSING
            self._refuse(one, error, aborted_after_s=aborted_after_s)
            if error.code in OF_A_RECORD:
                self._refusals[one].record_offset = batch.next_offset - 1

    def _destinations(self, there: TopicPartition, batch: OutgoingBatch) -> set[TopicPartition]:
        """The partitions that `_produce` writes this batch to."""
        return {there}

    def _produce(self, batches: Mapping[TopicPartition, OutgoingBatch], extra_wait_s: float) -> Written:
        encoders = {there: batch.encode for there, batch in batches.items()}
        return self._producer.write(encoders, extra_wait_s=extra_wait_s)

    def _begin_again(self, partition: TopicPartition, offsets: PartitionOffsets) -> NoReturn:
        """Clear a partition's entries in the offset table, and raise KafkaError so that the mirror reconnects.

        Called when the target has lost copied records, or its topic was created again. Writing on would leave a gap.
        The next connection copies the partition from its first record, or reports that the target has other records."""
        self._producer = self._new_producer()
        self.commit_entries(offsets.clear())
        raise KafkaError(
            ErrorCode.OFFSET_OUT_OF_RANGE, "the target lacks records of {}-{} that were copied".format(*partition)
        )

    def _advance(
        self, one: TopicPartition, sent: SentPartition, read: CommittedBatches, written: Sequence[OutgoingBatch]
    ) -> None:
        position = sent.position
        if len(written) == len(read.batches) and read.next_offset > position:
            sent.position, sent.leader_epoch = read.next_offset, read.leader_epoch
        elif written:
            sent.position, sent.leader_epoch = written[-1].next_offset, written[-1].leader_epoch
        self._lasting.bytes_copied[sent.key] += sum(batch.size_bytes for batch in written)
        if len(written) < len(read.batches):
            self._skip_if_asked(one, sent, read.batches[len(written)])
        if read.next_offset > position:
            self._served[one] = self._number
        if sent.position > position or sent.position >= sent.end:
            sent.advanced_s = time.monotonic()
            if one in self._refusals and self._refusals[one].retry_at_s <= sent.advanced_s:
                del self._refusals[one]
        if sent.position >= sent.end:
            sent.complete_s = sent.advanced_s

    def _skip_if_asked(self, one: TopicPartition, sent: SentPartition, unwritten: OutgoingBatch) -> None:
        """Pass the first batch that was not written, if it is one refused record that an operator has given up."""
        refusal, offset = self._refusals.get(one), unwritten.next_offset - 1
        if refusal is not None and unwritten.count == 1 and refusal.record_offset == offset < sent.skipped_end_offset:
            logger.warning("the mirror %s skips offset %d of %s-%d, which the target refuses", self._name, offset, *one)
            if offset >= sent.settled_offset:
                sent.lost, sent.skipped = sent.lost + 1, sent.skipped + 1
            sent.position, sent.leader_epoch = unwritten.next_offset, unwritten.leader_epoch
            sent.suspect_end_offset, sent.suspect_bytes_max = sent.skipped_end_offset, 1
            del self._refusals[one]

    def _refuse(self, partition: TopicPartition, error: KafkaError, *, aborted_after_s: float | None = None) -> None:
        """Note a refusal, and choose when the partition is tried again.

        `aborted_after_s` is the duration of an attempt that made the transaction abort. The other partitions then get
        at least that much time before such an attempt is repeated."""
        known = self._refusals.get(partition)
        failures = 1 if known is None else known.failures + 1
        if failures == 1 and not error.code.retriable:
            logger.warning("the mirror %s cannot copy %s-%d, and tries again: %s", self._name, *partition, error)
        first_s, longest_s = FIRST_RETRY_S, self._settings.mirror_failed_retry_max_backoff_ms / 1000
        is_passing, has_aborted = (
            error.code.retriable and error.code is not ErrorCode.CORRUPT_MESSAGE,
            aborted_after_s is not None,
        )
        # Retry soon after a temporary error, but not after a network error: connecting can block all partitions for
        # seconds.
        if is_passing and not has_aborted and error.code is not ErrorCode.NETWORK_EXCEPTION:
            first_s, longest_s = FIRST_RETRY_OF_MOVED_S, min(longest_s, RETRY_OF_MOVED_S_MAX)
        if aborted_after_s is not None:
            self._lasting.doubtful_at_s = time.monotonic() + aborted_after_s
        took_s = max(aborted_after_s or 0.0, 0.0 if known is None else known.longest_s)
        retry_at_s = time.monotonic() + growing_pause_s(failures, first_s, longest_s)
        self._refusals[partition] = Refusal(str(error), failures, retry_at_s, is_passing, has_aborted, took_s)


def transactional_id(name: str, cluster_id: str, settings: MirrorSettings) -> str:
    """The name of a site comes first, so that an ACL for the prefix also covers its next disk."""
    return (
        f"millstream-mirror-{name}-{cluster_id}" if settings.mirror_merge else f"millstream-mirror-{cluster_id}-{name}"
    )


def transaction_timeout_ms(present_ms: int, needed_s: float) -> int:
    """The timeout for a transaction whose oversized records need `needed_s`. It is `present_ms` if that suits."""
    needed_ms = min(round(needed_s * 1000) + TRANSACTION_TIMEOUT_MS // 2, LONG_TRANSACTION_MS_MAX)
    if needed_ms <= TRANSACTION_TIMEOUT_MS:
        return TRANSACTION_TIMEOUT_MS
    return present_ms if present_ms >= needed_ms else min(2 * needed_ms, LONG_TRANSACTION_MS_MAX)


def _in_batches(entries: Sequence[Entry]) -> Iterator[Sequence[Entry]]:
    start = size_bytes = 0
    for index, (key, value) in enumerate(entries):
        size_bytes += len(key) + len(value or b"")
        if size_bytes >= ENTRIES_BYTES_MAX or index == len(entries) - 1:
            yield entries[start : index + 1]
            start, size_bytes = index + 1, 0
