"""Records that the source got after its copy was promoted: finds them, and appends them to the copy.

A record is late if it is committed at the source, and

- it comes after the end of what was copied, or
- its transaction was open at the promotion, so that the copy has aborted it.

Records that a mirror of this cluster sends back to the source are not late. Neither are those that were appended
already: PROGRESS_TOPIC says up to where, and is written in the same transactions as the records.
"""

from __future__ import annotations

import re
import time
from bisect import bisect_right
from collections.abc import Iterator, Mapping
from functools import cached_property, partial
from itertools import islice
from typing import NamedTuple

import msgspec

from millstream.broker.client.client import Client
from millstream.broker.client.comparing import Log
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.consumer import Progress, consume, fetch_once
from millstream.broker.client.mirrors import LATE, TABLE_TOPIC, Outcome, Skipped
from millstream.broker.client.new_records import NewRecord, NewRecords
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.client.sites import SITE_TOPICS
from millstream.broker.client.transactional_producer import TransactionalProducer, encode_records
from millstream.broker.extensions.mirrors.outgoing.offsets import Key
from millstream.broker.extensions.mirrors.outgoing.records import batches_of
from millstream.broker.extensions.mirrors.outgoing.topics import (
    BATCH_LIMIT,
    batch_if_kept,
    partition_counts,
    prepare_topic,
)
from millstream.broker.extensions.mirrors.sync.remarks import name_first
from millstream.broker.metadata_log import uuid_text
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.broker.operations.old_records import TooOld, TopicRetentionCheck
from millstream.broker.operations.retention import POLICY
from millstream.protocol import TopicPartition
from millstream.protocol.records import BatchHeader, Record

PROGRESS_TOPIC = "__mirror_late_records"
PROGRESS = (PROGRESS_TOPIC, 0)
# How many fetches a quick check for late records makes for each partition.
QUICK_FETCHES = 2
OVERWRITES = (
    "the topic is compacted and has newer records here, whose values the late records could overwrite. To append them "
    "anyway, add --accept-loss"
)
EXPIRED = (
    "late records are older than retention.ms here, so they would be deleted within minutes. First run `millstream "
    "configs alter topic {} --set retention.ms=-1`, or add --accept-loss"
)
_TABLE = re.compile(re.escape(TABLE_TOPIC).replace(r"\{\}", ".+"))


class Tail(NamedTuple):
    """The range of offsets in a source partition that must be searched for late records.

    It reaches from `start` to `end`, the last stable offset. `promoted_end` is where copying ended. `aborted` maps
    producer ids to the first offsets of the transactions that the promotion aborted in the copy."""

    source: Log
    target: TopicPartition
    start: int
    end: int
    promoted_end: int
    aborted: Mapping[int, int]


