"""Erases a key from a compacted topic, after a preview of its values. The rules are in `operations/erasure.py`."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any

from millstream.broker.client.client import Client
from millstream.broker.client.errors import ClientError, UnclearKey
from millstream.broker.extensions.console.confirmation import effect_of, obtain_consent, preview_page
from millstream.broker.extensions.console.gateway.permissions import DESCRIBE_TOPIC_SETTINGS
from millstream.broker.extensions.console.gateway.visitor import Visitor
from millstream.broker.extensions.console.messages.message_section import NUMBER_CHOICES
from millstream.broker.extensions.console.messages.messages import read_record
from millstream.broker.extensions.console.operations import run_operation
from millstream.broker.extensions.console.own_thread import on_own_thread
from millstream.broker.extensions.console.parameters import is_checked, one_of, whole_number
from millstream.broker.extensions.console.rendering.html import Html, address, element
from millstream.broker.extensions.console.rendering.layout import (
    check_box,
    labelled,
    number,
    preview_form,
    refused_page,
    select,
    table,
    text_field,
)
from millstream.broker.metadata import SCHEMAS, TopicImage
from millstream.broker.network.http import HttpError
from millstream.broker.operations.erasure import NOT_FOUND, Erasure, UnclearKeys, plan_erasure
from millstream.broker.schemas.values.decoding import Schemas, decode
from millstream.broker.schemas.values.framing import SchemaName, framed, schema_names
from millstream.broker.schemas.values.key_comparison import FindSchema, TypedKeys, find_key_schema
from millstream.broker.schemas.values.schemas import ValueSchema
from millstream.broker.security import READ_TOPIC, WRITE_TOPIC
from millstream.broker.text.exact_json import read_exactly, write_exactly
from millstream.broker.text.number_types import NumberType
from millstream.protocol.records import Record

# How long a request reads the topic, and how long it waits for one schema and for the compaction.
READ_S_MAX, SCHEMA_S_MAX, WAIT_S_MAX = 60.0, 15.0, 30.0
FIELDS = ("key", "key_type", "skip_unclear")
_SKIP = "Skip keys that cannot be compared"

Fields = Mapping[str, str]


@dataclass(frozen=True, slots=True)
class ErasureView:
    """The preview of an erasure, as JSON. `values` counts the values of the key in each partition that has it."""

    topic: str
    values: dict[int, int]
    notes: Sequence[str]

    @classmethod
    def of(cls, plan: Erasure) -> ErasureView:
        return cls(plan.topic, {index: place.values for index, place in sorted(plan.found.items())}, plan.notes)


async def with_key_of_message(visitor: Visitor, topic: TopicImage, fields: Fields) -> Fields:
    """Adds the field `key`, if `partition` and `offset` name a message. Raises HttpError."""
    partition, offset = whole_number(fields, "partition"), whole_number(fields, "offset")
    if partition is None and offset is None:
        return fields
    visitor.require(READ_TOPIC, topic.name)
    if partition is None or offset is None or fields.get("key") or partition >= len(topic.partitions):
        raise HttpError(HTTPStatus.BAD_REQUEST, "name either a key, or the partition and the offset of a message")
    record = await read_record(topic, partition, offset, visitor.connect)
    if record is None:
        raise HttpError(HTTPStatus.BAD_REQUEST, "this message does not exist any more: type its key")
    schemas = await visitor.schemas.load(topic.name, schema_names([record], ["key"]))
    return {**fields, "key": await on_own_thread(lambda: _as_typed(record, schemas))}


def _as_typed(record: Record, schemas: Schemas) -> str:
    """The key as a user would type it. Empty if it is binary."""
    named = framed(record.key, record.headers, "key")
    if named is not None and (reading := decode(named, "key", schemas).reading):
        value = read_exactly(reading.text)
        is_plain = isinstance(value, str) and value.isprintable() and value[:1].isalnum()
        return value if is_plain else write_exactly(value, (",", ":"))
    text = (record.key or b"").decode("utf-8", "surrogateescape")
    return text if text.isprintable() else ""


async def preview_erasure(visitor: Visitor, topic: TopicImage, fields: Fields) -> Erasure:
    """The plan for the `FIELDS`. Raises HttpError."""
    for permission in (READ_TOPIC, WRITE_TOPIC, DESCRIBE_TOPIC_SETTINGS):
        visitor.require(permission, topic.name)
    if not fields.get("key"):
        raise HttpError(HTTPStatus.BAD_REQUEST, "type the key to erase")
    number_type = one_of(fields, "key_type", list(NumberType)) if fields.get("key_type") else None
    try:
        keys = TypedKeys([fields["key"]], number_type, _schema_finder(visitor, topic.name))
    except ValueError as error:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"the key {error}") from None
    skips_unclear = is_checked(fields, "skip_unclear")

    def make_plan(client: Client) -> Erasure:
        try:
            return plan_erasure(client, topic.name, keys, skips_unclear=skips_unclear, read_s_max=READ_S_MAX)
        except UnclearKeys as error:
            raise UnclearKeys(f'{error}. To leave such keys as they are, choose "{_SKIP}" (skip_unclear)') from None

    return replace(await run_operation(visitor, make_plan), wait_s=WAIT_S_MAX)


async def erase_key(visitor: Visitor, topic: TopicImage, form: Fields) -> str:
    """Returns a sentence about the result."""
    plan = await preview_erasure(visitor, topic, form)
    obtain_consent(form, plan, "Erase the key", **_shown(plan, topic, form))
    return (await run_operation(visitor, plan.apply)).require_complete()


def _schema_finder(visitor: Visitor, topic: str) -> FindSchema:
    """For the thread of the operation, which has the event loop ask the registry."""
    may_read, loop = visitor.may(READ_TOPIC, SCHEMAS), asyncio.get_running_loop()
    ask = visitor.registry_to_read() if may_read else None

    def find(name: SchemaName | None) -> ValueSchema | None:
        if ask is None:
            lack = "this cluster has no registry" if may_read else f"you may not read the topic {SCHEMAS}"
            raise UnclearKey(f"seems to name a schema, but {lack}")
        finding = asyncio.run_coroutine_threadsafe(find_key_schema(ask, topic, name), loop)  # noqa: TID251 - see below
        try:
            return finding.result(SCHEMA_S_MAX)
        except TimeoutError:
            finding.cancel()
            raise ClientError("nothing was erased, because the schema registry does not answer") from None

    return find


def erasure_form(topic: str, typed: Fields) -> Html:
    return preview_form(
        address("topics", topic, "erasure"),
        element("p", "Removes all values of one key, in every partition and on every node.", class_="quiet"),
        labelled("Key to erase", text_field("key", value=typed.get("key", ""), required=True)),
        labelled("Type, if it is a binary number", select("key_type", NUMBER_CHOICES, typed.get("key_type", ""))),
        check_box("skip_unclear", _SKIP, checked=typed.get("skip_unclear") == "true"),
    )


def refused_erasure_page(topic: TopicImage, typed: Fields, reason: str) -> Html:
    form = erasure_form(topic.name, typed)
    return refused_page(f"Erase a key from {topic.name}", reason, form, address("topics", topic.name))


def erasure_page(plan: Erasure, topic: TopicImage, typed: Fields) -> Html:
    effect = effect_of(plan, "Erase the key" if plan.losses else "Check all replicas", **_shown(plan, topic, typed))
    target = address("topics", topic.name, "erasure") if plan.found else None
    fields = {name: typed[name] for name in FIELDS if typed.get(name)}
    return preview_page(effect, target, fields, address("topics", topic.name))


def _shown(plan: Erasure, topic: TopicImage, fields: Fields) -> dict[str, Any]:
    rows = [(index, number(values)) for index, values in ErasureView.of(plan).values.items()]
    without_values = "Only tombstones of the key are left on the leaders." if plan.found else NOT_FOUND
    return {
        "counts": [f"The key is {fields['key']}", *(plan.counts or [without_values])],
        "basis": [topic.topic_id.hex(), [fields.get(name, "") for name in FIELDS]],
        "details": table(("#Partition", "#Values"), rows) if rows else None,
    }
