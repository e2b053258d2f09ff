"""Deletes the first records of partitions: all of them, or those before an offset or a time.

A log can only lose its beginning. So a deletion before a time ends at the first record that is not older, even if older
ones follow. A plan fixes its offsets, so records that arrive later stay.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

from millstream.broker.client.client import Client, partitions_in
from millstream.broker.client.configs import describe_topics_configs
from millstream.broker.client.errors import ClientError
from millstream.broker.client.offsets import end_offsets, first_offsets, found_or_end, list_offsets
from millstream.broker.client.records import delete_records
from millstream.broker.operations.plan import SILENT, Consent, Plan, Report, Result
from millstream.broker.operations.topics import state_in
from millstream.broker.text.printing import count_text
from millstream.broker.text.state_topics import POLICY
from millstream.broker.text.topic_names import name_some
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

# The offset that means "delete all records", as in the files of kafka-delete-records.
END = -1
NAMED_MAX = 10


class BeyondEnd(ClientError):
    """An offset is beyond the end of its partition."""


class Cut(NamedTuple):
    """A partition loses the offsets from `first` to `before`, and ends at `end`."""

    first: int
    before: int
    end: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RecordDeletion(Plan):
    """`cuts` has the partitions that lose records. `is_everything` says whether their topics will be empty."""

    topics: Sequence[str]
    cuts: Mapping[TopicPartition, Cut]
    is_everything: bool

    @property
    def consent(self) -> Consent:
        return Consent.ACCEPTANCE if self.cuts else Consent.NONE

    @property
    def phrase(self) -> str:
        return "delete records"

    @property
    def name(self) -> str:
        return ", ".join(self.topics)

    def apply(self, client: Client, report: Report = SILENT) -> Result[dict[TopicPartition, Cut]]:
        """Returns the cuts that were made."""
        deleted, failures = delete_records(client, {one: cut.before for one, cut in self.cuts.items()})
        return Result({one: cut for one, cut in self.cuts.items() if one in deleted}, failures)


def plan_deletion(client: Client, offsets: Mapping[TopicPartition, int]) -> RecordDeletion:
    """Delete the records before these offsets, which may be END. Raises BeyondEnd, or KafkaError for a topic."""
    # Imported late, because all commands for topics load this module.
    from millstream.broker.operations.readers import unsent_records

    firsts, ends = first_offsets(client, offsets), end_offsets(client, offsets)
    wanted = {one: Cut(firsts[one], ends[one] if at == END else at, ends[one]) for one, at in offsets.items()}
    _require_within(wanted)
    cuts = {one: cut for one, cut in wanted.items() if cut.before > cut.first}
    topics = sorted({topic for topic, _ in cuts})
    partitions = _deletable_partitions(client, topics)
    is_everything = bool(cuts) and all(one in wanted and wanted[one].before == ends[one] for one in partitions)
    states = [f"This loses {state_in(each)}, which the cluster stores in {each}." for each in topics if state_in(each)]
    unsent = unsent_records(client, {one: range(cut.first, cut.before) for one, cut in cuts.items()})
    named = sorted({topic for topic, _ in offsets})
    return RecordDeletion(
        title=f"Delete messages of {_some(named)}",
        losses=["Nobody can restore deleted messages.", *states, *unsent.losses] if cuts else [],
        counts=[_loss(topics, cuts, is_everything=is_everything), *unsent.counts] if cuts else [],
        topics=named,
        cuts=cuts,
        is_everything=is_everything,
    )


def plan_deletion_before(client: Client, partitions: Sequence[TopicPartition], time_ms: int) -> RecordDeletion:
    """Like `plan_deletion`, for the records before the first one that has this time or a later one."""
    ends = end_offsets(client, partitions)  # first, so that a record which arrives during the search stays
    found = {one: each.offset for one, each in list_offsets(client, partitions, time_ms).items()}
    plan = plan_deletion(client, {one: found_or_end(found[one], ends[one]) for one in partitions})
    if not (stops := {one: found[one] for one in partitions if found[one] >= 0}):
        return plan
    places = _some([f"offset {offset} of {topic}-{index}" for (topic, index), offset in stops.items()])
    note = (
        f"The deletion ends at the first message with this time or a later one: {places}. "
        "The messages after it stay, even if they are older."
    )
    return replace(plan, notes=[note])


def result_text(cuts: Mapping[TopicPartition, Cut]) -> str:
    """Says what `apply` has deleted."""
    return f"Deleted the messages of {_amount(cuts)}." if cuts else "Nothing was deleted."


def _require_within(cuts: Mapping[TopicPartition, Cut]) -> None:
    for (topic, index), cut in cuts.items():
        if cut.before > cut.end:
            reason = f"{topic}-{index} ends at the offset {cut.end}, so nothing was deleted"
            if others := [str(one[1]) for one, each in cuts.items() if one[0] == topic and each.before <= each.end]:
                reason += f". These partitions are long enough: {topic}:{','.join(others)}"
            raise BeyondEnd(reason)


def _deletable_partitions(client: Client, topics: Sequence[str]) -> list[TopicPartition]:
    """All partitions of the topics. Raises the error with which the broker would refuse a topic.

    Otherwise the broker would still delete the records of the other topics. A topic whose settings the user may not
    read is left to the broker."""
    if not topics:
        return []
    described, settings = client.topics(topics), describe_topics_configs(client, topics, keys=[POLICY], refused={})
    for topic, found in zip(topics, described, strict=True):
        policy = settings.get(topic, {}).get(POLICY)
        if found.is_internal:
            reason = f"{topic} is an internal topic, whose records cannot be deleted. Nothing was deleted"
            raise KafkaError(ErrorCode.INVALID_TOPIC_EXCEPTION, reason)
        if policy is not None and policy.value and "delete" not in policy.value:
            reason = (
                f"{POLICY} of {topic} does not include delete, so nothing was deleted. Delete single keys with "
                f"`millstream records erase`, or run `millstream configs alter topic {topic} --set "
                f"{POLICY}=compact,delete`. Then retention.ms and retention.bytes delete records too"
            )
            raise KafkaError(ErrorCode.POLICY_VIOLATION, reason)
    return list(partitions_in(described))


def _loss(topics: Sequence[str], cuts: Mapping[TopicPartition, Cut], *, is_everything: bool) -> str:
    if is_everything:
        return f"{_some(topics)} will lose all of {'their' if topics[1:] else 'its'} messages: {_amount(cuts)}."
    sentence = f"{_some(topics)} will lose the messages of {_amount(cuts)}"
    emptied = [
        f"{one[0]}-{one[1]}" if topics[1:] else str(one[1]) for one, cut in cuts.items() if cut.before == cut.end
    ]
    if emptied:
        sentence += f", including all messages of partition{'s' if emptied[1:] else ''} {_some(emptied)}"
    return f"{sentence}."


def _amount(cuts: Mapping[TopicPartition, Cut]) -> str:
    """Counts offsets, because markers of transactions and compacted records have some, too."""
    count = sum(each.before - each.first for each in cuts.values())
    return f"{count_text(count, 'offset')} in {count_text(len(cuts), 'partition')}"


def _some(names: Sequence[str]) -> str:
    return name_some(names, NAMED_MAX)
