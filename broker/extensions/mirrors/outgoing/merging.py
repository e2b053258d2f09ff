"""What a merging mirror does differently: it appends to topics of a centre, which other sites write, too.

| | outgoing mirror | with `mirror.merge` |
|---|---|---|
| records | unchanged | with a header that names the site |
| partition | the same number | by key, as Kafka's Java producer chooses it. Without a key, by the local number |
| topics at the target | get the partitions and settings of this cluster | keep theirs, or get `cleanup.policy` |
| groups and schemas | are copied | are not copied |
| table | maps offsets (`offsets.py`) | says what was sent (`site_table.py`) |
| transactions | cross the link | run at the centre, if that is a Millstream cluster |
| this cluster has lost sent records | the partition fails | it goes on with the records that were not sent |
"""

from __future__ import annotations

import math
import random
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from copy import copy
from functools import partial
from typing import Any, NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.comparing import Log
from millstream.broker.client.round_producer import RoundProducer, RoundRefused, round_producer
from millstream.broker.client.sites import SITE_HEADER, SITE_TOPIC, read_site
from millstream.broker.client.transactional_producer import BatchRefused, TransactionalProducer, WriteTimedOut, Written
from millstream.broker.extensions.mirrors.outgoing.former_names import FormerNames
from millstream.broker.extensions.mirrors.outgoing.offsets import Entry
from millstream.broker.extensions.mirrors.outgoing.records import (
    JOINED_BYTES_MAX,
    CommittedBatches,
    OutgoingBatch,
    combined,
)
from millstream.broker.extensions.mirrors.outgoing.rounds import (
    OF_A_RECORD,
    Lasting,
    MustReconnect,
    Rounds,
    SentPartition,
    transactional_id,
)
from millstream.broker.extensions.mirrors.outgoing.sent_topics import require_only_sender
from millstream.broker.extensions.mirrors.outgoing.session import TABLE_CONFIGS, OutgoingSession, is_led
from millstream.broker.extensions.mirrors.outgoing.site_table import SiteTable, Stretches
from millstream.broker.extensions.mirrors.outgoing.table_topic import ensure_table
from millstream.broker.extensions.mirrors.outgoing.topics import create_merged_topic, partition_counts
from millstream.broker.extensions.mirrors.sync.remarks import Skip
from millstream.broker.metadata import MetadataImage, TopicImage
from millstream.broker.metadata_log import uuid_text
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.fetch import PartitionData
from millstream.protocol.partitioner import partition_of

# A site reads its whole table at every start, so small segments let the centre compact it early. The timestamps are
# the centre's, because the clock of a site can be far off.
SITE_TABLE_CONFIGS = {
    **TABLE_CONFIGS,
    "segment.bytes": "1048576",
    "segment.ms": "600000",
    "message.timestamp.type": "LogAppendTime",
}
# Each round leaves a marker, which compaction keeps for a day by default. A shorter time is safe only in a Millstream
# cluster, which also keeps markers while a replica is not in sync.
SHORT_MARKERS_CONFIGS = {"delete.retention.ms": "600000"}
# Clones of one disk have one transactional id, so each connection fences the other clone. They wait up to this long
# before they connect, and so take turns.
TURN_S_MAX = 10.0
# After a refusal of a batch with records of several local partitions, they get batches of their own for this long.
APART_S = 600.0
# The size limit of a round that tries refused records again. If the centre still refuses, all its bytes are wasted.
RETRY_BYTES_MAX = 16 * 1024

# The parts of a local batch, by their partition at the centre.
Parts = dict[TopicPartition, OutgoingBatch]


class Divided(NamedTuple):
    """A local batch with its parts."""

    batch: OutgoingBatch
    parts: Parts


