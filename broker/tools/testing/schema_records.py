"""Encodes and decodes the records of a test with the cluster's schema registry.

Values have the form of the JSON that `millstream produce` reads and `millstream consume` prints.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from datetime import date, datetime, time
from decimal import Decimal
from typing import Any
from uuid import UUID

from millstream.broker.client.errors import ClientError
from millstream.broker.client.registry import RegistryClient
from millstream.broker.schemas.avro.encoding import Typed
from millstream.broker.schemas.values.decoding import SchemaCache, decode
from millstream.broker.schemas.values.doubts import DoubtReport
from millstream.broker.schemas.values.encoding import Encoder
from millstream.broker.schemas.values.framing import Side, data_of, framed
from millstream.broker.schemas.values.registry_lookups import asking, result_of
from millstream.broker.text.exact_json import ExactNumber
from millstream.broker.tools.cli.options import did_you_mean
from millstream.broker.tools.cli.records.schema_values import value_encoder
from millstream.broker.tools.testing.arguments import Parts, as_bytes, warn
from millstream.broker.tools.testing.host_process import ClusterError
from millstream.broker.tools.testing.stored_record import StoredRecord


def encode_records(registry: RegistryClient, topic: str, records: Sequence[Parts], *, avro_json: bool) -> list[Parts]:
    """Encode with the latest schemas of TOPIC-key and TOPIC-value, of which one must exist. Raises ClusterError."""
    try:
        of_keys, of_values = (
            value_encoder(registry, f"{topic}-{side}", None, avro_json=avro_json) for side in ("key", "value")
        )
        if of_keys is None and of_values is None:
            question = did_you_mean(f"{topic}-value", registry.get("/subjects"))
            raise ClusterError(f"the schema registry has no subject {topic}-value{question}")
    except ClientError as error:
        raise ClusterError(str(error)) from None
    keys, values = DoubtReport("key", warn), DoubtReport("value", warn)
    return [
        (_encoded(of_keys, key, topic, keys, number), _encoded(of_values, value, topic, values, number), headers)
        for number, (key, value, headers) in enumerate(records, 1)
    ]


def _encoded(encoder: Encoder | None, content: object, topic: str, report: DoubtReport, number: int) -> bytes | None:
    if content is None or (encoder is None and isinstance(content, bytes | str)):
        return as_bytes(content)
    side = report.side
    about = f"the {side} of record {number}"
    if encoder is None:
        raise ClusterError(f"{about} must be text or bytes, because the schema registry has no subject {topic}-{side}")
    try:
        return encoder.encode(as_json(content), report=report).with_prefix()
    except ValueError as error:
        raise ClusterError(f"{about}: {error}") from None


class _TypedText(str, Typed):
    pass


class _TypedDecimal(ExactNumber, Typed):
    logical_type = "decimal"


def as_json(value: object) -> Any:
    """The JSON form of a Python value. Times, decimals and UUIDs remember their type, for Avro's unions."""
    match value:
        case Mapping() if all(isinstance(name, str) for name in value):
            return {name: as_json(each) for name, each in value.items()}
        case Mapping():
            raise ValueError("the keys of a dict must be text")
        case list() | tuple():
            return [as_json(each) for each in value]
        case datetime():
            return _typed_text(value.isoformat(), "timestamp")
        case date():
            return _typed_text(value.isoformat(), "date")
        case time():
            return _typed_text(value.isoformat(), "time")
        case Decimal():
            return _TypedDecimal(str(value))
        case UUID():
            return _typed_text(str(value), "uuid")
        case str() | int() | float() | None:
            return value
        case bytes():
            raise ValueError('write bytes as text: with decode("latin-1") for Avro, and in Base64 for Protobuf')
    raise ValueError(f"{type(value).__name__} cannot be encoded: use dicts, lists, text and numbers")


def _typed_text(text: str, logical_type: str) -> str:
    typed = _TypedText(text)
    typed.logical_type = logical_type
    return typed


def decode_records(registry: RegistryClient, topic: str, records: Sequence[StoredRecord]) -> list[StoredRecord]:
    """Decode the keys and values that name a schema. Others stay bytes. Raises ClusterError."""
    cache = SchemaCache(asking(registry))
    unknown: set[object] = set()

    def decoded(record: StoredRecord, side: Side) -> Any:
        content = data_of(record, side)
        if (data := framed(content, record.headers, side)) is None:
            return content
        schemas = {} if data.schema in unknown else result_of(cache.load(topic, [data.schema]))
        if not schemas:
            unknown.add(data.schema)
            if side == "key" and not data.is_in_header:
                return content  # a binary number can begin like the id of a schema
        outcome = decode(data, side, schemas)
        if outcome.reading is None:
            raise ClusterError(f"{topic}-{record.partition}, offset {record.offset}: {outcome.note}")
        if outcome.note:
            warn(outcome.note)
        return json.loads(outcome.reading.unnamed or outcome.reading.text)

    try:
        return [replace(each, key=decoded(each, "key"), value=decoded(each, "value")) for each in records]
    except ClientError as error:
        raise ClusterError(str(error)) from None
