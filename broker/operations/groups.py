"""Resets the offsets of a group or a queue, deletes them or the group, and removes members.

All counts are in offsets, because only reading tells records from transaction markers and the gaps of a compaction.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import NamedTuple

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.client.group_members import Member
from millstream.broker.client.groups import (
    GroupDescription,
    delete_group,
    delete_offsets,
    describe_group,
    find_group,
    partitions_of_topics,
    remove_members,
)
from millstream.broker.client.offsets import (
    commit_offsets,
    committed_in_full,
    end_offsets,
    first_offsets,
    offset_ranges,
    offsets_at,
)
from millstream.broker.client.share_groups import describe_queue, forget_topics, set_start_offsets
from millstream.broker.operations.plan import SILENT, Plan, Report, Result
from millstream.broker.operations.redrive_progress import redriven_queue
from millstream.broker.text.printing import count_text
from millstream.broker.text.topic_names import name_some
from millstream.protocol import ErrorCode, KafkaError, TopicPartition
from millstream.protocol.messages.groups import SHARE_PROTOCOL


class NoOffsets(ClientError):
    """There is nothing to reset in a group."""


class Rule(StrEnum):
    """Where a group continues in each partition. `CURRENT` is the end where it has no offset."""

    EARLIEST = "earliest"
    LATEST = "latest"
    CURRENT = "current"
    TIME = "time"
    OFFSET = "offset"
    SHIFT = "shift"


class Target(NamedTuple):
    """`value` is the time in milliseconds, the offset or the shift."""

    rule: Rule
    value: int = 0


class Count(NamedTuple):
    """A number that is known if both bounds are equal."""

    least: int
    most: int

    @classmethod
    def total(cls, counts: Sequence[Count]) -> Count:
        return cls(sum(each.least for each in counts), sum(each.most for each in counts))

    @property
    def exact(self) -> int | None:
        return self.least if self.least == self.most else None

    @property
    def text(self) -> str:
        if self.exact is None:
            return f"an unknown number of offsets ({self.least:,} to {self.most:,})"
        return count_text(self.exact, "offset")


@dataclass(frozen=True, slots=True)
class NewOffset:
    """A group's offset in one partition before and after a reset. `first` is the start offset of the partition."""

    topic: str
    partition: int
    before: int | None
    after: int
    first: int
    skipped: Count
    repeated: Count


@dataclass(frozen=True, slots=True, kw_only=True)
class Reset(Plan):
    """`warnings` name the offsets that were outside their partition. `obstacle` says why it cannot be applied."""

    group: str
    is_shared: bool
    is_new: bool
    offsets: Sequence[NewOffset]
    skipped: Count
    repeated: Count
    warnings: Sequence[str]
    obstacle: str

    @property
    def after(self) -> dict[TopicPartition, int]:
        return {(each.topic, each.partition): each.after for each in self.offsets}

    def require_possible(self) -> None:
        if self.obstacle:
            raise ClientError(self.obstacle)

    def apply(self, client: Client, report: Report = SILENT) -> Result[None]:
        self.require_possible()
        (set_start_offsets if self.is_shared else commit_offsets)(client, self.group, self.after)
        return Result(None)


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupDeletion(Plan):
    """Deletes the offsets of `partitions`, or without them the group."""

    group: str
    is_shared: bool
    partitions: Mapping[str, list[int]] | None

    @property
    def name(self) -> str:
        return self.group if self.partitions is None else ""

    def apply(self, client: Client, report: Report = SILENT) -> Result[None]:
        if self.partitions is None:
            delete_group(client, self.group)
        elif self.is_shared:
            forget_topics(client, self.group, list(self.partitions))
        else:
            delete_offsets(client, self.group, self.partitions)
        return Result(None)


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberRemoval(Plan):
    group: str
    members: list[Member]

    def apply(self, client: Client, report: Report = SILENT) -> Result[None]:
        remove_members(client, self.group, self.members)
        return Result(None)


@dataclass(slots=True)
class _Progress:
    """How far a group has read. A queue can have no offset in some of its `partitions`, and only it has `lags`."""

    description: GroupDescription | None
    is_shared: bool
    offsets: dict[TopicPartition, int]
    partitions: list[TopicPartition]
    lags: dict[TopicPartition, int | None] = field(default_factory=dict)
    redrive_losses: Sequence[str] = ()

    @property
    def is_new(self) -> bool:
        return self.description is None and not self.offsets


