"""Reads the forms that reset or delete the offsets of a group, and shows their plans."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from typing import Any

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError
from millstream.broker.extensions.console.confirmation import (
    Form,
    Unchanged,
    is_from_page,
    obtain_consent,
)
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.groups.group_views import GroupView
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.parameters import (
    Index,
    Offset,
    Parameters,
    json_field,
    milliseconds,
    one_of,
    whole_number,
)
from millstream.broker.extensions.console.rendering.html import Html, element, join
from millstream.broker.extensions.console.rendering.layout import NONE, number, table
from millstream.broker.metadata import NO_LEADER, name_partitions
from millstream.broker.network.http import HttpError
from millstream.broker.operations.groups import NewOffset, Reset, Rule, Target, plan_deletion, plan_reset
from millstream.broker.security import READ_TOPIC
from millstream.protocol import ErrorCode, KafkaError, TopicPartition

TARGETS = {
    Rule.EARLIEST: "At the first message",
    Rule.LATEST: "At the end: only new messages",
    Rule.TIME: "At a time",
    Rule.OFFSET: "At an offset",
}
TIMEOUT_S = 5.0
# The most rows in each table of a group's partitions or members.
ROWS_MAX = 200


@dataclass(frozen=True, slots=True)
class ResetView:
    """The JSON of a preview. `skipped` and `repeated` count offsets, and are None if that is unknown."""

    group: str
    offsets: list[dict[str, object]]
    skipped: int | None
    repeated: int | None
    notes: list[str]


@dataclass(frozen=True, slots=True)
class ResetPreview:
    """`notes` say which partitions the plan lacks, and why."""

    plan: Reset
    notes: list[str]

    def view(self) -> ResetView:
        plan, names = self.plan, ("topic", "partition", "before", "after", "first")
        offsets = [{name: getattr(each, name) for name in names} for each in plan.offsets]
        return ResetView(plan.group, offsets, plan.skipped.exact, plan.repeated.exact, self.notes)


async def preview_reset(visitor: Visitor, group: GroupView, query: Parameters) -> ResetPreview:
    """Plan the reset of the partitions that have a leader. Raises HttpError."""
    rule = one_of(query, "to", TARGETS)
    value = milliseconds(query, "time") if rule is Rule.TIME else whole_number(query, "offset")
    if value is None and rule in (Rule.TIME, Rule.OFFSET):
        raise HttpError(HTTPStatus.BAD_REQUEST, f"{rule} is missing")
    names = [query["topic"]] if query.get("topic") else sorted({each.topic for each in group.partitions})
    leaders = _leaders(visitor, names)
    notes = [f"Topic {name} no longer exists." for name in names if (name, 0) not in leaders]
    notes += _without_leader(leaders, leaders)

    def plan(client: Client) -> Reset:
        try:
            if led := [one for one, leader in leaders.items() if leader != NO_LEADER]:
                return plan_reset(client, group.group, Target(rule, value or 0), led)
        except (ClientError, KafkaError) as error:
            if isinstance(error, KafkaError) and error.code is ErrorCode.TOPIC_AUTHORIZATION_FAILED:
                raise
            notes.append(f"The new offsets are unknown: {error}.")
        return plan_reset(client, group.group, {})

    return ResetPreview(await run_operation(visitor, plan, TIMEOUT_S), notes)


async def reset(visitor: Visitor, group: GroupView, form: Form, warn: Callable[[str], None]) -> None:
    """The field `offsets` is JSON: {"orders": {"0": 120, "1": 99}}."""
    given = json_field(form, "offsets", dict[str, dict[Index, Offset]], '{"orders": {"0": 120}}')
    wanted = {(topic, index): offset for topic, offsets in given.items() for index, offset in offsets.items()}
    if notes := _without_leader(wanted, _leaders(visitor, given)):
        reason = f"nothing has changed, because the effect on some partitions is unknown. {notes[0]}"
        raise HttpError(HTTPStatus.SERVICE_UNAVAILABLE, reason)
    plan = await run_operation(visitor, partial(plan_reset, group=group.group, target=wanted), TIMEOUT_S)
    if is_from_page(form) and not plan.obstacle:
        obtain_consent(form, plan, has_preview=True, **reset_appearance(plan, []))
        if not plan.losses and all(each.before == each.after for each in plan.offsets):
            raise Unchanged("the group has these offsets already")
    await run_operation(visitor, plan.apply, TIMEOUT_S)
    for warning in plan.warnings:
        warn(warning)


def _leaders(visitor: Visitor, names: Iterable[str]) -> dict[TopicPartition, int]:
    topics = filter(None, (visitor.view.topic(name, READ_TOPIC) for name in names))
    return {(topic.name, each.partition): each.leader for topic in topics for each in topic.partitions}


def _without_leader(partitions: Iterable[TopicPartition], leaders: Mapping[TopicPartition, int]) -> list[str]:
    names = ["{}-{}".format(*one) for one in partitions if leaders.get(one) == NO_LEADER]
    return [f"Without a leader: {name_partitions(names)}."] if names else []


def reset_appearance(plan: Reset, notes: Sequence[str]) -> dict[str, Any]:
    rows = [(each.topic, each.partition, *_offset_cells(each)) for each in plan.offsets[:ROWS_MAX]]
    return {
        "button": "Change the offsets",
        "basis": [(each.topic, each.partition, each.before, each.after) for each in plan.offsets],
        "counts": plan.counts or ["No message is skipped or read again." if rows else "No offset can be changed."],
        "notes": notes,
        "details": join(
            table(("Topic", "#Partition", "#Now", "#New", "What happens"), rows),
            rest_line(len(plan.offsets), "first partitions"),
        ),
    }


def _offset_cells(each: NewOffset) -> tuple[str, str, str]:
    counts = {"skipped": each.skipped, "read again": each.repeated}
    effect = ", ".join(f"{count.text} {what}" for what, count in counts.items() if count.most)
    return "none" if each.before is None else number(each.before), number(each.after), effect or NONE


def rest_line(count: int, what: str) -> Html | None:
    return element("p", f"The {ROWS_MAX} {what}, of {count:,}.", class_="quiet") if count > ROWS_MAX else None


async def delete_group(visitor: Visitor, group: GroupView, form: Form) -> None:
    plan = await run_operation(visitor, partial(plan_deletion, group=group.group), TIMEOUT_S)
    obtain_consent(form, plan, "Delete", losses=plan.losses or ["No offsets of the group were found."])
    await run_operation(visitor, plan.apply, TIMEOUT_S)


async def forget_topic(visitor: Visitor, group: GroupView, form: Form) -> None:
    """Delete the group's offsets of the `topic`. Raises HttpError."""
    name = form.get("topic", "")
    if not any(each.topic == name and each.committed_offset is not None for each in group.partitions):
        reason = f"group {group.group} has no offsets of a topic {name}, so nothing has changed"
        raise HttpError(HTTPStatus.BAD_REQUEST, reason)
    plan = await run_operation(visitor, partial(plan_deletion, group=group.group, topics={name: None}), TIMEOUT_S)
    obtain_consent(form, plan, "Forget the topic")
    await run_operation(visitor, plan.apply, TIMEOUT_S)
