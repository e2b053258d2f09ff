"""Why a group lags, as far as brokers can know. `millstream groups describe` and the console show these causes."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from itertools import pairwise

from millstream.broker.text.printing import count_text, duration_text
from millstream.broker.text.topic_names import name_partitions, name_some
from millstream.broker.wire.group_history import EVENTS_MAX, UNCHANGED_MS_MIN, Event, Recent
from millstream.protocol import TopicPartition

# The most partitions that a cause lists by name, and the most open transactions that are explained.
NAMED_MAX = 5
# A consumer may commit the offset after its last record. The markers of so many earlier transactions can follow it.
MARKERS_MAX = 16
# Each member may restart once, up to this number. The history of a group is too short for more.
RESTARTS_MAX = 3
STABLE = "Stable"
# In these states of a classic group, members wait for each other.
REBALANCING = ("PreparingRebalance", "CompletingRebalance")


class CauseKind(StrEnum):
    """The kind of a cause. Programs use these names, so they never change."""

    PAUSED = "paused"
    UNKNOWN_TOPIC = "unknown_topic"
    NO_LEADER = "no_leader"
    OPEN_TRANSACTION = "open_transaction"
    RECORDS_DELETED = "records_deleted"
    THROTTLED = "throttled"
    STUCK = "stuck"
    MEMBER_TIMEOUTS = "member_timeouts"
    REBALANCES = "rebalances"
    REBALANCING = "rebalancing"
    NO_MEMBERS = "no_members"
    UNASSIGNED = "unassigned"
    IDLE_MEMBERS = "idle_members"


@dataclass(frozen=True, slots=True)
class Cause:
    kind: CauseKind
    text: str


@dataclass(frozen=True, slots=True)
class Holder:
    """The open transaction that holds a partition back, as its coordinator describes it."""

    transactional_id: str
    open_ms: int
    timeout_ms: int


@dataclass(frozen=True, slots=True)
class HeldBack:
    """A partition whose last stable offset is before its end."""

    stable_offset: int
    end_offset: int


@dataclass(frozen=True, slots=True)
class GroupFacts:
    """What is known about a group.

    `assignments` has the partitions of each member, and `lagging` those with a lag. `holders` lacks the transactions
    that the reader may not see, and those that no coordinator knows. `deleted` comes from `deleted_unread`."""

    state: str
    is_shared: bool
    assignments: Sequence[Sequence[TopicPartition]]
    lagging: Sequence[TopicPartition]
    leaderless: Sequence[TopicPartition]
    held_back: Mapping[TopicPartition, HeldBack]
    holders: Mapping[TopicPartition, Holder]
    recent: Recent
    deleted: Mapping[TopicPartition, int]
    # Topics to which members subscribe, but which do not exist.
    missing_topics: Sequence[str] = ()
    name: str = ""
    is_paused: bool = False
    # By the client id of each member that is throttled: the quota, as in consumer_byte_rate=1000.
    quotas: Mapping[str, str] = field(default_factory=dict)
    # The offset and the age in milliseconds of the next record, for the `stuck_candidates`. Transaction markers and
    # aborted records can lie between the committed offset and that record.
    waiting_records: Mapping[TopicPartition, tuple[int, int]] = field(default_factory=dict)


def held_back(
    positions: Mapping[TopicPartition, int | None],
    first_offsets: Mapping[TopicPartition, int],
    stable_offsets: Mapping[TopicPartition, int],
    end_offsets: Mapping[TopicPartition, int],
) -> dict[TopicPartition, HeldBack]:
    """The partitions in which the group waits for an open transaction, with those to explain first.

    `positions` are the committed offsets. A group does not wait for a transaction that it has passed or not reached.
    It has reached one that is at most MARKERS_MAX offsets ahead, and at most as many as the transaction hides."""
    found = {}
    for key, stable in stable_offsets.items():
        before = stable - max(positions.get(key) or 0, first_offsets.get(key, 0))
        hidden = end_offsets.get(key, stable) - stable
        if hidden > 0 and 0 <= before <= min(hidden, MARKERS_MAX):
            found[key] = HeldBack(stable, end_offsets[key])
    return dict(sorted(found.items(), key=lambda item: (item[1].stable_offset - item[1].end_offset, item[0])))


def deleted_unread(
    positions: Mapping[TopicPartition, int | None],
    first_offsets: Mapping[TopicPartition, int],
    end_offsets: Mapping[TopicPartition, int],
) -> dict[TopicPartition, int]:
    """The number of offsets that were deleted before the group had committed them, for the partitions that have any.

    Only `positions` that were read after `first_offsets` prove a loss. An application such as Kafka Streams commits
    records and then deletes them, which can happen between the two requests."""
    return {
        key: first - position
        for key, first in sorted(first_offsets.items())
        # A lag of 1 is usually the marker of the last transaction, which stays after all records were read.
        if (position := positions.get(key)) is not None and 0 <= position < min(first, end_offsets.get(key, 0) - 1)
    }


def stuck_candidates(group: GroupFacts, positions: Mapping[TopicPartition, int | None]) -> dict[TopicPartition, int]:
    """The committed offsets that stay the same, although a member could read further."""
    assigned = {key for assignment in group.assignments for key in assignment} or _read_between_crashes(
        group, positions
    )
    readable = assigned.intersection(group.lagging).difference(group.held_back, group.deleted, group.leaderless)
    unchanged = {(each.topic, each.partition): each.offset for each in group.recent.unchanged}
    return {key: offset for key, offset in unchanged.items() if key in readable and positions.get(key) == offset}


def _read_between_crashes(group: GroupFacts, positions: Mapping[TopicPartition, int | None]) -> set[TopicPartition]:
    """The partitions of a group whose members keep restarting, and have no assignment at this moment.

    If the group has advanced meanwhile, only those topics count. It may have abandoned the others."""
    if (restarts_ms := _restarts_ms(group.recent.rebalances)) is None:
        return set()
    unchanged = {(each.topic, each.partition) for each in group.recent.unchanged if each.age_ms >= restarts_ms}
    advanced = {key[0] for key, offset in positions.items() if offset is not None and key not in unchanged}
    return {key for key in unchanged if not advanced or key[0] in advanced}


def _restarts_ms(rebalances: Sequence[Event]) -> int | None:
    """The shortest recent time in which members have joined and then left `RESTARTS_MAX` times, if they have."""
    joins = [older.age_ms for newer, older in pairwise(rebalances) if newer.is_departure and not older.is_departure]
    return joins[RESTARTS_MAX - 1] if len(joins) >= RESTARTS_MAX else None


def lag_causes(group: GroupFacts) -> list[Cause]:
    """The causes, with those first that stop the group."""
    if group.is_paused:
        command = f"millstream groups resume {shlex.quote(group.name)}"
        paused = Cause(CauseKind.PAUSED, f"The queue is paused, so no worker gets jobs until `{command}`.")
        return [paused, *_of_partitions(group), *_of_members(group)]
    return [*_of_partitions(group), *_of_quotas(group), *_of_stuck(group), *_of_history(group), *_of_members(group)]


def start_text(*, is_shared: bool) -> str:
    """Where a group begins in a partition in which it has no offset."""
    rule = (
        "Without a start offset, a share group begins where its setting share.auto.offset.reset says."
        if is_shared
        else "Without a committed offset, a consumer begins where its auto.offset.reset says."
    )
    return f"{rule} The usual default, latest, skips the records that are there already. To read them, use earliest."


def event_text(event: Event) -> str:
    return f"{duration_text(event.age_ms / 1000)} ago: {event.reason}"


def _of_partitions(group: GroupFacts) -> Iterator[Cause]:
    if group.missing_topics:
        topics = "a topic that does" if len(group.missing_topics) == 1 else "topics that do"
        # The quotes show a space or a comma within a name.
        names = name_some([f'"{name}"' for name in group.missing_topics], NAMED_MAX)
        yield Cause(
            CauseKind.UNKNOWN_TOPIC,
            f"The group subscribes to {topics} not exist: {names}. Check the spelling with `millstream topics list`.",
        )
    if group.leaderless:
        yield Cause(
            CauseKind.NO_LEADER,
            f"Without a leader, so that nobody can read them and the lag leaves them out: {_some(group.leaderless)}. "
            "See `millstream cluster health`.",
        )
    keys = list(group.held_back)
    for key in keys[:NAMED_MAX]:
        yield Cause(CauseKind.OPEN_TRANSACTION, _of_transaction(key, group.held_back[key], group.holders.get(key)))
    if others := keys[NAMED_MAX:]:
        yield Cause(CauseKind.OPEN_TRANSACTION, f"Open transactions also hold back {_some(others)}.")
    if group.deleted:
        offsets = count_text(sum(group.deleted.values()), "offset")
        sequel = "with the first record that is left" if group.is_shared else "where auto.offset.reset says"
        yield Cause(
            CauseKind.RECORDS_DELETED,
            f"Records were deleted before the group committed them: {offsets} of {_some(group.deleted)}. "
            f"Consumers continue {sequel}. Check the retention of the topic.",
        )


def _of_transaction(key: TopicPartition, held: HeldBack, holder: Holder | None) -> str:
    problem = (
        f"An open transaction holds back {key[0]}-{key[1]} at offset {held.stable_offset}, which is "
        f"{held.end_offset - held.stable_offset:,} before its end. Consumers with read_committed wait for it."
    )
    if holder is None:
        return f"{problem} See `millstream transactions list`, and `find-hanging` if it is not there."
    return (
        f"{problem} The producer {holder.transactional_id} began it {duration_text(holder.open_ms / 1000)} ago, and "
        f"its timeout is {duration_text(holder.timeout_ms / 1000)}."
    )


def _of_quotas(group: GroupFacts) -> Iterator[Cause]:
    if group.quotas:
        members = name_some([f'"{client_id}" by {quota}' for client_id, quota in group.quotas.items()], NAMED_MAX)
        yield Cause(
            CauseKind.THROTTLED,
            f"A quota throttles members: {members}. To let them read faster, raise it with `millstream quotas set`.",
        )


def _of_stuck(group: GroupFacts) -> Iterator[Cause]:
    stuck, rebalances = [], group.recent.rebalances
    restarts_ms = _restarts_ms(rebalances)
    for topic, index, committed, age_ms in group.recent.unchanged:
        offset, record_age_ms = group.waiting_records.get((topic, index), (committed, 0))
        waiting_ms = min(age_ms, record_age_ms)
        hangs = any(group.assignments) and _time_with_members_ms(waiting_ms, rebalances) >= UNCHANGED_MS_MIN
        crashes = restarts_ms is not None and waiting_ms >= max(restarts_ms, UNCHANGED_MS_MIN)
        if hangs or crashes:
            stuck.append((topic, index, offset, waiting_ms))
    if not stuck:
        return
    (topic, index, offset, waiting_ms), *others = sorted(stuck, key=lambda each: (-each[3], each))
    also = f" It is also stuck in {_some((each[0], each[1]) for each in others)}." if others else ""
    yield Cause(
        CauseKind.STUCK,
        f"The group is stuck at offset {offset} of {topic}-{index} for {duration_text(waiting_ms / 1000)}. Unless its "
        "member commits less often, or the record arrived long after its timestamp, the member fails at this record or "
        "one soon after it, so read its log. "
        f"`millstream consume {topic} --partition {index} --from {offset} --max-messages 1` shows the record. To skip "
        f"it for good, stop the members, and run `millstream groups reset-offsets {shlex.quote(group.name)} "
        f"--topic {topic}:{index} --to-offset {offset + 1} --execute`.{also}",
    )


def _time_with_members_ms(last_ms: int, rebalances: Sequence[Event]) -> int:
    """For how much of the `last_ms` the group has certainly had members. It has some now."""
    total_ms = end_ms = 0
    for index, event in enumerate(rebalances):
        begin_ms = min(event.age_ms, last_ms)
        if index == 0 or not event.is_departure:
            total_ms += begin_ms - end_ms
        end_ms = begin_ms
    return total_ms + (last_ms - end_ms if not rebalances or rebalances[-1].is_departure else 0)


def _of_history(group: GroupFacts) -> Iterator[Cause]:
    recent = group.recent
    if recent.timeouts:
        yield Cause(
            CauseKind.MEMBER_TIMEOUTS,
            f"A member was removed by a timeout {_how_often(recent.timeouts)}. Nobody reads its partitions until then. "
            f"The last one was {event_text(recent.timeouts[0])}.",
        )
    # A group that only grows is starting, and one whose last change alone was a departure has been made smaller.
    departures = [each.reason for each in recent.rebalances[1:] if each.is_departure]
    restarts = min(max(1, len(group.assignments)), RESTARTS_MAX)
    if len(departures) > restarts or any("poll timeout" in each for each in departures):  # Java's client says so
        yield Cause(
            CauseKind.REBALANCES,
            f"The group rebalanced {_how_often(recent.rebalances)}, and members left. If they were not restarted, they "
            "probably took longer than max.poll.interval.ms between two polls, or sent no heartbeats.",
        )


def _how_often(events: Sequence[Event]) -> str:
    times = "once" if len(events) == 1 else f"{'at least ' if len(events) >= EVENTS_MAX else ''}{len(events)} times"
    return f"{times} in the last {duration_text(max(1, events[-1].age_ms / 1000))}"


def _of_members(group: GroupFacts) -> Iterator[Cause]:
    if not group.assignments:
        if group.lagging:
            yield Cause(
                CauseKind.NO_MEMBERS,
                "The group has no members. Nothing reads for it, unless a consumer assigns partitions to itself.",
            )
        return
    if group.state in REBALANCING:
        yield Cause(
            CauseKind.REBALANCING,
            "The group is rebalancing. It waits for its slowest member, for up to max.poll.interval.ms.",
        )
    if group.state != STABLE:
        return
    assigned = {key for assignment in group.assignments for key in assignment}
    if unassigned := [key for key in group.lagging if key not in assigned]:
        yield Cause(
            CauseKind.UNASSIGNED,
            f"No member reads {_some(unassigned)}. Check the subscriptions, or delete offsets that are no longer used.",
        )
    # The members of a share group share partitions, so their number does not limit it.
    idle = sum(not assignment for assignment in group.assignments)
    if idle and assigned and not group.is_shared:
        members, partitions = len(group.assignments), len(assigned)
        reason = (
            f"there are more members than partitions ({partitions:,}). Only more partitions let them help"
            if members > partitions
            else f"their subscriptions or the assignor give all {count_text(partitions, 'partition')} to the others"
        )
        verb = "reads" if idle == 1 else "read"
        yield Cause(CauseKind.IDLE_MEMBERS, f"{idle:,} of {members:,} members {verb} nothing, because {reason}.")


def _some(partitions: Iterable[TopicPartition]) -> str:
    return name_partitions([f"{topic}-{index}" for topic, index in partitions], NAMED_MAX)
