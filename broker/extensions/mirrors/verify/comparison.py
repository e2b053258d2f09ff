"""Compares a mirror's source and target cluster by reading both as a client. It changes nothing.

It does not trust the mirror's own counters. It uses only the mirror's settings and the offsets at which copies were
promoted. For an outgoing mirror, it also uses the offset table, which maps source offsets to target offsets, to find
the records to compare.

The command line runs all checks. A node runs only `spot_check`, for `sync` and `promote`.

These differences are listed, but pass: excluded topic settings, default intervals of groups, fewer replicas, records
that have expired in the copy or precede `--from-time` or `--records`, and timestamps at a target with LogAppendTime.
"""

from __future__ import annotations

import math
import random
import sys
import time
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cached_property

from millstream.broker.client.client import Client
from millstream.broker.client.comparing import Log, ProducedCopies, has_same_content
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import ClientError, ignoring
from millstream.broker.client.groups import list_groups
from millstream.broker.client.mirrors import TABLE_TOPIC, Skipped
from millstream.broker.client.offsets import committed_offsets, end_offsets, first_offsets
from millstream.broker.client.share_groups import SharePosition, share_positions
from millstream.broker.extensions.mirrors.outgoing.groups import Translator
from millstream.broker.extensions.mirrors.outgoing.offsets import PartitionOffsets, read_table
from millstream.broker.extensions.mirrors.outgoing.topics import partition_counts
from millstream.broker.extensions.mirrors.sync.acl_rules import name_missing_acls
from millstream.broker.extensions.mirrors.sync.cluster_differences import (
    UNREAD,
    name_cluster_differences,
    name_fewer_replicas,
)
from millstream.broker.extensions.mirrors.sync.group_offsets import FINISHED_JOBS, why_repeated
from millstream.broker.extensions.mirrors.sync.group_settings import (
    DEFAULT_PACE,
    name_missing_dead_letter_queue,
    settings_of_groups,
)
from millstream.broker.extensions.mirrors.sync.left_out import name_left_out
from millstream.broker.extensions.mirrors.sync.remarks import Remarks, Skip, adding_to, name_first
from millstream.broker.extensions.mirrors.sync.schema_copies import Registry, missing_schemas
from millstream.broker.extensions.mirrors.sync.setting_rules import EXCLUDED, POLICY, Configs, differences
from millstream.broker.extensions.mirrors.verify.late_records import LateRecords
from millstream.broker.extensions.mirrors.verify.records import (
    Cleanup,
    Comparison,
    Side,
    Stretch,
    sampled,
    stretches_of,
)
from millstream.broker.metadata_log import uuid_text
from millstream.broker.operations.mirror_settings import MirrorSettings
from millstream.protocol import ApiKey, ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.groups import SHARE_PROTOCOL

RECORDS = "records"
# How many consecutive offsets are compared at each sampled place in a partition: by `verify --sample`, and by a spot
# check.
SAMPLE_OFFSETS = 100
SPOT_OFFSETS = 20
# A spot check compares partitions in random order, until all are done or this time is up.
SPOT_S_MAX = 5.0
# A sample reads at most so much of a copy to see whether it has reached retention.bytes.
SAMPLE_BYTES_MAX = 4 * 1024 * 1024
READS_ALL = "`millstream mirrors verify` without --sample compares everything"
COMPACTION_LAG = "min.compaction.lag.ms"
# Findings of these kinds mean that something could not be read. The report lists them as unchecked, and not as
# differences.
_UNREAD_KINDS = (UNREAD, "acls", "group settings")


@dataclass(slots=True)
class Report:
    """The result of a comparison.

    `excluded`: differences that settings of either side ask for. `unchecked`: what could not be compared.
    `left_out`: what the mirror was not asked to copy."""

    differences: list[Skipped] = field(default_factory=list)
    excluded: list[Skipped] = field(default_factory=list)
    unchecked: list[Skipped] = field(default_factory=list)
    left_out: list[Skipped] = field(default_factory=list)
    partitions: int = 0
    records: int = 0
    groups: int = 0


