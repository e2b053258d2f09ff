"""Why a registry refuses a schema as incompatible, in sentences that name the fields.

A registry reports at most codes and paths such as `/fields/2` or `#/Order/1`, with the conflicting
version and the compatibility level. The field names are only in the schemas. So this module compares the new schema
with that version again.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple
from urllib.parse import quote

from millstream.broker.client.registry import RegistryClient
from millstream.broker.client.schema_checks import Conflict
from millstream.broker.client.schema_files import unwrapped
from millstream.broker.schemas.avro.compatibility import AvroProblem, avro_problems
from millstream.broker.schemas.avro.schema import AvroType, parse_avro
from millstream.broker.schemas.values.registry_lookups import asking, result_of
from millstream.broker.schemas.values.schemas import AskRegistry, find_references

TYPES = {"AVRO": "Avro", "JSON": "JSON Schema", "PROTOBUF": "Protobuf"}
REASONS_MAX = 10
_PROPERTY = re.compile(r"(?:^|/)(?:properties|required|dependencies)/([^/]+)")

# Explanations of Protobuf problems, by a part of the problem's name. The first text is for a new schema that cannot
# read old messages, and the second one for an old schema that cannot read new messages.
_KEEP_TYPE = "has another type. Keep its type, or add a field with a new number"
_PROTOBUF_REASONS = {
    "MESSAGE_REMOVED": ("was removed. Keep it", "is new, and the earlier version cannot read it"),
    "REQUIRED_FIELD_ADDED": ("is new and required. Make it optional", "is required and was removed. Keep it"),
    "REQUIRED_FIELD_REMOVED": ("is required and was removed. Keep it", "is new and required. Make it optional"),
    "ONEOF_FIELD_REMOVED": ("was removed from its oneof. Keep it", "is new in its oneof. Add it outside of the oneof"),
    "_ONEOF": ("joins fields that could be set together. Keep them apart", "has lost fields. Keep them in it"),
    "LABEL_CHANGED": ("has changed between one value and repeated values. Keep it as it was",) * 2,
    "FIELD_": (_KEEP_TYPE, _KEEP_TYPE),
}
_JSON_REASONS = {
    "PROPERTY_ADDED_TO_UNOPEN": (
        "is new and required. Add a default to it, or make it optional",
        "is required and was removed. Keep it",
    ),
    "ADDED_TO_OPEN": (
        "is new, but the earlier version allows any value there. Fields can only be added after a version with "
        '"additionalProperties": false',
        "was removed, so new messages could have any value there. Keep it",
    ),
    "REMOVED_FROM_CLOSED": ("was removed, and is not allowed any more. Keep it", "is new, and was not allowed before"),
    "REQUIRED_ATTRIBUTE": (
        "is required now. Add a default to it, or leave it optional",
        "is not required any more. Keep it required",
    ),
    "TYPE_CHANGED": ("has another type. Keep its type, or add a field with a new name",) * 2,
    "ENUM_": ("has lost some of its values. Keep them", "has values that the earlier version does not allow"),
}


class _Schema(NamedTuple):
    kind: str
    text: str
    references: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class _Reading:
    """One schema reads the messages of the other one. With `is_backward`, the reader is the new schema."""

    reader: Any
    writer: Any
    is_backward: bool


async def load_explanation(
    ask: AskRegistry, subject: str, request: Mapping[str, Any], conflict: Conflict
) -> Callable[[], list[str]]:
    """Load the schemas of a conflict. Returns a function that gives its sentences, and can take long."""
    if conflict.version is None or conflict.level is None:
        return lambda: list(conflict.messages)
    old = await ask(f"/subjects/{quote(subject, safe='')}/versions/{conflict.version}", "")
    schemas = [] if old is None else [old, {**request, "subject": subject}]
    loaded = [
        _Schema(each.get("schemaType", "AVRO"), each["schema"], await find_references(each, ask)) for each in schemas
    ]

    def explain() -> list[str]:
        reasons = _reasons(loaded[0], loaded[1], conflict.level or "") if loaded else []
        if loaded and loaded[0].kind == "JSON" and unwrapped(loaded[0].text):
            reasons = [
                "That version is a registry's request or response, and not the schema inside it. Delete it with "
                f"`millstream schemas delete {shlex.quote(subject)} --version {conflict.version}`. If this error stops "
                "a node, first start the node without setup.file"
            ]
        shown = reasons[:REASONS_MAX] or [f"The registry says: {each}" for each in conflict.messages]
        if len(reasons) > REASONS_MAX:
            shown.append(f"{len(reasons) - REASONS_MAX:,} more reasons are not shown")
        return [f"it is not compatible with version {conflict.version} (level {conflict.level})", *shown]

    return explain


def explained(registry: RegistryClient, subject: str, request: Mapping[str, Any], conflict: Conflict) -> list[str]:
    """The sentences of `load_explanation`, for blocking programs. Raises ClientError."""
    return result_of(load_explanation(asking(registry), subject, request, conflict))()


def _reasons(old_schema: _Schema, new_schema: _Schema, level: str) -> list[str]:
    """Sentences about the incompatibilities of two schemas. Empty if the schemas cannot be compared here."""
    explain = {"AVRO": _avro_reasons, "JSON": _json_reasons, "PROTOBUF": _protobuf_reasons}.get(new_schema.kind)
    if explain is None or old_schema.kind not in TYPES:
        return []
    if old_schema.kind != new_schema.kind:
        old_kind, new_kind = TYPES[old_schema.kind], TYPES[new_schema.kind]
        return [f"That version is in {old_kind}, and this one in {new_kind}. Choose the same type"]
    reasons: list[str] = []
    try:
        old, new = _parse(*old_schema), _parse(*new_schema)
        if not level.startswith("FORWARD"):
            reasons += explain(_Reading(new, old, is_backward=True))
        if not level.startswith("BACKWARD"):
            reasons += explain(_Reading(old, new, is_backward=False))
    except (ValueError, RecursionError, ImportError):
        return []
    return list(dict.fromkeys(reasons))


def _parse(kind: str, text: str, references: Mapping[str, str]) -> Any:
    # Imported late: JSON and Protobuf need the packages of the extra `schemas`.
    if kind == "JSON":
        from millstream.broker.schemas.json_schema.schema import parse_json_schema

        return parse_json_schema(text, references, normalize=False)
    if kind == "PROTOBUF":
        from millstream.broker.schemas.protobuf.schema import parse_protobuf

        return parse_protobuf(text, references)
    return parse_avro(text, references.values(), is_new=False, normalize=False).root


def _reason(reasons: Mapping[str, tuple[str, ...]], problem: str, reading: _Reading) -> str:
    for part, (backward, forward) in reasons.items():
        if part in problem:
            return backward if reading.is_backward else forward
    return f"allows {'fewer' if reading.is_backward else 'more'} values than before"


def _field(names: Sequence[str]) -> str:
    return f"The field {'.'.join(names)}" if names else "The schema"


# --- Avro ----------------------------------------------------------------------------------------------------------


def _avro_reasons(reading: _Reading) -> Iterator[str]:
    pending: list[tuple[AvroType, AvroType, list[str]]] = [(reading.reader, reading.writer, [])]
    compared = {(reading.reader, reading.writer)}
    while pending:
        outer_reader, outer_writer, outer_names = pending.pop()
        for problem in avro_problems(outer_reader, outer_writer):
            reader, writer, inner_names = _follow(outer_reader, outer_writer, problem.path)
            names = [*outer_names, *inner_names]
            # If a field of a record inside a union is incompatible, the check only reports that the union lacks a
            # branch. To name the field, find the reader's branch for the writer's type, and compare those two.
            branch = _same_branch(reader, writer) if problem.kind == "MISSING_UNION_BRANCH" else None
            if branch is None or writer is None:
                yield f"{_field(names)} {_avro_reason(problem, _Reading(reader, writer, reading.is_backward))}"
            elif (branch, writer) not in compared:
                compared.add((branch, writer))
                pending.append((branch, writer, names))


def _follow(root: AvroType, written: AvroType, path: Sequence[str]) -> tuple[AvroType, AvroType | None, list[str]]:
    """Follow the path of an Avro problem through the reader's schema `root` and the writer's schema `written`.

    Returns the reader's type, the writer's type (None if it lacks the field), and the field names along the path."""
    reader, writer = root, written
    names = []
    steps = iter(path)
    for step in steps:
        if step == "fields" and (index := int(next(steps))) < len(reader.fields):
            field = reader.fields[index]
            names.append(field.name)
            found = [each.type for each in writer.fields if each.name in (field.name, *field.aliases)]
            if not found:
                return field.type, None, names
            reader, writer = field.type, found[0]
        elif step in ("items", "values") and reader.items is not None and writer.items is not None:
            reader, writer = reader.items, writer.items
        elif step.isdecimal() and int(step) < len(writer.branches):
            writer = writer.branches[int(step)]
    return reader, writer, names


def _same_branch(union: AvroType, writer: AvroType | None) -> AvroType | None:
    return next(
        (each for each in union.branches if writer and (each.kind, each.name) == (writer.kind, writer.name)), None
    )


def _avro_reason(problem: AvroProblem, reading: _Reading) -> str:
    is_backward = reading.is_backward
    if reading.writer is None:
        return (
            "is new and has no default. Add a default to it"
            if is_backward
            else "has no default and was removed. Keep it"
        )
    old, new = (reading.writer, reading.reader) if is_backward else (reading.reader, reading.writer)
    match problem.kind:
        case "NAME_MISMATCH":
            return f"has the type name {new.name} instead of {old.name}. Keep the name"
        case "FIXED_SIZE_MISMATCH":
            return f"has {new.size} bytes instead of {old.size}. Keep its size"
        case "MISSING_ENUM_SYMBOLS" if is_backward:
            return f"has lost the symbols {problem.detail[1:-1]}. Keep them, or add a default to the enum"
        case "MISSING_ENUM_SYMBOLS":
            return f"has the new symbols {problem.detail[1:-1]}, and the earlier enum has no default"
        case "TYPE_MISMATCH" | "MISSING_UNION_BRANCH" if is_backward:
            return f"has the type {_avro_type(new)}, which cannot read the earlier {_avro_type(old)}. Keep its type"
        case "TYPE_MISMATCH" | "MISSING_UNION_BRANCH":
            return (
                f"can have the type {_avro_type(new)}, which the earlier {_avro_type(old)} cannot read. Keep its type"
            )
    return f"is not compatible: {problem.detail}"


def _avro_type(each: AvroType) -> str:
    return " or ".join(map(_avro_type, each.branches)) or each.name or each.kind


# --- JSON Schema and Protobuf --------------------------------------------------------------------------------------


def _json_reasons(reading: _Reading) -> Iterator[str]:
    from millstream.broker.schemas.json_schema.compatibility import json_problems

    for problem, path in json_problems(reading.reader, reading.writer):
        reason = _reason(_JSON_REASONS, problem, reading)
        keyword = _PROPERTY.sub("", path).rpartition("/")[2]
        yield f"{_field(_PROPERTY.findall(path))}{f' ({keyword})' if keyword else ''} {reason}"


def _protobuf_reasons(reading: _Reading) -> Iterator[str]:
    from millstream.broker.schemas.protobuf.compatibility import protobuf_problems

    for problem, path in protobuf_problems(reading.reader, reading.writer):
        if problem == "PACKAGE_CHANGED":
            yield "The package has another name. Keep its name"
            continue
        steps = path.split("/")[1:]
        new, old = (reading.reader, reading.writer) if reading.is_backward else (reading.writer, reading.reader)
        place = _protobuf_field(new.file, steps) or _protobuf_field(old.file, steps)
        kind = "message" if problem == "MESSAGE_REMOVED" else "oneof"
        yield f"{place or f'The {kind} ' + '.'.join(steps)} {_reason(_PROTOBUF_REASONS, problem, reading)}"


def _protobuf_field(file: Any, steps: Sequence[str]) -> str | None:
    """The text that names a field in a sentence.

    `steps` are names of messages and oneofs, and numbers of fields. None if they lead to no field of this file."""
    messages = file.message_type
    fields: Sequence[Any] = ()
    names: list[str] = []
    for place, step in enumerate(steps):
        if step.isdecimal():
            name = next((each.name for each in fields if each.number == int(step)), None)
            if name is None:
                return None
            # If the path goes on after this field, it leads into a message from an imported file. The field names of
            # that message are unknown here, so the text gives the inner field's number.
            inner = f"Number {steps[-1]} in the field" if steps[-1].isdecimal() and steps[place + 1 :] else "The field"
            return f"{inner} {'.'.join([*names, name])} (number {step})"
        if message := next((each for each in messages if each.name == step), None):
            messages, fields = message.nested_type, message.field
            names.append(step)
    return None