def plan_reset(
    client: Client,
    group: str,
    target: Target | Mapping[TopicPartition, int],
    partitions: Sequence[TopicPartition] | None = None,
    *,
    share: bool = False,
) -> Reset:
    """Move a group to the given offsets, or by a rule in `partitions`: by default those that it has read.

    An offset outside its partition is replaced by the nearest one. With `share`, a new group is a queue."""
    present = _progress(client, group, share=share)
    if isinstance(target, Target):
        wanted = _by_rule(client, group, target, present.partitions if partitions is None else partitions, present)
    else:
        wanted = dict(target)
    first = first_offsets(client, wanted)
    ends = later_ends = end_offsets(client, wanted)
    if present.is_shared:
        # A queue's lag refers to an end that the coordinator does not name. It lies between these two.
        present = _queue_progress(client, group, present.description)
        later_ends = end_offsets(client, wanted)
    offsets, warnings = [], []
    for one, asked in wanted.items():
        before, log = present.offsets.get(one), range(first[one], ends[one])
        after = min(max(asked, log.start), log.stop)
        finished = Count(0, 0)
        if present.is_shared and before is not None:
            finished = _finished_jobs(before, present.lags[one], Count(ends[one], later_ends[one]))
        offsets.append(NewOffset(*one, before, after, log.start, *skipped_and_repeated(log, before, after, finished)))
        if asked != after:
            place, limit = ("after", "end") if asked > after else ("before", "earliest")
            warnings.append(
                f"the offset {asked} is {place} the {limit} offset of {one[0]}-{one[1]}, so the new offset of group "
                f"{group} is {after}"
            )
    return _reset(group, present, offsets, warnings)


def skipped_and_repeated(log: range, before: int | None, after: int, finished: Count) -> tuple[Count, Count]:
    """The unfinished offsets of `log` that a group never gets after a reset, and the finished ones that it gets again.

    The group has finished all before `before`, and `finished` of the later ones, which only a queue can. Brokers do not
    tell clients which ones these are. A reset forgets them, and the group gets everything from `after` on."""
    start = min(log.start if before is None else before, log.stop)
    readable = max(start, log.start)
    passed, coming = max(0, after - readable), log.stop - max(after, readable)

    def finished_among(size: int) -> Count:
        return Count(min(size, max(0, finished.least - (log.stop - start - size))), min(size, finished.most))

    not_missed, again, rewound = finished_among(passed), finished_among(coming), max(0, readable - after)
    skipped = Count(passed - not_missed.most, passed - not_missed.least)
    return skipped, Count(rewound + again.least, rewound + again.most)


def _finished_jobs(start: int, lag: int | None, end: Count) -> Count:
    if lag is None:
        return Count(0, max(0, end.most - start))
    return Count(max(0, end.least - start - lag), max(0, end.most - start - lag))


def _by_rule(
    client: Client, group: str, target: Target, partitions: Sequence[TopicPartition], present: _Progress
) -> dict[TopicPartition, int]:
    if not partitions:
        state = "does not exist, so it has" if present.is_new else "has"
        raise NoOffsets(f"group {group} {state} no committed offsets; give its topics with --topic")
    match target.rule:
        case Rule.EARLIEST:
            return first_offsets(client, partitions)
        case Rule.LATEST:
            return end_offsets(client, partitions)
        case Rule.CURRENT:
            return {one: present.offsets.get(one, end) for one, end in end_offsets(client, partitions).items()}
        case Rule.TIME:
            return offsets_at(client, partitions, target.value)
        case Rule.OFFSET:
            return dict.fromkeys(partitions, target.value)
        case Rule.SHIFT:
            if missing := ["{}-{}".format(*one) for one in partitions if one not in present.offsets]:
                problem = f"--shift-by needs committed offsets, but there are none for {', '.join(missing)}"
                raise (NoOffsets if len(missing) == len(partitions) else ClientError)(problem)
            return {one: present.offsets[one] + target.value for one in partitions}


def _reset(group: str, present: _Progress, offsets: Sequence[NewOffset], warnings: Sequence[str]) -> Reset:
    skipped, repeated = (
        Count.total([each.skipped for each in offsets]),
        Count.total([each.repeated for each in offsets]),
    )
    if present.is_shared:
        texts = "The queue {} skips the unfinished jobs of {}.", "The queue {} runs the finished jobs of {} again."
    else:
        texts = "The group {} skips the messages of {}.", "The group {} reads the messages of {} again."
    counts = [text.format(group, each.text) for text, each in zip(texts, (skipped, repeated), strict=True) if each.most]
    return Reset(
        title=f"Change the offsets of {group}",
        losses=["The group loses its present offsets.", *present.redrive_losses] if counts else [],
        counts=counts,
        group=group,
        is_shared=present.is_shared,
        is_new=present.is_new,
        offsets=offsets,
        skipped=skipped,
        repeated=repeated,
        warnings=warnings,
        obstacle=reset_obstacle(present.description),
    )