class Verifier:
    """Compares the two clusters of a mirror.

    `source` is the cluster with the originals and `target` that with the copies, also for an outgoing mirror. `topics`
    has the names at the source.

    `promoted` has the offsets at which promoted copies ended. The methods add to `report`, and raise ClientError or
    KafkaError only if a whole cluster cannot be read."""

    def __init__(
        self,
        name: str,
        settings: MirrorSettings,
        topics: Collection[str],
        promoted: Mapping[TopicPartition, int],
        source: Client,
        target: Client,
    ) -> None:
        self.report = Report()
        self._is_meant, self._is_unchecked = adding_to(self.report.excluded), adding_to(self.report.unchecked)
        self._name, self._settings, self._source, self._target = name, settings, source, target
        self._topics, self._promoted = frozenset(topics), promoted
        self._promoted_topics = {topic for topic, _ in promoted}
        self._is_outgoing = settings.mirror_direction == "out"
        self._late = LateRecords(settings, promoted, source, target)

    def spot_check(self) -> None:
        """Compare the first and the last records of partitions. Those that are not copied yet do not count."""
        until_s, pairs = time.monotonic() + SPOT_S_MAX, self._pairs(lambda *_: None)
        for number, (source, target) in enumerate(random.sample(pairs, len(pairs))):
            if time.monotonic() > until_s:
                name = f"of {len(pairs) - number} of {len(pairs)} partitions"
                self.report.unchecked.insert(0, Skipped(RECORDS, name, f"the time was up. {READS_ALL}"))
                break
            with self._checking(RECORDS, str(source.log)):
                self._compare(source, target, lambda stretches: sampled(stretches, 2, SPOT_OFFSETS))

    def check_records(self, samples: int | None, advance: Callable[[int], None]) -> None:
        """Compare all records, or only those at `samples` places in each partition.

        `advance` is called with 1 after each partition, for a progress display."""
        for source, target in self._pairs(self._differs):
            with self._checking(RECORDS, str(source.log)):
                self._compare(
                    source, target, None if samples is None else lambda found: sampled(found, samples, SAMPLE_OFFSETS)
                )
                self._compare_ends(source, target)
            advance(1)
        if self._promoted:
            with self._checking("late records", "all"):
                self.report.differences += self._late.find(is_quick=False)
            self.report.unchecked += self._late.doubts

    def check_the_rest(self, registries: tuple[Registry, Registry] | None) -> None:
        """Compare settings, groups, permissions and schemas. `registries`: those of source and target."""
        with self._checking("topic settings", "all"):
            self._compare_settings()
        with self._checking("replicas", "all"):
            name_fewer_replicas(self._settings, self._topics, self._is_meant, self._source, self._target)
        with self._checking("group settings", "all"):
            found = settings_of_groups(self._settings, self._topics, self._differs, self._source, self._target)
            remarks = Remarks("groups")
            for group, theirs, ours in found:
                for each in differences(theirs, ours):
                    remarks.add("group setting", each.setting, group, each.text)
                name_missing_dead_letter_queue(remarks, group, theirs, self._target)
            remarks.report(self._differs)
        with self._checking("group offsets", "all"):
            self._compare_groups()
        name_missing_acls(self._settings, self._differs, self._source, self._target)
        name_cluster_differences(self._differs, self._source, self._target)
        name_left_out(self._settings, self._topics, adding_to(self.report.left_out), self._source, self._target)
        if registries is not None:
            with self._checking("schemas", "all"):
                if missing := missing_schemas(*registries):
                    self._differs("schema", name_first(missing, "schemas"), "the copy lacks it, or has another one")

    def _differs(self, kind: str, name: str, why: str) -> None:
        if kind == DEFAULT_PACE:
            self._is_meant(kind, name, why)
        else:
            found = self.report.unchecked if kind in _UNREAD_KINDS else self.report.differences
            found.append(Skipped(kind, name, why))

    @contextmanager
    def _checking(self, kind: str, name: str) -> Iterator[None]:
        try:
            yield
        except (ClientError, KafkaError) as error:
            self._is_unchecked(kind, name, str(error))

    # --- records ----------------------------------------------------------------------------------------------------

    def _pairs(self, differs: Skip) -> list[tuple[Side, Side]]:
        """Each source partition paired with its copy, if both have a leader.

        `differs` is called for each topic whose copy has too few partitions."""
        target_name, partitions = self._settings.target_name, []
        counts = partition_counts(self._target, list(map(target_name, sorted(self._topics))))
        originals = partition_counts(self._source, sorted(self._topics))
        for name in sorted(self._topics - originals.keys()):
            self._is_unchecked("topic", name, "the source does not show it")
        for name, count in sorted(originals.items()):
            copied = counts.get(target_name(name), 0)
            if copied < count:
                differs("topic", name, f"it has {count} partitions at the source, and {copied or 'none'} at the copy")
            partitions += [(name, index) for index in range(min(count, copied))]
        # Read the table that maps source offsets to target offsets first, and the end offsets after it. Otherwise the
        # table could list records beyond those end offsets.
        _ = self._table
        targets = _sides(self._target, [(target_name(name), index) for name, index in partitions])
        sources, pairs = _sides(self._source, partitions), []
        for name, index in partitions:
            if (name, index) in sources and (target_name(name), index) in targets:
                pairs.append((sources[name, index], targets[target_name(name), index]))
            else:
                self._is_unchecked(RECORDS, f"{name}-{index}", "it has no leader on one side")
        return pairs

    @cached_property
    def _table(self) -> dict[TopicPartition, PartitionOffsets]:
        if not self._is_outgoing or not partition_counts(self._target, [TABLE_TOPIC.format(self._name)]):
            return {}
        ids = {each.name: uuid_text(each.topic_id) for each in self._source.metadata(sorted(self._topics)).topics}
        table = read_table(self._target, self._name)
        return {(name, index): found for (name, topic_id, index), found in table.items() if ids.get(name) == topic_id}

    def _compare(self, source: Side, target: Side, choose: Callable[[list[Stretch]], list[Stretch]] | None) -> None:
        one, late_from = source.log.partition, None
        if self._is_outgoing:
            stretches = stretches_of(self._table[one].runs if one in self._table else (), source.start)
        else:
            has_all = self._settings.mirror_start_time is None and self._settings.mirror_start_records is None
            end = min(source.end, target.end, self._promoted.get(target.log.partition, target.end))
            offsets = range(source.start if has_all else max(source.start, target.start), end)
            stretches = [Stretch(offsets, offsets)]
            if offsets.start > source.start:
                self._is_meant(RECORDS, str(source.log), f"the copy begins at offset {offsets.start}")
            late_from = (
                self._late.first_aborted(target.log.partition) if target.log.partition in self._promoted else None
            )
        produced = ProducedCopies(target.log)
        match = produced.match if self._is_outgoing else has_same_content
        # If the first records to compare are missing in the target, its size shows whether `retention.bytes` explains
        # that. Measuring the size means reading the log, so it is only done in this case.
        is_cut = any(each.target.start < target.start for each in stretches)
        bytes_max = sys.maxsize if choose is None else SAMPLE_BYTES_MAX
        cleanup = self._cleanup(one[0], lambda size_bytes: is_cut and target.log.has_bytes(min(size_bytes, bytes_max)))
        comparison = Comparison(source, target, cleanup, late_from, match)
        for why in comparison.of_all(stretches) if choose is None else comparison.of_sample(choose(stretches)):
            self._differs(RECORDS, str(source.log), why)
        if comparison.expired:
            why = f"retention has deleted {comparison.expired} records at the copy, and not yet at the source"
            self._is_meant(RECORDS, str(source.log), why)
        if comparison.in_doubt:
            why = f"only one side has {comparison.in_doubt} of the sample, perhaps because of compaction. {READS_ALL}"
            self._is_unchecked(RECORDS, str(source.log), why)
        if produced.has_append_time:
            why = "the target replaces their timestamps, because of message.timestamp.type=LogAppendTime"
            self._is_meant(RECORDS, str(source.log), why)
        self.report.partitions += 1
        self.report.records += comparison.compared

    def _compare_ends(self, source: Side, target: Side) -> None:
        one, why = source.log.partition, ""
        if self._is_outgoing:
            offsets = self._table.get(one, PartitionOffsets(("", "", 0), {}))
            if record := next(source.log.records(max(source.start, offsets.next_offset), source.end), None):
                why = f"the records from offset {record.offset} on are not copied yet"
            elif record := next(target.log.records(max(target.start, offsets.target_end), target.end), None):
                why = f"only the copy has the records from its offset {record.offset} on"
        elif target.log.partition[0] in self._promoted_topics:
            if target.end < (end := self._promoted.get(target.log.partition, 0)):
                self._differs(
                    RECORDS, str(source.log), f"the copy ends at offset {target.end}, and was promoted at {end}"
                )
            return  # `LateRecords` handles the records that the source got after the promotion
        elif target.end > source.end:
            why = f"the copy ends at offset {target.end}, and the source at {source.end}"
        elif target.end < source.end and (end := target.log.end()) < source.end:
            why = f"{source.end - end} records are not copied yet"
        if why:
            self._differs(RECORDS, str(source.log), why)
        elif source.has_open_transaction:
            why = f"a transaction is open at the source, so nobody can read the offsets from {source.end} on"
            self._is_unchecked(RECORDS, str(source.log), why)

    def _cleanup(self, topic: str, target_has_bytes: Callable[[int], bool]) -> Cleanup:
        theirs, ours = (
            {name: config.value or "" for name, config in side.get(each, {}).items()}
            for side, each in zip(self._configs, (topic, self._settings.target_name(topic)), strict=True)
        )
        is_compacted = any("compact" in side.get(POLICY, "") for side in (theirs, ours))
        lag = "" if self._settings.excludes_setting(COMPACTION_LAG) else theirs.get(COMPACTION_LAG, "")
        expired_before_ms = _expired_before_ms(theirs, ours, target_has_bytes)
        return Cleanup(is_compacted, expired_before_ms, int(lag) if lag.isdecimal() else 0)

    # --- settings and groups ----------------------------------------------------------------------------------------

    @cached_property
    def _configs(self) -> tuple[Mapping[str, Configs], Mapping[str, Configs]]:
        """The settings of the topics, as source and target show them."""

        def shown(client: Client, names: list[str]) -> Mapping[str, Configs]:
            has_api = ApiKey.DESCRIBE_CONFIGS in client.any().api_versions
            return describe_topics_configs(client, names, refused={}) if has_api else {}

        names = sorted(self._topics)
        return shown(self._source, names), shown(self._target, list(map(self._settings.target_name, names)))

    def _compare_settings(self) -> None:
        (theirs, ours), target_name = self._configs, self._settings.target_name
        existing = partition_counts(self._target, list(map(target_name, sorted(self._topics))))
        remarks, excluded, hidden = Remarks(), Remarks(), []
        for name in sorted(name for name in self._topics if target_name(name) in existing):
            if name not in theirs or target_name(name) not in ours:
                hidden.append(name)
                continue
            for each in differences(theirs[name], ours[target_name(name)]):
                if self._settings.excludes_setting(each.setting):
                    excluded.add("setting", each.setting, name, f"{each.text}. {EXCLUDED}")
                else:
                    remarks.add("setting", each.setting, name, each.text)
        remarks.report(self._differs)
        excluded.report(self._is_meant)
        if hidden:
            self._is_unchecked("topic settings", f"of {name_first(hidden)}", "one side does not show them")

    def _compare_groups(self) -> None:
        targets = set(map(self._settings.target_name, self._topics))
        for group in list_groups(self._source):
            if self._settings.includes_group(group.group_id):
                with self._checking("group", group.group_id):
                    is_share = group.group_type.lower() == SHARE_PROTOCOL
                    theirs = _offsets(self._source, group.group_id, self._topics, is_share=is_share)
                    ours = _offsets(self._target, group.group_id, targets, is_share=is_share) if theirs else {}
                    self.report.groups += bool(theirs)
                    for one, position in sorted(theirs.items()):
                        self._compare_offset(group.group_id, one, position, ours)

    @cached_property
    def _translate(self) -> Translator:
        return Translator(self._settings, self._topics, self._table, self._differs, self._source, self._target)

    def _compare_offset(
        self, group: str, one: TopicPartition, position: SharePosition, ours: Mapping[TopicPartition, SharePosition]
    ) -> None:
        target, wanted = Log(self._target, self._settings.at_target(one)), position.start
        if self._is_outgoing:
            translated = self._translate(one, wanted)
            if translated is None:
                return  # nothing of this partition was copied, which `check_records` reports
            wanted = translated
        # The copy's position is not expected to pass the offset at which the copy was promoted, because the source's
        # records from there on were not copied.
        found = ours[target.partition].start if target.partition in ours else None
        promoted = self._promoted.get(target.partition, math.inf)
        name, wanted = "{} in {}-{}".format(group, *one), int(min(wanted, promoted))
        # A share group can have finished records beyond its start offset, and the copy would deliver them again. Report
        # them, unless the group's position at the copy is already past that start offset.
        if position.finished != 0 and wanted < promoted and (found is None or found <= wanted):
            remarks = self.report.unchecked if position.finished is None else self.report.differences
            remarks.append(Skipped(FINISHED_JOBS, f"of {name}", why_repeated(position)))
        if found == wanted or (found is not None and found > wanted and target.partition[0] in self._promoted_topics):
            return
        if found is not None and _lead_to_same_record(target, *sorted((found, wanted))):
            return
        self._differs(
            "offset", name, f"it must be {wanted} at the copy, and is {'missing' if found is None else found}"
        )