class LateRecords:
    """Finds the records that the source committed after its copy was promoted, and appends them to the copy.

    `ends` has the offsets at which the promoted copies ended. All methods raise ClientError or KafkaError."""

    def __init__(
        self, settings: MirrorSettings, ends: Mapping[TopicPartition, int], source: Client, own: Client
    ) -> None:
        self._settings, self._ends, self._source, self._own = settings, ends, source, own
        # Remarks about the topics and partitions that could not be checked for late records.
        self.doubts: list[Skipped] = []

    def find(self, *, is_quick: bool) -> list[Skipped]:
        """One remark for each partition that has late records."""
        found = []
        for tail in self._tails():
            count, first, position = 0, -1, tail.start
            for fetches, (records, position) in enumerate(self._read(tail), 1):  # noqa: B007 - used after the loop
                first = records[0].offset if records and not count else first
                count += len(records)
                if is_quick and fetches >= QUICK_FETCHES:
                    break
            if count:
                amount = f"at least {count}" if position < tail.end else str(count)
                found.append(
                    Skipped(LATE, str(tail.source), f"only the source has {amount} records, from offset {first} on")
                )
            elif position < tail.end:
                self._doubt(
                    tail.source, f"the offsets from {position} on were not read. `millstream mirrors verify` reads all"
                )
        return found

    def first_aborted(self, target: TopicPartition) -> int:
        """The first offset of the earliest transaction that the promotion aborted, or else where copying ended.

        The source may have committed such a transaction later, so the two sides can differ from here on."""
        return min(self._aborted(target).values(), default=self._ends[target])

    def append(self, name: str, seconds_max: float, *, accept_loss: bool) -> Outcome:
        """Append late records to their copies. The outcome `has_more` if time ran out."""
        until_s = time.monotonic() + seconds_max
        existing = partition_counts(self._own, [PROGRESS_TOPIC]).get(PROGRESS_TOPIC)
        prepare_topic(self._own, PROGRESS_TOPIC, 1, existing, {"cleanup.policy": "compact"})
        # Create the producer first: it fences any other run of this command before the saved progress is read.
        producer = TransactionalProducer(self._own, f"millstream-mirror-late-{name}")
        outcome = Outcome()
        for tail in self._tails():
            if not accept_loss and self._may_overwrite(tail, producer.producer_id):
                outcome.refusals.append(f"{tail.source}: {OVERWRITES}")
                continue
            try:
                deciding = -1 if accept_loss else self._deciding_offset(tail)
            except TooOld:
                outcome.refusals.append(f"{tail.source}: {EXPIRED.format(tail.target[0])}")
                continue
            for records, position in self._read(tail):
                written, refusal = self._append(producer, tail, records, position, deciding)
                outcome.appended += written
                if refusal:
                    outcome.refusals.append(f"{tail.source}: {refusal}")
                    break
                if position > deciding and time.monotonic() > until_s:
                    outcome.has_more = True
                    return outcome
        return outcome

    def _may_overwrite(self, tail: Tail, own_producer_id: int) -> bool:
        """Whether there are late records, and the copy is compacted and has got other records since its promotion."""
        topic, target = tail.target[0], tail.target
        if "compact" not in (describe_topics_configs(self._own, [topic], keys=[POLICY])[topic][POLICY].value or ""):
            return False
        start = max(tail.promoted_end, first_offsets(self._own, [target])[target])
        newer = Progress(
            {target: start},
            end_offsets(self._own, [target]),
            is_wanted=lambda header: header.producer_id != own_producer_id,
        )
        has_newer = any(records for _, records in consume(self._own, newer))
        return has_newer and any(records for records, _ in self._read(tail))

    def _deciding_offset(self, tail: Tail) -> int:
        """The late record that must share a segment with the expired ones before it, or -1. Raises TooOld."""
        topic, index = tail.target
        check, limit = TopicRetentionCheck(self._own, topic, index + 1, index), self._batch_limit(topic)
        for records, _ in self._read(tail):
            rows = (NewRecord(it.offset, it.key, it.value, timestamp=it.timestamp) for it in records)
            for batch in batches_of(records, limit):
                check.add(NewRecords.of(islice(rows, batch.count)))
            if check.is_passed:
                break
        check.end()
        return check.batch_ends[0][0] if check.batch_ends else -1

    def _batch_limit(self, topic: str) -> int:
        return int(describe_topics_configs(self._own, [topic], keys=[BATCH_LIMIT])[topic][BATCH_LIMIT].value or 0)

    def _append(
        self, producer: TransactionalProducer, tail: Tail, records: list[Record], position: int, deciding: int
    ) -> tuple[int, str]:
        """Append late records, and commit. Returns how many it has appended, and why the others were refused.

        A batch ends at the `deciding` offset. No transaction ends before it, because a marker could begin a segment."""
        count, refusal, limit = 0, "", self._batch_limit(tail.target[0])
        cut = bisect_right(records, deciding, key=lambda each: each.offset)
        for batch in (*batches_of(records[:cut], limit), *batches_of(records[cut:], limit)):
            if refused := producer.write({tail.target: batch.encode}).refused:
                position = batch.sources[0][0]
                refusal = f"the record at offset {position} is refused here: {refused[tail.target]}"
                break
            count += batch.count
        if position <= deciding and not refusal:
            return count, refusal
        entry = Record(0, time.time_ns() // 1_000_000, self._key(tail.target), b"%d" % position)
        for error in producer.write({PROGRESS: partial(encode_records, [entry])}).refused.values():
            raise error
        producer.commit()
        return count, refusal

    # --- what the source has ----------------------------------------------------------------------------------------

    def _tails(self) -> Iterator[Tail]:
        settings, source = self._settings, self._source
        names = sorted({settings.source_name(topic) for topic, _ in self._ends})
        counts = partition_counts(source, names)
        if hidden := [name for name in names if name not in counts]:
            why = "the source has deleted the topic, or the login may not see it any more"
            self.doubts.append(Skipped(LATE, f"of {name_first(hidden)}", why))
        partitions = [(name, index) for name, count in counts.items() for index in range(count)]
        led = source.with_leader(partitions)
        for one in sorted(set(partitions).difference(led)):
            self._doubt(Log(source, one), "the partition has no leader at the source")
        ends, stable = end_offsets(source, led), end_offsets(source, led, read_committed=True)
        firsts, progress = first_offsets(source, led), self._progress()
        for one in led:
            log, target = Log(source, one), settings.at_target(one)
            promoted_end = self._ends.get(target, 0)
            if ends[one] < promoted_end:
                self._doubt(log, f"the source ends at offset {ends[one]}, so it has lost records or is another topic")
            elif stable[one] < ends[one]:
                self._doubt(log, "a transaction is open at the source. If it commits, the copy lacks its records")
            if ends[one] <= promoted_end:
                # Nothing is late: even the commit of an earlier transaction would have added a marker at the source.
                continue
            if promoted_end and not self._own.with_leader([target]):
                self._doubt(log, "the copy has no leader")
                continue
            aborted, done = self._aborted(target), progress.get(self._key(target), 0)
            start = max(done, min(aborted.values(), default=promoted_end))
            if firsts[one] > max(done, promoted_end) and not self._own_producers:
                self._doubt(log, f"the source has deleted what it got after the promotion, up to offset {firsts[one]}")
            if max(start, firsts[one]) < stable[one]:
                yield Tail(log, target, max(start, firsts[one]), stable[one], promoted_end, aborted)

    def _read(self, tail: Tail) -> Iterator[tuple[list[Record], int]]:
        """Yields the late records of each fetch from the source, with the offset at which the next fetch begins."""
        own_producers, partition = self._own_producers, tail.source.partition

        def is_wanted(header: BatchHeader) -> bool:
            if header.next_offset > tail.promoted_end:
                return header.producer_id not in own_producers
            return header.is_transactional and header.base_offset >= tail.aborted.get(header.producer_id, tail.end)

        progress = Progress({partition: tail.start}, {partition: tail.end}, read_committed=True, is_wanted=is_wanted)
        while progress.unfinished():
            records = [record for _, some in fetch_once(self._source, progress, [partition]) for record in some]
            yield records, min(progress.positions[partition], tail.end)

    @cached_property
    def _own_producers(self) -> frozenset[int]:
        """The producer ids with which this cluster's outgoing mirrors write to the source.

        They are found in the topics at the source in which those mirrors keep their offset mappings."""
        ids = {uuid_text(topic_id) for topic_id in self._topic_ids.values()}
        names = [topic.name or "" for topic in self._source.retry(lambda: self._source.metadata(None)).topics]
        tables = self._source.with_leader(
            (name, 0) for name in names if _TABLE.fullmatch(name) or SITE_TOPICS.fullmatch(name)
        )
        found, producer_id = set(), -1

        def note(header: BatchHeader) -> bool:
            nonlocal producer_id
            producer_id = header.producer_id
            return producer_id not in found

        ends = end_offsets(self._source, tables, read_committed=True)
        progress = Progress(first_offsets(self._source, tables), ends, read_committed=True, is_wanted=note)
        for _, records in consume(self._source, progress):
            if any(msgspec.json.decode(record.key or b"", type=Key).id in ids for record in records):
                found.add(producer_id)
        return frozenset(found)

    def _doubt(self, log: Log, why: str) -> None:
        self.doubts.append(Skipped(LATE, str(log), why))

    # --- what this cluster has --------------------------------------------------------------------------------------

    def _aborted(self, target: TopicPartition) -> dict[int, int]:
        """The first offset of each transaction that the promotion has aborted, by producer id.

        The promotion wrote its abort markers right after the last copied record. So a read_committed fetch at that
        offset returns these transactions in `aborted_transactions`."""
        end = self._ends.get(target, 0)
        # There are none if retention has deleted the promotion's abort markers.
        found = batch_if_kept(self._own, target, end, read_committed=True).aborted_transactions if end else None
        return {each.producer_id: each.first_offset for each in found or () if each.first_offset < end}

    @cached_property
    def _topic_ids(self) -> dict[str, bytes]:
        return {topic.name or "": topic.topic_id for topic in self._own.retry(lambda: self._own.metadata(None)).topics}

    def _key(self, target: TopicPartition) -> bytes:
        """The key under which PROGRESS_TOPIC stores how far a partition's late records were appended.

        It includes the offset where copying ended, because a topic can be mirrored and promoted a second time."""
        return (
            f"{uuid_text(self._topic_ids.get(target[0], bytes(16)))} {target[1]} {self._ends.get(target, 0)}".encode()
        )

    def _progress(self) -> dict[bytes | None, int]:
        if PROGRESS_TOPIC not in partition_counts(self._own, [PROGRESS_TOPIC]):
            return {}
        # Read up to the high watermark, not the last stable offset. The last transaction may be committed although its
        # marker has not arrived yet.
        progress = Progress(
            first_offsets(self._own, [PROGRESS]), end_offsets(self._own, [PROGRESS]), read_committed=True
        )
        return {each.key: int(each.value or 0) for _, records in consume(self._own, progress) for each in records}