def reset_obstacle(group: GroupDescription | None) -> str:
    """Why the offsets of a group cannot be changed or copied: members would overwrite them. Empty if they can."""
    if group is None or not group.members:
        return ""
    names, count = ", ".join(sorted({each.client_id for each in group.members})), len(group.members)
    return f"group {group.group} has {count_text(count, 'member')} ({names}); stop them before you reset the offsets"


def plan_deletion(client: Client, group: str, topics: Mapping[str, list[int] | None] | None = None) -> GroupDeletion:
    """Delete a group, or only its offsets in `topics`. There, None stands for all partitions of a topic."""
    # Imported late, because all commands for groups load this module.
    from millstream.broker.operations.readers import lag_text, sum_text

    present, partitions = _progress(client, group, failed=set()), None
    if topics is None:
        if present.description and present.description.members:
            raise KafkaError(ErrorCode.NON_EMPTY_GROUP, f"group {group} has members: stop them first")
        lost = present.partitions
    else:
        if present.is_shared and any(topics.values()):
            raise ClientError(f"{group} is a share group, which can only forget whole topics")
        partitions = {name: client.partitions(name) if each is None else each for name, each in topics.items()}
        chosen = {(name, index) for name, indexes in partitions.items() for index in indexes}
        lost = [one for one in present.partitions if one in chosen]
    names = name_some(sorted({topic for topic, _ in lost}))
    if present.is_shared:
        loss = f"The queue {group} loses its progress in {names}. New workers begin where share.auto.offset.reset says"
        lags = [present.lags.get(one) for one in lost if one in present.offsets or one not in present.lags]
        count = f"Unfinished jobs, counted in offsets: {sum_text(lags)}."
    else:
        loss = f"The group {group} loses its offsets in {names}. New consumers begin where auto.offset.reset says"
        counted = _counted_partitions(client, lost, partitions)
        count = f"Offsets that it has not read: {lag_text(counted, present.offsets, offset_ranges(client, counted))}."
    losses = present.redrive_losses or [f"{loss}. By default, they skip all that is not finished."]
    return GroupDeletion(
        title=f"Delete the group {group}" if topics is None else f"Forget {name_some(list(topics))} in {group}",
        losses=losses if lost else [],
        counts=[count] if lost and not present.redrive_losses else [],
        group=group,
        is_shared=present.is_shared,
        partitions=partitions,
    )


def _counted_partitions(
    client: Client, lost: Sequence[TopicPartition], chosen: Mapping[str, list[int]] | None
) -> list[TopicPartition]:
    """The partitions of the topics of `lost`, also those without an offset. `chosen` limits them."""
    partitions = {*lost, *partitions_of_topics(client, {topic for topic, _ in lost})}
    return [(topic, index) for topic, index in sorted(partitions) if chosen is None or index in chosen[topic]]


def plan_member_removal(client: Client, group: str, client_id: str | None = None) -> MemberRemoval:
    """Remove the members with this client id, or all. Those that still run join again."""
    members = [each for each in describe_group(client, group).members if client_id in (None, each.client_id)]
    return MemberRemoval(title=f"Remove {count_text(len(members), 'member')} of {group}", group=group, members=members)


def _progress(
    client: Client, group: str, *, share: bool = False, failed: set[TopicPartition] | None = None
) -> _Progress:
    description = find_group(client, group)
    if share or (description and description.protocol_type == SHARE_PROTOCOL):
        return _queue_progress(client, group, description, failed)
    committed = committed_in_full(client, group)
    found = _Progress(description, False, {one: each.offset for one, each in committed.items()}, sorted(committed))
    if queue := redriven_queue(group, [each.metadata for each in committed.values()]):
        loss = f"The queue {queue} then lists the jobs that were given back as failed, and a redrive repeats them."
        found.redrive_losses = [loss]
    return found


def _queue_progress(
    client: Client, group: str, description: GroupDescription | None, failed: set[TopicPartition] | None = None
) -> _Progress:
    """With `failed`, a partition may have an error. It then has neither an offset nor a lag."""
    found = describe_queue(client, group, failed).partitions
    starts = {one: each.start for one, each in found.items() if each.start is not None}
    lags = {one: each.lag for one, each in found.items()}
    return _Progress(description, True, starts, sorted({*found, *(failed or ())}), lags)