def _expired_before_ms(
    theirs: Mapping[str, str], ours: Mapping[str, str], target_has_bytes: Callable[[int], bool]
) -> float:
    """The timestamp before which retention may have deleted records of the copy: -inf for none, inf for all.

    `theirs` has the topic's settings at the source, and `ours` those of the copy."""
    if "delete" not in theirs.get(POLICY, ""):
        return -math.inf
    retention_bytes = theirs.get("retention.bytes", "")
    is_limited = retention_bytes.isdecimal() and retention_bytes == ours.get("retention.bytes")
    # Retention by size deletes records of any age, so it can explain any missing record. But it leaves at least
    # `retention.bytes`. So accept this explanation only if the copy is still that large, or is compacted and may have
    # shrunk since.
    if is_limited and ("compact" in theirs[POLICY] or target_has_bytes(int(retention_bytes))):
        return math.inf
    retention_ms = theirs.get("retention.ms", "")
    return time.time() * 1000 - int(retention_ms) if retention_ms.isdecimal() else -math.inf


def _lead_to_same_record(log: Log, lower: int, higher: int) -> bool:
    """Whether only markers, aborted or deleted records are between the two offsets."""
    return higher <= log.end() and next(log.records(max(lower, log.start()), higher), None) is None


def _sides(client: Client, partitions: list[TopicPartition]) -> dict[TopicPartition, Side]:
    """The offset ranges of the partitions that have a leader."""
    led = client.with_leader(partitions)
    starts, high_watermarks = first_offsets(client, led), end_offsets(client, led)
    ends = end_offsets(client, led, read_committed=True)
    return {one: Side(Log(client, one), starts[one], ends[one], ends[one] < high_watermarks[one]) for one in led}


def _offsets(
    client: Client, group: str, topics: Collection[str], *, is_share: bool
) -> dict[TopicPartition, SharePosition]:
    """A group's position in each partition of `topics`.

    The offsets of a consumer group are given as a `SharePosition` with no finished records after the start."""
    with ignoring(ErrorCode.GROUP_ID_NOT_FOUND):
        if is_share:
            return share_positions(client, group, topics)
        committed = committed_offsets(client, group).items()
        return {one: SharePosition(offset, 0) for one, offset in committed if one[0] in topics}
    return {}