class MergingSession(OutgoingSession):
    _rounds: MergingRounds

    def __init__(self, table: SiteTable, settings: MirrorSettings, **others: Any) -> None:
        super().__init__(table.name, settings, **others)
        self._site = table

    def _connect(self) -> None:
        if self._site.has_clone:
            longest_s = min(TURN_S_MAX, self._settings.mirror_failed_retry_max_backoff_ms / 1000)
            self._is_stopped.wait(random.uniform(longest_s / 2, longest_s))
        self._rounds = MergingRounds(self._site, self._image, self._settings, self._lasting, self._own, self._target)
        configs = SITE_TABLE_CONFIGS | (SHORT_MARKERS_CONFIGS if self._rounds.runs_at_centre else {})
        ensure_table(self._target, SITE_TOPIC.format(self._name), configs)
        self._site.read_all(self._target)

    def send_only_report(self) -> None:
        """Tell the centre why this site sends no records. Raises ClientError or KafkaError."""
        if self._site.is_outdated:
            self._connect()
            self._rounds.commit_entries([])

    def _prepare_topics(self, topics: Mapping[str, TopicImage], skip: Skip) -> None:
        self._site.read_new(self._target)
        if self._site.is_outdated and not self._is_stopped.is_set():
            self._rounds.commit_entries([])
        existing = partition_counts(self._target, list(map(self._settings.target_name, topics)))
        former = FormerNames(self._settings.mirror_renamed_from, self._image().cluster_id, self._target, self._fence)
        for name, topic in topics.items():
            there = self._settings.target_name(name)
            try:
                self._require_only_sender(topic)
                self._rounds.partition_counts[there] = existing.get(there) or create_merged_topic(
                    self._own, self._target, name, there
                )
                self._resume(topic, former, skip)
            except KafkaError as error:
                self._has_left_out = True
                self._skip_topic(topic, error, skip)

    def _require_only_sender(self, topic: TopicImage) -> None:
        """Raises KafkaError, and stops sending the topic, if another mirror merges it into the same centre."""
        image = self._image()
        if self._name not in image.mirrors:
            raise MustReconnect  # it was deleted or renamed, and is about to stop
        try:
            require_only_sender(image, image.mirrors[self._name], topic)
        except KafkaError:
            for index in range(len(topic.partitions)):
                self.partitions.pop((topic.name, index), None)
            raise

    def _fence(self, name: str) -> None:
        former_id = transactional_id(name, self._image().cluster_id, self._settings)
        if round_producer(self._target, former_id) is None:
            TransactionalProducer(self._target, former_id)

    def _resume(self, topic: TopicImage, former: FormerNames, skip: Skip) -> None:
        """Add the topic's partitions that are not being sent yet."""
        for each in topic.partitions:
            one = topic.name, each.partition
            if one in self.partitions:
                continue
            if not is_led(self._image(), one):
                self._has_left_out = True
                skip("partition", "{}-{}".format(*one), "it has no leader. It is copied later")
                continue
            stretches = self._sent_stretches(topic, each.partition, former)
            self.partitions[one] = SentPartition(stretches, stretches.next_offset, stretches.leader_epoch)
            self._carry_over(one)
            if one in self._former:
                # The limit is found by halving, and a refused batch can end the connection.
                self.partitions[one].batch_bytes_max = self._former[one].batch_bytes_max

    def _sent_stretches(self, topic: TopicImage, index: int, former: FormerNames) -> Stretches:
        """What the centre has of a partition. Raises ClientError or KafkaError."""
        key, log = (topic.name, uuid_text(topic.topic_id), index), Log(self._own, (topic.name, index))
        own, stored = self._progress.of((topic.topic_id, index)), self._progress.stored((topic.topic_id, index))
        known, leader_epoch = self._site.stretches.get(key, {}), topic.partitions[index].leader_epoch
        last_sent = self._former.get((topic.name, index))
        previous = last_sent.offsets if last_sent is not None and isinstance(last_sent.offsets, Stretches) else None
        stretches = Stretches(key, known)
        stretches.resume(log, leader_epoch, own, previous)
        # Up to this offset, the table may lack entries although the centre has the records.
        unnoted_end_offset = log.end() if self._site.has_expired and not stretches.copied_end_offset else 0
        renamed_end_offset = 0 if stored is None else stored.renamed_end_offset
        if (
            self._settings.mirror_renamed_from
            and stretches.copied_end_offset < max(1, renamed_end_offset)
            and log.end()
        ):
            inherited = {
                name: stretch
                for name, stretch in former.stretches(key).items()
                if name not in known or known[name].end < stretch.end
            }
            if former.hidden and (own is None or max(own.offset, log.start()) < renamed_end_offset):
                raise former.refusal()
            if not former.is_complete:
                unnoted_end_offset = max(unnoted_end_offset, renamed_end_offset)
            if inherited:
                # The own table gets the entries, so that the former one is not needed again.
                self._rounds.commit_entries(Stretches(key, inherited).entries())
                stretches = Stretches(key, known | inherited)
                stretches.resume(log, leader_epoch, own, previous)
        if own is not None and own.leader_epoch >= 0:
            # An older image of this disk can still have records that were gone when their entry was written.
            unnoted_end_offset = max(unnoted_end_offset, stretches.incomparable_end_offset)
        if own is not None and unnoted_end_offset and (entries := stretches.assume(log, own, unnoted_end_offset)):
            self._rounds.commit_entries(entries)
        return stretches


