"""Deletes the records of a topic before an offset or a time, or all of them, after a preview of what is lost."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from http import HTTPStatus
from typing import Annotated

import msgspec

from millstream.broker.client.offsets import found_or_end
from millstream.broker.extensions.console.confirmation import (
    Effect,
    Unchanged,
    confirm,
    is_from_page,
    preview_page,
    require_name,
)
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.messages.topic_client import TopicClient
from millstream.broker.extensions.console.parameters import OFFSET_MAX, milliseconds, unused_field, whole_number
from millstream.broker.extensions.console.rendering.html import Html, address, element
from millstream.broker.extensions.console.rendering.layout import (
    labelled,
    number,
    number_field,
    select,
    table,
)
from millstream.broker.extensions.console.rendering.times import time_field
from millstream.broker.extensions.console.topics.topic_actions import INT32_MAX, state_loss
from millstream.broker.metadata import TopicImage, name_some
from millstream.broker.network.http import HttpError
from millstream.broker.text import count_text
from millstream.protocol.messages.list_offsets import EARLIEST, LATEST

Partition = Annotated[int, msgspec.Meta(ge=0, le=INT32_MAX)]
Offset = Annotated[int, msgspec.Meta(ge=0, le=OFFSET_MAX)]


class Before(StrEnum):
    """Which records are deleted."""

    END = "end"
    TIME = "time"
    OFFSET = "offset"


CHOICES = {Before.END: "All of them", Before.TIME: "Those before a time", Before.OFFSET: "Those before an offset"}


@dataclass(frozen=True, slots=True)
class LostRecords:
    """The records that a deletion removes from one partition: offsets `first` to `before` - 1."""

    partition: int
    first: int
    before: int


@dataclass(frozen=True, slots=True)
class DeletionPlan:
    """The preview of a deletion of records.

    `lost` has only the partitions that lose records, and `emptied` those that lose all of them. `is_everything` is true
    if the whole topic would be empty. `notes` name the partitions whose offsets could not be read, and say why."""

    topic: str
    lost: list[LostRecords]
    notes: list[str]
    emptied: list[int]
    is_everything: bool


async def plan_deletion(visitor: Visitor, topic: TopicImage, parameters: Mapping[str, str]) -> DeletionPlan:
    """Work out which records the deletion form would delete, without deleting any. Raises HttpError.

    `parameters` has the form's fields: `before`, `time`, `offset` and `partition`."""
    _require_deletion(visitor, topic)
    before = next((each for each in Before if each == parameters.get("before", Before.END)), None)
    if before is None:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"before must be one of {', '.join(Before)}")
    if reason := unused_field(parameters, "before", before, CHOICES):
        raise HttpError(HTTPStatus.BAD_REQUEST, reason)
    limit = milliseconds(parameters, "time") if before is Before.TIME else whole_number(parameters, "offset")
    if limit is None and before is not Before.END:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"type the {before} before which messages are deleted")
    only = whole_number(parameters, "partition")
    if only is not None and only >= len(topic.partitions):
        raise HttpError(HTTPStatus.BAD_REQUEST, f"topic {topic.name} has no partition {only}")
    client = TopicClient(topic, visitor.connect)
    try:
        starts = await client.offsets(range(len(topic.partitions)) if only is None else [only], EARLIEST)
        ends = await client.offsets(starts, LATEST)
        at_time = await client.offsets(ends, limit or 0) if before is Before.TIME else {}
    finally:
        client.close()
    if before is Before.OFFSET:
        _require_within(topic, dict.fromkeys(ends, limit or 0), ends)
    wanted = dict.fromkeys(ends, limit or 0) if before is Before.OFFSET else ends
    if before is Before.TIME:
        wanted = {partition: found_or_end(offset, ends[partition]) for partition, offset in at_time.items()}
    return _plan(topic, starts, ends, wanted, client.notes)


def _plan(
    topic: TopicImage, starts: Mapping[int, int], ends: Mapping[int, int], wanted: Mapping[int, int], notes: list[str]
) -> DeletionPlan:
    lost = [
        LostRecords(each, start, wanted[each]) for each, start in sorted(starts.items()) if wanted.get(each, 0) > start
    ]
    emptied = [each.partition for each in lost if each.before == ends[each.partition]]
    kept = [each for each, end in ends.items() if end > starts.get(each, 0) and each not in emptied]
    is_everything = bool(emptied) and not kept and len(ends) == len(topic.partitions)
    return DeletionPlan(topic.name, lost, notes, emptied, is_everything)


