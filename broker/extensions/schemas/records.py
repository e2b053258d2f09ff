"""The records of the topic `_schemas`, in Confluent's format: keys and values are JSON.

| keytype | key | value |
|---|---|---|
| SCHEMA | subject, version | the schema and its id; `deleted` for a soft delete |
| DELETE_SUBJECT | subject | soft delete of all versions up to `version` |
| CONFIG, MODE | subject, or none for the default of the context `.` | the settings |
| CONTEXT | tenant, context | a context in use |
| CLEAR_SUBJECT | subject | deleted schemas were removed |
| NOOP | | here: the highest id of each context, which deleted schemas may have had |

Confluent's registry ignores the value of NOOP. Records of other types are ignored here. Without a value, a record
deletes an earlier one with the same key.
"""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from millstream.broker.schemas.json_text import write_json
from millstream.broker.schemas.parsing import AVRO

_TENANT = "default"


@dataclass(frozen=True, slots=True)
class RegistryRecord:
    key: Mapping[str, Any]
    value: Mapping[str, Any] | None

    @property
    def kind(self) -> str:
        return str(self.key.get("keytype"))


class Reference(NamedTuple):
    """A reference from one schema to another.

    `name` is what the schema calls the other one: a type, a URL or a file."""

    name: str
    subject: str
    version: int


@dataclass(frozen=True, slots=True)
class StoredSchema:
    """One version of a subject. `digest` is equal for equal schemas."""

    subject: str
    version: int
    id: int
    type: str
    text: str
    references: tuple[Reference, ...] = ()
    metadata: Mapping[str, Any] | None = None
    rule_set: Mapping[str, Any] | None = None
    deleted: bool = False
    digest: bytes = b""
    # The `fingerprint` of the parsed schema, once it is known. A copy with other fields begins without it.
    fingerprints: list[int] = field(default_factory=list, init=False, compare=False, repr=False)

    @property
    def guid(self) -> str:
        """An id that is derived from the schema's content, and so is the same in every registry.

        Clients can put it into the headers of records."""
        text = self.digest.hex()
        return "-".join((text[:8], text[8:12], text[12:16], text[16:20], text[20:]))


def new_schema(**fields: Any) -> StoredSchema:
    schema = StoredSchema(**fields)
    return with_text(schema, schema.text)


def with_text(schema: StoredSchema, text: str) -> StoredSchema:
    """The schema with this text, and with the digest that belongs to it."""
    schema = replace(schema, text=text)
    return replace(schema, digest=_digest(schema))


# --- encoding ----------------------------------------------------------------------------------------------------


def encode(record: RegistryRecord) -> tuple[bytes, bytes | None]:
    value = None if record.value is None else write_json(dict(record.value)).encode()
    return write_json(dict(record.key)).encode(), value


def decode(key: bytes, value: bytes | None) -> RegistryRecord | None:
    """Decode a record of `_schemas`. None if it is not a record of a registry."""
    try:
        keys, values = json.loads(key), None if value is None else json.loads(value)
    except ValueError:
        return None
    return RegistryRecord(keys, values) if isinstance(keys, dict) and isinstance(values, dict | None) else None


def schema_record(schema: StoredSchema) -> RegistryRecord:
    value: dict[str, Any] = {"subject": schema.subject, "version": schema.version, "id": schema.id}
    if schema.digest != _digest(schema):  # it has kept its GUID from another registry
        value["md5"] = base64.b64encode(schema.digest).decode()
    if schema.type != AVRO:
        value["schemaType"] = schema.type
    if schema.references:
        value["references"] = [each._asdict() for each in schema.references]
    if schema.metadata is not None:
        value["metadata"] = schema.metadata
    if schema.rule_set is not None:
        value["ruleSet"] = schema.rule_set
    return RegistryRecord(_schema_key(schema), {**value, "schema": schema.text, "deleted": schema.deleted})


def removal_record(schema: StoredSchema) -> RegistryRecord:
    return RegistryRecord(_schema_key(schema), None)


def _schema_key(schema: StoredSchema) -> dict[str, Any]:
    return {"keytype": "SCHEMA", "subject": schema.subject, "version": schema.version, "magic": 1}


def settings_record(kind: str, subject: str, value: Mapping[str, Any] | None) -> RegistryRecord:
    """A record about a subject, or about the default settings.

    `kind` is CONFIG, MODE, DELETE_SUBJECT or CLEAR_SUBJECT."""
    named = {"subject": subject} if subject else {}
    return RegistryRecord({"keytype": kind, **named, "magic": 0}, None if value is None else {**named, **value})


def context_record(context: str, *, exists: bool = True) -> RegistryRecord:
    names = {"tenant": _TENANT, "context": context}
    return RegistryRecord({"keytype": "CONTEXT", **names, "magic": 0}, names if exists else None)


def highest_ids_record(ids: Mapping[str, int]) -> RegistryRecord:
    return RegistryRecord({"keytype": "NOOP", "magic": 0}, {"maxIds": dict(ids)})


def read_schema(value: Mapping[str, Any]) -> StoredSchema:
    """The schema in the value of a SCHEMA record. Raises KeyError, TypeError or ValueError for a damaged record."""
    schema = StoredSchema(
        subject=value["subject"],
        version=int(value["version"]),
        id=int(value["id"]),
        type=value.get("schemaType") or AVRO,
        text=value["schema"],
        references=read_references(value.get("references")),
        metadata=value.get("metadata"),
        rule_set=value.get("ruleSet"),
        deleted=bool(value.get("deleted")),
    )
    known = value.get("md5")
    return replace(schema, digest=base64.b64decode(known) if known else _digest(schema))


def read_references(values: Iterable[Mapping[str, Any]] | None) -> tuple[Reference, ...]:
    return tuple([Reference(str(each["name"]), str(each["subject"]), int(each["version"])) for each in values or ()])


# --- the digest --------------------------------------------------------------------------------------------------


def _digest(schema: StoredSchema) -> bytes:
    """Confluent's MD5 of a schema. Also the source of its GUID."""
    parts: list[str | bytes] = [schema.text]
    for reference in schema.references:
        parts += [reference.name, reference.subject, reference.version.to_bytes(4, "big", signed=True)]
    if schema.metadata is not None:
        parts += [b"\x01", *_metadata_parts(schema.metadata)]
    if schema.rule_set is not None:
        parts.append(b"\x01")
        for key in ("migrationRules", "domainRules", "encodingRules"):
            for rule in schema.rule_set.get(key) or ():
                parts += _rule_parts(rule)
        parts.append(schema.rule_set.get("enableAt") or "")
    data = b"".join([part.encode() if isinstance(part, str) else part for part in parts])
    return hashlib.md5(data, usedforsecurity=False).digest()


def _metadata_parts(metadata: Mapping[str, Any]) -> list[str]:
    parts = []
    for key, tags in sorted((metadata.get("tags") or {}).items()):
        parts += [key, *sorted(tags)]
    for key, value in sorted((metadata.get("properties") or {}).items()):
        parts += [key, value]
    return parts + sorted(metadata.get("sensitive") or ())


def _rule_parts(rule: Mapping[str, Any]) -> list[str | bytes]:
    parts = [rule.get(key) or "" for key in ("name", "doc", "kind", "mode", "type")]
    parts += sorted(rule.get("tags") or ())
    for key, value in sorted((rule.get("params") or {}).items()):
        parts += [key, value]
    parts += [rule.get(key) or "" for key in ("expr", "onSuccess", "onFailure")]
    return [*parts, b"\x01"] if rule.get("disabled") else parts
