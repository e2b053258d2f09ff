"""Deletes the records of a topic before an offset or a time, or all of them, after a preview of what is lost."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from http import HTTPStatus
from typing import Any

from millstream.broker.client.client import Client
from millstream.broker.extensions.console.confirmation import (
    Unchanged,
    effect_of,
    is_from_page,
    obtain_consent,
    preview_page,
)
from millstream.broker.extensions.console.gateway.permissions import DELETE_RECORDS
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.parameters import (
    Index,
    Offset,
    json_field,
    milliseconds,
    one_of,
    unused_field,
    whole_number,
)
from millstream.broker.extensions.console.rendering.html import Html, address
from millstream.broker.extensions.console.rendering.layout import (
    as_sentence,
    labelled,
    number,
    number_field,
    partition_field,
    preview_form,
    refused_page,
    select,
    table,
)
from millstream.broker.extensions.console.rendering.times import time_field
from millstream.broker.metadata import NO_LEADER, TopicImage, name_some
from millstream.broker.network.http import HttpError
from millstream.broker.operations.record_deletion import (
    END,
    BeyondEnd,
    RecordDeletion,
    plan_deletion,
    plan_deletion_before,
    result_text,
)
from millstream.protocol import KafkaError, TopicPartition

TIMEOUT_S = 5.0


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
class DeletionView:
    """The preview of a deletion of records, as JSON.

    `lost` has only the partitions that lose records, and `emptied` those that lose all of them. `is_everything` is true
    if the whole topic would be empty. `notes` say what could not be read, and where a deletion before a time ends."""

    topic: str
    lost: list[LostRecords]
    notes: Sequence[str]
    emptied: list[int]
    is_everything: bool

    @classmethod
    def of(cls, plan: RecordDeletion, topic: str) -> DeletionView:
        lost = [LostRecords(index, cut.first, cut.before) for (_, index), cut in plan.cuts.items()]
        emptied = [index for (_, index), cut in plan.cuts.items() if cut.before == cut.end]
        return cls(topic, lost, plan.notes, emptied, plan.is_everything)


async def preview_deletion(visitor: Visitor, topic: TopicImage, parameters: Mapping[str, str]) -> RecordDeletion:
    """The plan for the fields `before`, `time`, `offset` and `partition`. Raises HttpError."""
    visitor.require(DELETE_RECORDS, topic.name)
    before = one_of(parameters, "before", CHOICES, Before.END)
    if reason := unused_field(parameters, "before", before, CHOICES):
        raise HttpError(HTTPStatus.BAD_REQUEST, reason)
    limit = milliseconds(parameters, "time") if before is Before.TIME else whole_number(parameters, "offset")
    if limit is None and before is not Before.END:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"type the {before} before which messages are deleted")
    only = whole_number(parameters, "partition")
    led, notes = _with_leader(topic, range(len(topic.partitions)) if only is None else [only])

    def make_plan(client: Client) -> RecordDeletion:
        try:
            if before is Before.TIME:
                return plan_deletion_before(client, led, limit or 0)
            return _planned(client, dict.fromkeys(led, END if limit is None else limit))
        except KafkaError as error:
            if not error.code.retriable:
                raise
            notes.append(as_sentence(str(error)))
            return plan_deletion(client, {})

    plan = await run_operation(visitor, make_plan, TIMEOUT_S)
    if not plan.cuts:
        where = " in the part that could be read" if notes else ""
        plan = replace(plan, counts=[f"With this choice, nothing would be deleted{where}."])
    return replace(plan, notes=[*notes, *plan.notes])


async def delete_messages(visitor: Visitor, topic: TopicImage, form: Mapping[str, str]) -> str:
    """Returns a sentence about the result. The field `offsets` is JSON: {"0": 120, "1": 99}."""
    visitor.require(DELETE_RECORDS, topic.name)
    offsets = json_field(form, "offsets", dict[Index, Offset], '{"0": 120, "1": 99}')
    led, notes = _with_leader(topic, sorted(offsets))
    plan = await run_operation(visitor, partial(_planned, offsets={one: offsets[one[1]] for one in led}), TIMEOUT_S)
    if is_from_page(form) and not plan.cuts and not notes:
        raise Unchanged("these messages are deleted already")
    plan = replace(plan, notes=notes, topics=[topic.name])
    obtain_consent(form, plan, **_appearance(plan, topic, offsets))
    result = await run_operation(visitor, plan.apply, TIMEOUT_S)
    cuts = result.done
    reasons = [error.message if isinstance(error, KafkaError) else str(error) for error in result.failures]
    if notes := [*notes, *map(as_sentence, reasons)]:
        raise HttpError(HTTPStatus.BAD_REQUEST, " ".join([*notes, result_text(cuts)]))
    return result_text(cuts)


def _with_leader(topic: TopicImage, indexes: Sequence[int]) -> tuple[list[TopicPartition], list[str]]:
    """The partitions that a page need not wait for, and a note about the others. Raises HttpError."""
    if unknown := [index for index in indexes if index >= len(topic.partitions)]:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"topic {topic.name} has no partition {unknown[0]}")
    led = [(topic.name, index) for index in indexes if topic.partitions[index].leader != NO_LEADER]
    others = [str(index) for index in indexes if topic.partitions[index].leader == NO_LEADER]
    return led, [f"Without a leader: partition{'s' if others[1:] else ''} {name_some(others)}."] if others else []


def _planned(client: Client, offsets: Mapping[TopicPartition, int]) -> RecordDeletion:
    try:
        return plan_deletion(client, offsets)
    except BeyondEnd as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, str(error)) from None


def deletion_form(topic: str, partitions: int, typed: Mapping[str, str]) -> Html:
    choices = [(each.value, text) for each, text in CHOICES.items()]
    return preview_form(
        address("topics", topic, "deletion"),
        labelled("Messages", select("before", choices, typed.get("before", ""))),
        time_field("Time", typed.get("time", "")),
        labelled("Offset", number_field("offset", value=typed.get("offset"))),
        labelled("Partition", partition_field(partitions, "All", typed.get("partition", ""))),
    )


def refused_deletion_page(topic: TopicImage, typed: Mapping[str, str], reason: str) -> Html:
    form = deletion_form(topic.name, len(topic.partitions), typed)
    return refused_page(f"Delete messages of {topic.name}", reason, form, address("topics", topic.name))


def deletion_page(plan: RecordDeletion, topic: TopicImage) -> Html:
    offsets = {index: cut.before for (_, index), cut in plan.cuts.items()}
    target = address("topics", topic.name, "deletion") if offsets else None
    fields = {"offsets": json.dumps(offsets)}
    effect = effect_of(plan, name=topic.name, **_appearance(plan, topic, offsets))
    return preview_page(effect, target, fields, address("topics", topic.name))


def _appearance(plan: RecordDeletion, topic: TopicImage, offsets: Mapping[int, int]) -> dict[str, Any]:
    """The `offsets` fix which records are lost, so later ones do not change the effect."""
    rows = [
        (index, number(before - first), number(first), number(before - 1))
        for (_, index), (first, before, _) in plan.cuts.items()
    ]
    return {
        "button": "Delete the messages",
        "title": f"Delete messages of {topic.name}",
        "basis": [topic.topic_id.hex(), offsets],
        "details": table(("Partition", "#Offsets", "#First one", "#Last one"), rows) if rows else None,
    }