async def delete_records(visitor: Visitor, topic: TopicImage, form: Mapping[str, str]) -> None:
    """Delete the records before the offsets of a plan. The field `offsets` is JSON: {"0": 120, "1": 99}."""
    _require_deletion(visitor, topic)
    try:
        offsets = msgspec.json.decode(form.get("offsets", ""), type=dict[Partition, Offset])
    except msgspec.DecodeError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, f'offsets must look like {{"0": 120, "1": 99}}: {error}') from None
    unknown = [partition for partition in offsets if partition >= len(topic.partitions)]
    if unknown:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"topic {topic.name} has no partition {unknown[0]}")
    client = TopicClient(topic, visitor.connect)
    try:
        ends = await client.offsets(offsets, LATEST)
        _require_within(topic, offsets, ends)
        if is_from_page(form):
            plan = _plan(topic, await client.offsets(ends, EARLIEST), ends, offsets, client.notes)
            if not plan.lost and not plan.notes:
                raise Unchanged("these messages are deleted already")
            confirm(form, _effect(plan, topic, offsets))
        require_name(form, topic.name)
        # Partitions whose end offset is unknown are skipped. `client.notes` reports them below.
        await client.delete_records({partition: offsets[partition] for partition in ends})
    finally:
        client.close()
    if client.notes:
        raise HttpError(HTTPStatus.BAD_REQUEST, " ".join(client.notes))


def _require_deletion(visitor: Visitor, topic: TopicImage) -> None:
    """Raises HttpError if the visitor may not delete records, or if the topic is only compacted."""
    if not visitor.view.can_delete_records(topic.name):
        reason = (
            f"{topic.name} keeps the last message of each key. To delete messages, set cleanup.policy to "
            "compact,delete first. To remove one key, send a message with this key and no value"
        )
        raise HttpError(HTTPStatus.BAD_REQUEST, reason)


def _require_within(topic: TopicImage, offsets: Mapping[int, int], ends: Mapping[int, int]) -> None:
    """Raises HttpError if an offset is beyond the end of its partition, as `millstream records delete` does."""
    beyond = [partition for partition in sorted(ends) if offsets[partition] > ends[partition]]
    if not beyond:
        return
    reason = f"{topic.name}-{beyond[0]} ends at the offset {ends[beyond[0]]}, so nothing was deleted"
    if long_enough := [str(partition) for partition in sorted(ends.keys() - beyond)]:
        reason += f". These partitions are long enough: {name_some(long_enough)}"
    raise HttpError(HTTPStatus.BAD_REQUEST, reason)


def deletion_form(topic: str, partition_field: Html) -> Html:
    """The form that deletes messages. Its button only shows a preview."""
    return element(
        "details",
        element("summary", "Delete messages"),
        element(
            "form",
            labelled("Messages", select("before", [(each.value, text) for each, text in CHOICES.items()], "")),
            time_field("Time"),
            labelled("Offset", number_field("offset")),
            labelled("Partition", partition_field),
            element("button", "Preview"),
            action=address("topics", topic, "deletion"),
            class_="fields",
        ),
        class_="action",
    )


def deletion_page(plan: DeletionPlan, topic: TopicImage) -> Html:
    offsets = {each.partition: each.before for each in plan.lost}
    target = address("topics", topic.name, "deletion") if offsets else None
    fields = {"offsets": json.dumps(offsets)}
    return preview_page(_effect(plan, topic, offsets), target, fields, address("topics", topic.name))


def _effect(plan: DeletionPlan, topic: TopicImage, offsets: Mapping[int, int]) -> Effect:
    """The `offsets` fix which records are lost, so later ones do not change the effect."""
    count = sum(each.before - each.first for each in plan.lost)
    rows = [
        (each.partition, number(each.before - each.first), number(each.first), number(each.before - 1))
        for each in plan.lost
    ]
    return Effect(
        title=f"Delete messages of {plan.topic}",
        button="Delete the messages",
        losses=["Nobody can restore deleted messages.", *state_loss(plan.topic)] if rows else [],
        basis=[topic.topic_id.hex(), offsets],
        counts=[_loss(plan, count)],
        amount=count,
        notes=plan.notes,
        details=table(("Partition", "#Offsets", "#First one", "#Last one"), rows) if rows else None,
        name=plan.topic,
    )


def _loss(plan: DeletionPlan, count: int) -> str:
    if not plan.lost:
        where = " in the part that could be read" if plan.notes else ""
        return f"No such messages were found{where}, so nothing would be deleted."
    amount = f"{count_text(count, 'offset')} in {count_text(len(plan.lost), 'partition')}"
    if plan.is_everything:
        return f"{plan.topic} will lose all of its messages: {amount}."
    if not plan.emptied:
        return f"{plan.topic} will lose the messages of {amount}."
    which = f"partition{'s' if len(plan.emptied) > 1 else ''} {name_some([str(each) for each in plan.emptied])}"
    return f"{plan.topic} will lose the messages of {amount}, including all messages of {which}."
