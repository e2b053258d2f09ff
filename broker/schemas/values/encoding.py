"""Writes JSON with a schema of the registry. It is the inverse of decoding.py.

Avro needs no package, JSON Schema and Protobuf need those of the extra `schemas`.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple

from millstream.broker.schemas.json_schema.engine import JsonEngine
from millstream.broker.schemas.values.doubts import Doubt, DoubtReport
from millstream.broker.schemas.values.framing import name_bytes
from millstream.broker.schemas.values.schemas import WRITTEN_WITH, ValueSchema, require_packages
from millstream.broker.text.exact_json import compact_object, json_problem, parse_json, read_number, write_exactly
from millstream.broker.text.printing import excerpt
from millstream.protocol.records.varint import read_varint

# How many other versions of its subject an encoder looks for.
VERSIONS_MAX = 1000
ID_MAX = 2**31 - 1
# The libraries for JSON Schema and Protobuf quote whole values in their reasons.
REASON_CHARACTERS_MAX = 200
_ONLY_REFUSALS = DoubtReport("value", lambda sentence: None)
_NO_OBJECT = Doubt('is no JSON object, and is accepted only because the schema has no "type": write an object in { }')


class Encoded(NamedTuple):
    """An encoded value. For Protobuf, `place` has the encoded indexes of its message type. Otherwise it is empty."""

    schema: ValueSchema
    place: bytes
    data: bytes
    doubts: Sequence[Doubt] = ()

    def with_prefix(self) -> bytes:
        return name_bytes(self.schema.id) + self.place + self.data

    def header(self) -> bytes:
        """The value of the record header that names the schema.

        Use it with the plain `data`, as the alternative to `with_prefix`."""
        return name_bytes(self.schema.guid or self.schema.id) + self.place


class _Format(NamedTuple):
    """How the values of one schema are written.

    `write` returns the indexes of the Protobuf message type, which are empty for other formats, and the encoded value.
    It adds to a list of doubts, and raises ValueError. `is_for_text`: the schema accepts a plain string as a value.

    `keeps_type` gets another parsed schema, and a value that fits both schemas. It returns whether both write the value
    as the same type. `check_json` exists if values are stored as JSON text, and raises ValueError.

    `list_depth` says how many levels of lists begin each value, if the schema tells. With `takes_deeper_list`, a
    value may have more.

    `takes_literal` gets a number, a boolean or None, and returns whether the schema has a type for its kind. It is None
    if each text needs quotation marks."""

    write: Callable[[Any, list[Doubt]], tuple[bytes, bytes]]
    is_for_text: bool = False
    parsed: Any = None
    keeps_type: Callable[[Any, Any], bool] = lambda other, value: True
    check_json: Callable[[bytes], None] | None = None
    list_depth: int = 0
    takes_literal: Callable[[Any], bool] | None = lambda value: True
    takes_deeper_list: bool = False


_FormatOf = Callable[[ValueSchema], _Format]


class Encoder:
    """Writes values with one schema. `find_version` looks up another version by its id, see `encode`.

    `engine` checks all values of a JSON schema within one limit. A node must pass one for each request, because the
    checks otherwise hold its GIL. With `avro_json`, values are in Avro's own JSON.

    The constructor takes long for a large schema, and raises ValueError if the schema cannot be used."""

    def __init__(
        self,
        schema: ValueSchema,
        find_version: Callable[[int], ValueSchema | None] | None = None,
        engine: JsonEngine | None = None,
        *,
        avro_json: bool = False,
    ) -> None:
        if avro_json and schema.type != "AVRO":
            raise ValueError(f"the format avro-json needs an Avro schema, but the schema has the type {schema.type}")
        require_packages(schema.type, WRITTEN_WITH)
        formats: dict[str, _FormatOf] = {"AVRO": _avro, "JSON": partial(_json, engine), "PROTOBUF": _protobuf}
        try:
            self._format = _avro_json(schema) if avro_json else formats[schema.type](schema)
        except (KeyError, ValueError, RecursionError) as error:
            raise ValueError(f"the schema {schema.id} cannot be used: {error}") from None
        self.is_for_text = self._format.is_for_text
        self.list_depth, self.takes_deeper_list = self._format.list_depth, self._format.takes_deeper_list
        self._schema = schema
        self._find_version = find_version
        self._engine = engine
        self._versions: dict[int, Encoder | None] = {schema.id: None}

    def encode(self, value: Any, read_with: int | None = None, report: DoubtReport = _ONLY_REFUSALS) -> Encoded:
        """Encode one value.

        `read_with` is the id of the schema that the value had. If `find_version` finds that schema, it is used
        when this one refuses the value or would change its type. `report` gets the doubts about the value.

        Raises ValueError, which says what does not match."""
        encoded = self._encode(value, read_with)
        if read_with is not None and encoded.doubts:
            encoded = encoded._replace(doubts=[each for each in encoded.doubts if not each.is_about_choice])
        return _reported(encoded, report)

    def encode_text(self, text: str, report: DoubtReport = _ONLY_REFUSALS) -> Encoded:
        """Like `encode`, for a value that is given as JSON, or as a text without quotation marks."""
        return _reported(self._encode_text(text), report)

    def has_written(self, data: bytes, value: Any, read_with: object) -> bool:
        """Whether `read_with` is the id of this schema or of another version, which writes `value` as in `data`."""
        if type(read_with) is not int or not 0 < read_with <= ID_MAX:
            return False
        with suppress(ValueError):
            version = self if read_with == self._schema.id else self._version(read_with)
            return version is not None and data.endswith(version._encode(value).data)
        return False

    def _encode(self, value: Any, read_with: int | None = None) -> Encoded:
        if read_with is not None and 0 < read_with <= ID_MAX:
            with suppress(ValueError):
                if (version := self._version(read_with)) is not None:
                    encoded = version._encode(value)
                    if not self._keeps_type(version, value):
                        return encoded
        doubts: list[Doubt] = []
        try:
            return Encoded(self._schema, *self._format.write(value, doubts), doubts)
        except (ValueError, RecursionError) as error:
            raise self._mismatch(error) from None

    def _mismatch(self, error: Exception) -> ValueError:
        reason = str(error) if self._schema.type == "AVRO" else excerpt(str(error), REASON_CHARACTERS_MAX)
        return ValueError(f"it does not match the schema {self._schema.id}: {reason}")

    def _encode_text(self, text: str) -> Encoded:
        if self._format.check_json is not None and (data := compact_object(text)) is not None:
            try:
                self._format.check_json(data)
            except ValueError as error:
                raise self._mismatch(error) from None
            return Encoded(self._schema, b"", data)
        return self._encode(self._value_of(text))

    def _value_of(self, text: str) -> Any:
        """The types of the schema decide whether `7` is a number or a text, and never whether the value is valid."""
        takes_literal = None if text.lstrip()[:1] in ("{", "[", '"') else self._format.takes_literal
        try:
            value = parse_json(text, read_number)
        except ValueError as error:
            # Any other error is about a number that is too long for Python.
            if takes_literal and (isinstance(error, json.JSONDecodeError) or not takes_literal(0)):
                return text
            raise ValueError(json_problem(error)) from None
        return text if takes_literal and not takes_literal(value) else value

    def _keeps_type(self, version: Encoder, value: Any) -> bool:
        """Whether this schema accepts `value`, and writes it as the same type as the encoder `version` does.

        `value` must be valid for `version`."""
        try:
            if any(doubt.is_wrong for doubt in self._encode(value).doubts):
                return False
            return self._schema.type == version._schema.type and self._format.keeps_type(version._format.parsed, value)
        except (ValueError, RecursionError):
            return False

    def _version(self, number: int) -> Encoder | None:
        if self._find_version is not None and number not in self._versions and len(self._versions) < VERSIONS_MAX:
            self._versions[number] = None
            if (schema := self._find_version(number)) is not None:
                self._versions[number] = Encoder(schema, engine=self._engine)
        return self._versions.get(number)


def _reported(encoded: Encoded, report: DoubtReport) -> Encoded:
    for doubt in encoded.doubts:
        report.add(doubt)
    return encoded


def _avro(given: ValueSchema) -> _Format:
    from millstream.broker.schemas.avro.encoding import encode_avro, keeps_type, takes_literal
    from millstream.broker.schemas.avro.schema import parse_avro

    schema = parse_avro(given.text, given.references.values(), is_new=False, normalize=False).root
    is_for_text = any(each.kind in ("string", "bytes") for each in schema.branches or [schema])

    def write(value: Any, doubts: list[Doubt]) -> tuple[bytes, bytes]:
        data = encode_avro(schema, value, doubts)
        # If the whole schema is "bytes", Confluent's serializers leave out Avro's length.
        return b"", data[read_varint(data, 0)[1] :] if schema.kind == "bytes" else data

    list_depth, inner = 0, schema
    while inner.kind == "array" and inner.items:
        list_depth, inner = list_depth + 1, inner.items
    return _Format(
        write,
        is_for_text,
        schema,
        partial(keeps_type, schema),
        list_depth=list_depth,
        takes_literal=partial(takes_literal, schema),
        takes_deeper_list=any(branch.kind == "array" for branch in inner.branches),
    )


def _avro_json(given: ValueSchema) -> _Format:
    from millstream.broker.schemas.avro.avro_json import from_avro_json

    avro = _avro(given)

    def write(value: Any, doubts: list[Doubt]) -> tuple[bytes, bytes]:
        return avro.write(from_avro_json(avro.parsed, value), doubts)

    return _Format(write, list_depth=avro.list_depth, takes_literal=None)


def _json(engine: JsonEngine | None, given: ValueSchema) -> _Format:
    from millstream.broker.schemas.json_schema.values import JsonValues

    values = JsonValues(given.text, given.references, engine)
    # "properties" and "required" do not apply to other values than objects.
    lacks_type = "type" not in values.root_keywords and values.root_keywords & {"properties", "required"}

    def write(value: Any, doubts: list[Doubt]) -> tuple[bytes, bytes]:
        try:
            data = write_exactly(value, (",", ":")).encode()
        except ValueError:
            raise ValueError("NaN and Infinity are not numbers of JSON: use null or a text") from None
        values.check(data)
        if lacks_type and not isinstance(value, dict | None):
            doubts.append(_NO_OBJECT)
        return b"", data

    is_for_text = isinstance(values.schema, dict) and "string" in str(values.schema.get("type"))
    return _Format(
        write,
        is_for_text,
        check_json=values.check,
        takes_literal=values.takes_literal,
        takes_deeper_list=values.takes_list and not lacks_type,
    )


def _protobuf(given: ValueSchema) -> _Format:
    from millstream.broker.schemas.protobuf.values import ProtobufValues

    messages = ProtobufValues(given.text, given.references, given.source)
    return _Format(messages.write, parsed=messages, keeps_type=messages.keeps_type)
