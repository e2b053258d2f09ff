"""One connection of an outgoing mirror: reads the table of offsets, then copies until an error.

Between the rounds of records (`rounds.py`), it looks for new topics, and copies their settings. After an
error, the next `OutgoingSession` begins with what the table has.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable, Mapping, Sequence

from millstream.broker.client.client import Client
from millstream.broker.client.comparing import Log
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.mirrors import TABLE_TOPIC, Skipped
from millstream.broker.client.offsets import end_offsets, first_offsets
from millstream.broker.extensions.mirrors.outgoing.offsets import Entry, PartitionOffsets, read_table
from millstream.broker.extensions.mirrors.outgoing.progress import Progress
from millstream.broker.extensions.mirrors.outgoing.records import Run
from millstream.broker.extensions.mirrors.outgoing.rounds import NO_KEY, Lasting, Rounds, SentPartition
from millstream.broker.extensions.mirrors.outgoing.sent_topics import sent_topics
from millstream.broker.extensions.mirrors.outgoing.table_topic import ensure_table
from millstream.broker.extensions.mirrors.outgoing.topics import (
    copy_topic_settings,
    find_starts,
    first_settings,
    partition_counts,
    prepare_topic,
)
from millstream.broker.extensions.mirrors.sync.registries import send_schemas
from millstream.broker.extensions.mirrors.sync.remarks import Skip, skipped_by
from millstream.broker.extensions.mirrors.sync.setting_rules import POLICY, Configs
from millstream.broker.metadata import NO_LEADER, MetadataImage, TopicImage, is_internal
from millstream.broker.metadata_log import uuid_text
from millstream.broker.operations.mirror_settings import PREFIX, MirrorSettings
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

# The settings of the topic with the offset table, besides its policy. Its batches have up to 64 KB, which the target's
# default might refuse.
TABLE_CONFIGS = {"max.message.bytes": "1048588"}
# How often the metadata of this cluster are checked for new topics and partitions.
TOPICS_CHECK_S = 1.0
# How soon the topics are checked again if copying a partition could not begin, or the target lacks a partition.
LOOK_AGAIN_S = 5.0
# The pause after a round in which no partition could be read.
IDLE_S = 0.1
# How often the records that linger are counted.
LINGER_CHECK_S = 0.5
# The errors with which a target refuses a topic until an operator acts.
REFUSALS_OF_A_TOPIC = (
    ErrorCode.TOPIC_AUTHORIZATION_FAILED,
    ErrorCode.CLUSTER_AUTHORIZATION_FAILED,
    ErrorCode.POLICY_VIOLATION,
    ErrorCode.INVALID_TOPIC_EXCEPTION,
    ErrorCode.INVALID_CONFIG,
)
LEFT_ALONE = "others have written to it at the target, so its settings and its number of partitions stay as they are"
# What to do about other records at the target: if the topic was mirrored in from there, and if it was not.
LATE_ADVICE = (
    "If they came after the promotion, `millstream mirrors copy-late` appends them here. When nobody needs them there, "
    "delete the topic there"
)
MERGE_ADVICE = (
    "To append to the records of other sites or of a former disk, delete this mirror, and create it with --merge. "
    "Otherwise, exclude the topic"
)


class OutgoingSession:
    def __init__(
        self,
        name: str,
        settings: MirrorSettings,
        *,
        own: Client,
        target: Client,
        image: Callable[[], MetadataImage],
        is_stopped: threading.Event,
        lasting: Lasting,
        progress: Progress,
        former: Mapping[TopicPartition, SentPartition],
    ) -> None:
        """`former` has the progress of the partitions in the previous session, so that their status carries over."""
        self.partitions: dict[TopicPartition, SentPartition] = {}
        # The partitions that should be copied, but whose copying could not start at the last check of the topics.
        self.left_out: frozenset[TopicPartition] = frozenset()
        # Those of them that cannot start without an operator.
        self.blocked: set[TopicPartition] = set()
        # `has_begun`: the first check of the topics has filled `partitions`. `has_copied`: records were written.
        self.has_begun = self.has_copied = False
        # That of `MirrorStatus`.
        self.table_end_offset = -1
        self._settings, self._own, self._target = settings, own, target
        self._image = image
        self._name = name
        self._is_stopped = is_stopped
        self._lasting, self._progress = lasting, progress
        self._former = former
        self._table: dict[tuple[str, str, int], PartitionOffsets] = {}
        self._rounds: Rounds
        # The number of partitions by topic id, as of the metadata offset `_checked_offset`.
        self._known_topics: dict[bytes, int] = {}
        self._checked_offset = -1
        self._check_topics_at_s = 0.0
        self._has_left_out = False

    def run(
        self,
        report: Callable[[list[Skipped]], None],
        copy_groups: Callable[[Mapping[TopicPartition, PartitionOffsets]], None],
    ) -> None:
        """Copy until the mirror is stopped. Raises ClientError or KafkaError.

        `report` gets what the last check of the topics has skipped. `copy_groups` gets the table after each check."""
        self._connect()
        refreshed_s, must_copy_groups = -math.inf, False
        while not self._is_stopped.is_set():
            if self._have_topics_changed() or time.monotonic() >= refreshed_s + self._interval_s:
                # The groups were not copied since the last check of the topics, so copy them before the next one.
                if must_copy_groups:
                    copy_groups(self._snapshot())
                self._has_left_out = self._rounds.misses_partition = False
                skipped, self.has_begun = skipped_by(self._find_topics), True
                report(skipped)
                refreshed_s, must_copy_groups = time.monotonic(), True
            began_s, image = time.monotonic(), self._image()
            copied_bytes = self._rounds.copy({one: sent for one, sent in self.partitions.items() if is_led(image, one)})
            self._progress.after_round(self.partitions, self._lasting.refusals)
            self.table_end_offset = self._rounds.table_end_offset
            self.has_copied |= bool(copied_bytes)
            self._lasting.round_ended_s = time.monotonic()
            if must_copy_groups and not copied_bytes:
                copy_groups(self._snapshot())
                must_copy_groups = False
            if copied_bytes is None:
                pause_s = max(IDLE_S, min(LINGER_CHECK_S, self._rounds.linger_until_s - began_s))
            else:
                pause_s = copied_bytes / self._settings.mirror_replication_throttled_rate
            self._is_stopped.wait(max(0.0, began_s + pause_s - time.monotonic()))

    def _connect(self) -> None:
        # Creating `Rounds` fences the mirror's previous producer, so the offset table cannot change after it is read.
        cluster_id = self._image().cluster_id
        self._rounds = Rounds(self._name, cluster_id, self._settings, self._lasting, self._own, self._target)
        ensure_table(self._target, TABLE_TOPIC.format(self._name), TABLE_CONFIGS)
        self._table = read_table(self._target, self._name)

    @property
    def _interval_s(self) -> float:
        interval_s = self._settings.mirror_metadata_refresh_interval_ms / 1000
        return min(interval_s, LOOK_AGAIN_S) if self._has_left_out or self._rounds.misses_partition else interval_s

    def _have_topics_changed(self) -> bool:
        """Whether topics or partitions were added or deleted here since the last call. Checks at most once a second."""
        image, known = self._image(), self._known_topics
        if image.metadata_offset == self._checked_offset or time.monotonic() < self._check_topics_at_s:
            return False
        self._checked_offset, self._check_topics_at_s = image.metadata_offset, time.monotonic() + TOPICS_CHECK_S
        self._known_topics = {
            topic.topic_id: len(topic.partitions) for topic in sent_topics(self._settings.texts, image)
        }
        return self._known_topics != known

    def _find_topics(self, skip: Skip) -> None:
        self._rounds.check_table()
        image, settings = self._image(), self._settings
        send_schemas(self._name, settings, image, self._own, skip, self._is_stopped.is_set)
        topics = {topic.name: topic for topic in sent_topics(settings.texts, image)}
        for mirrored in image.mirror_topics.values():
            name = image.topics_by_id[mirrored.topic_id].name if mirrored.topic_id in image.topics_by_id else ""
            if name and name not in topics and not is_internal(name) and settings.includes_topic(name):
                skip("topic", name, f"it is itself a copy, of the mirror {mirrored.mirror}")
        for one, sent in list(self.partitions.items()):
            if one[0] not in topics or uuid_text(topics[one[0]].topic_id) != sent.offsets.topic_id:
                del self.partitions[one]  # the topic was deleted here
                self._lasting.refusals.pop(one, None)
                self._lasting.bytes_copied.pop(sent.key, None)
        self._prepare_topics(topics, skip)
        for (name, index), sent in self.partitions.items():
            if sent.key is NO_KEY:
                self._progress.resume((topics[name].topic_id, index), sent)
        wanted = frozenset((name, each.partition) for name, topic in topics.items() for each in topic.partitions)
        self.left_out = wanted.difference(self.partitions)
        self.blocked &= self.left_out

    def _prepare_topics(self, topics: Mapping[str, TopicImage], skip: Skip) -> None:
        """Create or adapt the topics at the target, and begin to copy their new partitions."""
        settings = self._settings
        existing = partition_counts(self._target, list(map(settings.target_name, topics)))
        prepared = {}
        for name, configs in describe_topics_configs(self._own, sorted(topics)).items():
            topic, there = topics[name], settings.target_name(name)
            try:
                if there not in existing:
                    prepare_topic(self._target, there, len(topic.partitions), None, first_settings(configs, settings))
                    self._forget(name, uuid_text(topic.topic_id))
                elif existing[there] < len(topic.partitions) and self._begin(topic, configs, lambda *_: None):
                    prepare_topic(self._target, there, len(topic.partitions), existing[there], {})
                if self._begin(topic, configs, skip):
                    prepared[name] = configs
                else:
                    skip("topic", name, LEFT_ALONE)
            except KafkaError as error:
                self._skip_topic(topic, error, skip)
        limits = copy_topic_settings(settings, prepared, skip, self._target)
        for (name, _), sent in self.partitions.items():
            # If the target hides its limit, keep the size that the rounds have found by halving.
            sent.batch_bytes_max = limits.get(name, sent.batch_bytes_max)

    def _skip_topic(self, topic: TopicImage, error: KafkaError, skip: Skip) -> None:
        skip("topic", topic.name, str(error))
        if error.code in REFUSALS_OF_A_TOPIC:
            self.blocked.update((topic.name, each.partition) for each in topic.partitions)

    def _forget(self, name: str, topic_id: str) -> None:
        """Clear the offset table's entries for a topic that the mirror has just created at the target.

        Entries exist if an earlier copy was deleted there. The topic is then copied again from its first record."""
        entries: list[Entry] = []
        for (topic, known_id, index), offsets in self._table.items():
            if (topic, known_id) == (name, topic_id):
                entries += offsets.clear()
                self.partitions.pop((name, index), None)
                self._lasting.refusals.pop((name, index), None)
        self._rounds.commit_entries(entries)

    def _begin(self, topic: TopicImage, configs: Configs, skip: Skip) -> bool:
        """Add the topic's partitions that are not being copied yet, each at the offset where it starts or resumes.

        Returns False if the topic at the target may belong to others, so that the mirror must not change it."""
        name, topic_id, refusals = topic.name, uuid_text(topic.topic_id), self._lasting.refusals
        new = self._led([(name, each.partition) for each in topic.partitions], skip)
        for one in new:
            if one in refusals and refusals[one].retry_at_s == math.inf:
                # Lift a permanent refusal, because the topic may have been created again. If it was not, the
                # target refuses it once more.
                del refusals[one]
        table = {one: self._table.get((name, topic_id, one[1])) for one in new}
        known = {one: offsets for one, offsets in table.items() if offsets is not None and offsets.target_end}
        ends = end_offsets(self._target, map(self._settings.at_target, known))
        # Checksums cannot be compared in a compacted topic, because compaction rewrites batches.
        can_compare = "compact" not in (configs[POLICY].value or "")
        for one, offsets in known.items():
            end = ends[self._settings.at_target(one)]
            if end < offsets.target_end:
                why = f"the target ends at offset {end}, and had records up to {offsets.target_end}"
                skip("partition", "{}-{}".format(*one), f"{why}. To copy it again, delete the topic there")
                self.blocked.add(one)
            else:
                checksum = offsets.checksum if can_compare else -1
                self.partitions[one] = SentPartition(offsets, offsets.next_offset, offsets.leader_epoch, checksum)
        missing = [one for one in new if one not in known]
        firsts = first_offsets(self._own, missing)

        def was_removed(log: Log, offset: int) -> bool:
            return offset < self._mirrored_end_offset(topic, log.partition[1]) and (
                not can_compare or offset < log.start()
            )

        def has_other_records(one: TopicPartition, end: int) -> None:
            advice = LATE_ADVICE if self._mirrored_end_offset(topic, one[1]) >= 0 else MERGE_ADVICE
            why = f"it has other records at the target, up to offset {end}. {advice}"
            skip("partition", "{}-{}".format(*self._settings.at_target(one)), why)
            self.blocked.add(one)

        starts = find_starts(self._own, self._target, missing, skip, self._settings, was_removed, has_other_records)
        for one, both_have in starts.items():
            key = (name, topic_id, one[1])
            offsets = self._table[key] = PartitionOffsets(key, {})
            self.partitions[one] = SentPartition(offsets, both_have or firsts[one])
            if both_have:
                self._rounds.commit_entries(offsets.add([Run(0, 0, both_have)], 0))
        for one in new:
            self._has_left_out |= one not in self.partitions
            self._carry_over(one)
        return all(one in starts or self._mirrored_end_offset(topic, one[1]) >= 0 for one in missing)

    def _carry_over(self, one: TopicPartition) -> None:
        """Let the status of a partition continue from the previous session."""
        if one in self.partitions and one in self._former:
            sent, former = self.partitions[one], self._former[one]
            sent.complete_s, sent.advanced_s = former.complete_s, former.advanced_s
            sent.end, sent.high_watermark = former.end, former.high_watermark
            sent.suspect_end_offset, sent.suspect_bytes_max = former.suspect_end_offset, former.suspect_bytes_max

    def _mirrored_end_offset(self, topic: TopicImage, index: int) -> int:
        """The offset up to which this partition was once mirrored in from the cluster that is now the target.

        Negative if the metadata know of no such incoming mirror."""
        image = self._image()
        mirrored, mirror = image.mirror_topics.get(topic.topic_id), image.mirrors.get(self._name)
        if mirrored is None or mirror is None or mirrored.mirror not in image.mirrors:
            return -1
        origin = image.mirrors[mirrored.mirror]
        has_prefix = any(each.settings.get(PREFIX) for each in (origin, mirror))
        is_from_target = origin.source_cluster_id == mirror.source_cluster_id and not has_prefix
        return mirrored.partition(index).end_offset if is_from_target else -1

    def _led(self, partitions: Sequence[TopicPartition], skip: Skip) -> list[TopicPartition]:
        """The partitions that are not copied yet, and have a leader on both sides.

        Partitions without a leader are reported and left out, because they would block the rest until a timeout."""
        new = [one for one in partitions if one not in self.partitions]
        there, image = set(self._target.with_leader(map(self._settings.at_target, new))), self._image()
        unreachable = self._target.unreachable(there)
        there -= unreachable.keys()
        led = [one for one in new if self._settings.at_target(one) in there and is_led(image, one)]
        for one in sorted(set(new).difference(led)):
            self._has_left_out = True
            why = unreachable.get(self._settings.at_target(one), "it has no leader on one side")
            skip("partition", "{}-{}".format(*one), f"{why}. It is copied later")
        return led

    def _snapshot(self) -> dict[TopicPartition, PartitionOffsets]:
        tables = {one: sent.offsets for one, sent in self.partitions.items()}
        return {one: offsets.snapshot() for one, offsets in tables.items() if isinstance(offsets, PartitionOffsets)}


def is_led(image: MetadataImage, partition: TopicPartition) -> bool:
    found = image.partition(*partition)
    return found is not None and found.leader != NO_LEADER