class MergingRounds(Rounds):
    """Rounds in which a local batch is divided among the partitions of the centre. It counts only if all parts do."""

    def __init__(
        self,
        table: SiteTable,
        image: Callable[[], MetadataImage],
        settings: MirrorSettings,
        lasting: Lasting,
        own: Client,
        target: Client,
    ) -> None:
        super().__init__(table.name, image().cluster_id, settings, lasting, own, target)
        self._site, self._image = table, image
        # The number of partitions of each topic at the centre.
        self.partition_counts: dict[str, int] = {}
        # For the sites that merge into this cluster: whether the site is the target of this mirror.
        self._is_target: dict[str, bool] = {}
        # The errors of batches of which only some parts were written, under the names that `_produce` got.
        self._torn: dict[TopicPartition, BatchRefused] = {}
        # For each `write` of the present round: its local batches, under the same names.
        self._writes: list[dict[TopicPartition, Divided]] = []

    def _new_producer(self) -> TransactionalProducer | RoundProducer:
        return round_producer(self._target, self._transactional_id) or super()._new_producer()

    @property
    def runs_at_centre(self) -> bool:
        return isinstance(self._producer, RoundProducer)

    def copy(self, partitions: Mapping[TopicPartition, SentPartition]) -> int | None:
        if self._site.is_outdated:
            self.commit_entries([])
        return super().copy(partitions)

    def commit_entries(self, entries: Sequence[Entry]) -> None:
        sent_ms = None if entries else self._site.last_sent_ms(self._target)
        try:
            records = self._commit([*entries, self._site.sender(sent_ms)])
        except RoundRefused as refused:
            self._require_table(Written(refused={error.partition: error for _, error in refused.refusals}))
            raise
        self._site.committed(records, self._target)

    def _require_table(self, written: Written) -> None:
        """A restored centre accepts a transaction if it knows the producer's epoch, but none of its batches.

        The entries would then claim the lost records, so the table's offset is checked before the commit. A round that
        runs at the centre has no offset yet. It has its own epoch, which an older backup does not know."""
        super()._require_table(written)
        if not self.runs_at_centre and self._table_partition in written.offsets:
            self._require_whole_table(written.offsets[self._table_partition])

    def _batch_bytes_max(self, one: TopicPartition, sent: SentPartition) -> int:
        bytes_max = super()._batch_bytes_max(one, sent)
        return min(bytes_max, RETRY_BYTES_MAX) if one in self._refusals else bytes_max

    def _write_round(
        self, partitions: Mapping[TopicPartition, SentPartition], batches: Mapping[TopicPartition, list[OutgoingBatch]]
    ) -> dict[TopicPartition, list[OutgoingBatch]]:
        """A centre that runs the transaction refuses the whole round. It then gets the round without those batches."""
        batches = {one: listed[:1] if one in self._refusals else listed for one, listed in batches.items()}
        sizes = [(batch, batch.size_bytes) for listed in batches.values() for batch in listed]
        while True:
            before = {one: (copy(partitions[one].offsets), partitions[one].lost) for one in batches}
            began_s, self._writes = time.monotonic(), []
            try:
                return super()._write_round(partitions, batches)
            except RoundRefused as refused:
                for one, (offsets, lost) in before.items():
                    partitions[one].offsets, partitions[one].lost = offsets, lost
                batches = self._without(refused, partitions, batches, time.monotonic() - began_s)
                for batch, size_bytes in sizes:
                    batch.size_bytes = size_bytes  # encoding has changed it
            finally:
                self._writes = []

    def _without(
        self,
        refused: RoundRefused,
        partitions: Mapping[TopicPartition, SentPartition],
        batches: Mapping[TopicPartition, list[OutgoingBatch]],
        took_s: float,
    ) -> dict[TopicPartition, list[OutgoingBatch]]:
        """The batches of each partition that come before its first refused one."""
        left = dict(batches)
        for number, error in refused.refusals:
            senders = {
                there: sent.batch for there, sent in self._writes[number].items() if error.partition in sent.parts
            }
            if len(senders) > 1 and error.code in OF_A_RECORD:
                # The error does not say whose record has caused it.
                self._lasting.apart_until_s = time.monotonic() + APART_S
                continue
            for there, batch in senders.items():
                one = self._settings.at_source(there)
                if left[one] and left[one][0] is batch:
                    # Its next attempts get rounds of their own, so that the other partitions are not sent twice.
                    self._note_refused(one, partitions[one], batch, error, took_s)
                left[one] = [other for other in left[one] if other.next_offset < batch.next_offset]
        return {one: listed for one, listed in left.items() if listed}

    def _committed(
        self, one: TopicPartition, sent: SentPartition, data: PartitionData, free_bytes: int
    ) -> CommittedBatches | None:
        topic = self._image().topics_by_name.get(one[0])
        if topic is None or uuid_text(topic.topic_id) != sent.offsets.topic_id:
            return None  # a fetch names the topic, so `data` can be of a new one
        found = super()._committed(one, sent, data, free_bytes)
        if found is not None and self._came_from_target(found):
            why = (
                "it has records that the target has merged into it, so they would go round for ever. Exclude the topic"
            )
            self._refuse(one, KafkaError(ErrorCode.INVALID_REQUEST, f"{why} from one of the two mirrors"))
            return None
        if found is not None and len(found.batches) > 1:
            destination = partial(self._destination, self._settings.at_target(one))
            found.batches = combined(found.batches, destination, self._form, self._batch_bytes_max(one, sent))
        return found

    def _came_from_target(self, found: CommittedBatches) -> bool:
        headers = (header for batch in found.batches for record in batch.records for header in record.headers)
        for site in {value for name, value in headers if name == SITE_HEADER and value}:
            name = site.decode(errors="replace")
            if SITE_TOPIC.format(name) in self._image().topics_by_name:
                if name not in self._is_target:
                    target_id = self._target.retry(lambda: self._target.metadata([])).cluster_id
                    self._is_target[name] = read_site(self._own, name).cluster_id == target_id
                if self._is_target[name]:
                    return True
        return False

    def _stop(self, partition: TopicPartition, sent: SentPartition) -> None:
        raise MustReconnect  # the next session finds out which of the local records were sent

    def _write(
        self,
        partitions: Mapping[TopicPartition, SentPartition],
        batches: Mapping[TopicPartition, OutgoingBatch],
        extra_wait_s: float,
    ) -> dict[TopicPartition, int]:
        began_s = time.monotonic()
        offsets = super()._write(partitions, batches, extra_wait_s)
        for there, error in self._torn.items():
            one = self._settings.at_source(there)
            if one in self._refusals and self._refusals[one].retry_at_s > began_s:
                self._refuse(one, error, aborted_after_s=time.monotonic() - began_s)
        if self._torn:
            raise MustReconnect  # which aborts the transaction
        return offsets

    def _destinations(self, there: TopicPartition, batch: OutgoingBatch) -> set[TopicPartition]:
        return {self._destination(there, key) for key in {record.key for record in batch.records}}

    def _destination(self, there: TopicPartition, key: bytes | None) -> TopicPartition:
        count = self.partition_counts[there[0]]
        return there[0], there[1] % count if key is None else partition_of(key, count)

    def _produce(self, batches: Mapping[TopicPartition, OutgoingBatch], extra_wait_s: float) -> Written:
        """The keys of `batches` and of the result are the centre's topics with the local partition numbers."""
        result, parts = Written(), {there: self._divided(there, batch) for there, batch in batches.items()}
        # Write no part of a batch if the partition of another part is known to be unavailable.
        refused = self._producer.add({each for found in parts.values() for each in found}).refused
        for there in batches:
            if unavailable := parts[there].keys() & refused.keys():
                result.refused[there] = _renamed(refused[min(unavailable)], there)
                del parts[there]
        for members, joined in self._requests(parts):
            estimate_bytes = sum(batch.size_bytes for batch in joined.values())
            self._writes.append({there: Divided(batches[there], parts[there]) for there in members})
            refused = self._send(members, joined, parts, extra_wait_s)
            share = sum(batch.size_bytes for batch in joined.values()) / estimate_bytes
            for there in members:
                batches[there].size_bytes = math.ceil(batches[there].size_bytes * share)
                if failed := parts[there].keys() & refused.keys():
                    result.refused[there] = _renamed(refused[min(failed)], there)
                    if len(failed) < len(parts[there]):
                        self._torn[there] = result.refused[there]
                else:
                    result.offsets[there] = 0  # no table maps the offsets
        return result

    def _divided(self, there: TopicPartition, batch: OutgoingBatch) -> Parts:
        return batch.divided(lambda key: self._destination(there, key), self._form.headers)

    def _requests(self, parts: Mapping[TopicPartition, Parts]) -> Iterator[tuple[list[TopicPartition], Parts]]:
        """Join the parts for the same partition while they fit. Yields the local batches and the parts of a request."""
        bytes_max = JOINED_BYTES_MAX if time.monotonic() >= self._lasting.apart_until_s else 0
        members: list[TopicPartition] = []
        joined: Parts = {}
        for there, found in parts.items():
            if any(joined[one].size_bytes + found[one].size_bytes > bytes_max for one in found.keys() & joined.keys()):
                yield members, joined
                members, joined = [], {}
            members.append(there)
            for one, part in found.items():
                joined.setdefault(one, OutgoingBatch(part.compression)).extend(part)
        if members:
            yield members, joined

    def _send(
        self, members: list[TopicPartition], joined: Parts, parts: Mapping[TopicPartition, Parts], extra_wait_s: float
    ) -> dict[TopicPartition, BatchRefused]:
        """Write one request. Returns the errors by partition of the centre. Exceptions name the `members` instead."""
        try:
            refused = super()._produce(joined, extra_wait_s).refused
        except WriteTimedOut as error:
            silent = [there for there in members if not parts[there].keys().isdisjoint(error.partitions)]
            raise WriteTimedOut(str(error), silent) from None
        except BatchRefused as error:
            errors = {
                there: each for each in (error, *error.also) for there in members if each.partition in parts[there]
            }
            first, *others = (_renamed(each, there) for there, each in errors.items())
            first.also = others
            raise first from None
        if any(sum(one in parts[there] for there in members) > 1 for one in refused):
            # The error does not say whose record has caused it.
            self._lasting.apart_until_s = time.monotonic() + APART_S
            raise MustReconnect
        return refused


def _renamed(error: BatchRefused, partition: TopicPartition) -> BatchRefused:
    return BatchRefused(error.code, error.message, partition)
